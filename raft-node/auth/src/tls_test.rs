//! The handshake between nodes, over loopback.

use std::io;

use tokio::net::{TcpListener, TcpStream};

use crate::PrivateKey;
use crate::tls::{Alpn, Session, accept, connect, raw_key};

/// The results of the client and of the server.
async fn handshake(client: &PrivateKey, server: &PrivateKey, alpn: Alpn) -> [io::Result<Session>; 2] {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let outgoing = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (incoming, _) = listener.accept().await.unwrap();
    let (connected, accepted) = tokio::join!(connect(client, alpn, outgoing), accept(server, incoming));
    [connected, accepted].map(|result| result.map(|(_, session)| session))
}

#[tokio::test]
async fn both_ends_learn_the_other_key_and_a_value_of_this_connection() {
    let [client, server] = [1, 2].map(|seed| PrivateKey::from_seed(&[seed; 32]));
    let mut previous = None;
    for alpn in [Alpn::Peer, Alpn::Peer, Alpn::Admission] {
        let [at_client, at_server] = handshake(&client, &server, alpn).await.map(Result::unwrap);
        assert_eq!((at_client.peer, at_server.peer), (server.public().tls, client.public().tls));
        assert_eq!((at_server.alpn, at_server.exporter), (alpn, at_client.exporter));
        assert_ne!(previous.replace(at_client.exporter), Some(at_client.exporter));
    }
}

#[tokio::test]
async fn a_public_key_without_its_private_key_is_refused_by_either_end() {
    let [honest, mut forged] = [1, 2].map(|seed| PrivateKey::from_seed(&[seed; 32]));
    forged.tls = raw_key(&[3; 32], &forged.public().tls);
    let [_, at_server] = handshake(&forged, &honest, Alpn::Peer).await;
    let [at_client, _] = handshake(&honest, &forged, Alpn::Peer).await;
    for result in [at_server, at_client] {
        let error = result.map(drop).unwrap_err().to_string();
        assert!(error.contains("BadSignature"), "{error}");
    }
}
