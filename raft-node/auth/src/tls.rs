//! Mutual TLS 1.3 between nodes, with raw public keys (RFC 7250): there are no certificates, names or dates.
//!
//! A handshake only proves that the peer owns the key that it shows. **The caller must check [`Session::peer`] before it sends or
//! reads anything.** Sessions are never resumed, so every connection has this proof.

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use farm_core::keyring::TlsKey;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::{CryptoProvider, ring, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage};
use rustls::sign::CertifiedKey;
use rustls::time_provider::TimeProvider;
use rustls::version::TLS13;
use rustls::{
    ClientConfig, ConnectionCommon, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible,
    ServerConfig, SignatureScheme,
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::PrivateKey;

/// The first byte that a TLS client sends. No HTTP request starts with it.
pub const FIRST_BYTE: u8 = 0x16;
/// The DER bytes before an Ed25519 public key, and before a private one (RFC 8410 §10).
const PUBLIC_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
const PRIVATE_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The algorithms of all TLS in the daemon.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, which docs/operate/security.md states")]
pub static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(ring::default_provider()));

/// An encrypted connection.
pub type Stream = TlsStream<TcpStream>;

/// The gRPC service that a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alpn {
    /// `farm.v1.Peer`, for members.
    Peer,
    /// `farm.v1.Admission`, for any key.
    Admission,
}

impl Alpn {
    const ALL: [Self; 2] = [Self::Peer, Self::Admission];

    fn name(self) -> &'static [u8] {
        match self {
            Self::Peer => b"farm-peer/1",
            Self::Admission => b"farm-admission/1",
        }
    }
}

/// What a handshake has established.
#[derive(Clone, Copy)]
pub struct Session {
    /// The key that the peer owns.
    pub peer: TlsKey,
    /// The service.
    pub alpn: Alpn,
    /// A value that only the two ends of this connection know (RFC 9266).
    pub exporter: [u8; 32],
}

impl Session {
    fn of<Side>(connection: &ConnectionCommon<Side>) -> io::Result<Self> {
        let read = || {
            Some(Self {
                peer: connection
                    .peer_certificates()?
                    .first()?
                    .strip_prefix(PUBLIC_PREFIX)?
                    .try_into()
                    .ok()?,
                alpn: Alpn::ALL.into_iter().find(|alpn| connection.alpn_protocol() == Some(alpn.name()))?,
                exporter: connection
                    .export_keying_material([0; 32], b"EXPORTER-Channel-Binding", None)
                    .ok()?,
            })
        };
        read().ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the peer is not a node of a farm"))
    }
}

/// The client's side of the handshake.
///
/// # Errors
/// The connection failed, or the peer does not speak this protocol.
pub async fn connect(own: &PrivateKey, alpn: Alpn, stream: TcpStream) -> io::Result<(Stream, Session)> {
    let mut config = ClientConfig::builder_with_details(PROVIDER.clone(), Arc::new(NoClock))
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(OwnsKey))
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(own.tls.clone())));
    config.resumption = Resumption::disabled();
    config.alpn_protocols = vec![alpn.name().to_vec()];
    let name = ServerName::from(stream.peer_addr()?.ip());
    let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
    Session::of(stream.get_ref().1).map(|session| (stream.into(), session))
}

/// The server's side of the handshake.
///
/// # Errors
/// As [`connect`].
pub async fn accept(own: &PrivateKey, stream: TcpStream) -> io::Result<(Stream, Session)> {
    let mut config = ServerConfig::builder_with_details(PROVIDER.clone(), Arc::new(NoClock))
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .with_client_cert_verifier(Arc::new(OwnsKey))
        .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(own.tls.clone())));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.alpn_protocols = Alpn::ALL.map(|alpn| alpn.name().to_vec()).into();
    let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await?;
    Session::of(stream.get_ref().1).map(|session| (stream.into(), session))
}

pub(crate) fn raw_key(private: &[u8; 32], public: &TlsKey) -> Arc<CertifiedKey> {
    let signer =
        ring::sign::any_eddsa_type(&[PRIVATE_PREFIX, private].concat().into()).expect("an Ed25519 key");
    Arc::new(CertifiedKey::new(vec![[PUBLIC_PREFIX, public].concat().into()], signer))
}

/// A constant time, because rustls would panic on a machine whose clock is before 1970.
#[derive(Debug)]
struct NoClock;

impl TimeProvider for NoClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::ZERO))
    }
}

/// Accepts any Ed25519 key that has signed the handshake.
#[derive(Debug)]
struct OwnsKey;

/// The methods that both verifier traits have.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &PROVIDER.signature_verification_algorithms;
            verify_tls13_signature_with_raw_key(message, &key[..].into(), signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for OwnsKey {
    verify_signatures!();

    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }
}

impl ClientCertVerifier for OwnsKey {
    verify_signatures!();

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }
}
