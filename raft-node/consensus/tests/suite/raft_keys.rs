//! Which keys may make which calls on the peer port.

use farm_auth::Credentials;
use farm_consensus::{CallError, Client, Gate, Link, Runs, dial_admission};
use farm_core::command::Body;
use farm_core::id::NodeId;
use farm_core::keyring::{KeyChange, Roster};
use farm_core::model::Role;
use farm_proto::{FILE_DESCRIPTOR_SET, v1};
use farm_wire::Wire;
use prost::Message;
use tonic::{Code, Response};

use self::Outcome::{Answered, Disconnected, Forbidden};
use crate::raft_support::{CLUSTER, Group, LEVEL, PATIENCE, SECRET, key, with_secret};

const FOUNDER: NodeId = NodeId(1);

/// The part of `google.protobuf.FileDescriptorSet` that names the calls.
#[derive(Message)]
struct Descriptors {
    #[prost(message, repeated, tag = "1")]
    files: Vec<File>,
}

#[derive(Message)]
struct File {
    #[prost(message, repeated, tag = "6")]
    services: Vec<Service>,
}

#[derive(Message)]
struct Service {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    methods: Vec<Method>,
}

#[derive(Message)]
struct Method {
    #[prost(string, tag = "1")]
    name: String,
}

fn methods(service: &str) -> Vec<String> {
    let files = Descriptors::decode(FILE_DESCRIPTOR_SET).unwrap().files;
    let service = files.into_iter().flat_map(|file| file.services).find(|s| s.name == service).unwrap();
    service.methods.into_iter().map(|method| method.name).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// The call reached Raft or the handler, which may reject its empty request.
    Answered,
    Forbidden,
    Disconnected,
}

fn outcome<T>(result: Result<T, CallError>) -> Outcome {
    match result {
        Ok(_) => Answered,
        Err(CallError::Status { status, .. }) => match status.code() {
            Code::Unimplemented | Code::InvalidArgument => Answered,
            Code::PermissionDenied => Forbidden,
            _ => panic!("{status}"),
        },
        Err(CallError::Unreachable { .. }) => Disconnected,
        Err(other) => panic!("{other}"),
    }
}

/// Calls `method`. Returns the outcome that a witness must get, and the actual one.
async fn call(link: &mut Link, method: &str) -> (Outcome, Outcome) {
    macro_rules! call {
        ($call:ident, $request:expr) => {
            outcome(link.call(PATIENCE, |mut client| async move { client.$call($request).await }).await)
        };
    }
    match method {
        "Snapshot" => (Answered, call!(snapshot, futures::stream::empty())),
        "Append" => (Answered, call!(append, v1::AppendRequest::default())),
        "Vote" => (Answered, call!(vote, v1::VoteRequest::default())),
        "PreVote" => (Answered, call!(pre_vote, v1::VoteRequest::default())),
        "TransferLeader" => (Answered, call!(transfer_leader, v1::TransferRequest::default())),
        "Drain" => (Answered, call!(drain, v1::DrainReport::default())),
        "Fetch" => (Answered, call!(fetch, v1::FetchRequest::default())),
        "Propose" => (Answered, call!(propose, v1::ProposeRequest::default())),
        "Join" => (Answered, call!(join, v1::JoinRequest::default())),
        "Expiry" => (Answered, call!(expiry, v1::ExpiryRequest::default())),
        "Look" => (Answered, call!(look, v1::LookRequest::default())),
        "Tail" => (Answered, call!(tail, v1::TailRequest::default())),
        "Echoes" => (Answered, call!(echoes, v1::EchoesRequest::default())),
        "Examine" => (Answered, call!(examine, v1::ExamineRequest::default())),
        "Connections" => (Answered, call!(connections, v1::ConnectionsRequest::default())),
        "History" => (Answered, call!(history, v1::PeerHistoryRequest::default())),
        "ProbeDraft" => (Forbidden, call!(probe_draft, v1::ProbeDraftRequest::default())),
        "TryService" => (Forbidden, call!(try_service, v1::TryServiceRequest::default())),
        "ShareConnections" => (Forbidden, call!(share_connections, v1::ConnectionsUpdate::default())),
        "Preflight" => (Forbidden, call!(preflight, v1::PreflightRequest::default())),
        "Firewall" => (Forbidden, call!(firewall, v1::PeerFirewallRequest::default())),
        "Control" => (Forbidden, call!(control, v1::ControlRequest::default())),
        "Log" => (Forbidden, call!(log, v1::LogRequest::default())),
        "Drill" => (Forbidden, call!(drill, v1::DrillRequest::default())),
        "Pause" => (Forbidden, call!(pause, v1::PauseRequest::default())),
        "Piece" => (Forbidden, call!(piece, v1::PieceRequest::default())),
        new => panic!("decide whether a witness may call {new}, and add it here"),
    }
}

/// A link to the founder from a caller that claims to be `id`.
fn link(group: &Group, id: NodeId, credentials: Credentials) -> Link {
    let founder = group.at(FOUNDER);
    let gate =
        Gate::new(id, CLUSTER, LEVEL, credentials, founder.handle().gate().generation(), Runs::default());
    Link::new(gate, Some(FOUNDER), founder.endpoint())
}

async fn join(link: &mut Link) -> Result<v1::JoinResponse, CallError> {
    link.call(PATIENCE, |mut client| async move { client.join(v1::JoinRequest::default()).await }).await
}

async fn shut_out(group: &Group, node: NodeId) {
    group.do_at(FOUNDER, Body::NodeLeave(node)).await;
    let applied = group.do_at(FOUNDER, Body::Keys(KeyChange::ShutOut(node))).await;
    group.at(FOUNDER).applied(applied.entry).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_call_is_tried_with_every_kind_of_key() {
    let mut group = Group::found().await;
    let (server, witness, removed) =
        (group.join().await, group.join_as(Role::Witness).await, group.join().await);
    group.at_mut(removed).stop().await;
    shut_out(&group, removed).await;
    let of = |id| group.at(id).credentials.clone();
    let callers = [
        ("a server", server, of(server), Some(Answered)),
        ("a witness", witness, of(witness), None),
        ("an unknown key", server, Credentials::new(key(50), None, of(server).roster()), Some(Disconnected)),
        ("a removed key", removed, of(removed), Some(Disconnected)),
        ("the shared secret", server, with_secret(SECRET), Some(Disconnected)),
    ];
    assert_eq!(methods("Admission"), ["Admit", "GetRoster", "FindOriginal"], "any key can call these");
    for (who, id, credentials, expected) in callers {
        let mut link = link(&group, id, credentials.clone());
        for method in methods("Peer") {
            let (for_witness, actual) = call(&mut link, &method).await;
            assert_eq!(actual, expected.unwrap_or(for_witness), "{method} with {who}");
        }
        let (mut client, _) = dial_admission(credentials.key(), group.at(FOUNDER).address).await.unwrap();
        let seen = client.admit(v1::AdmitRequest::default()).await.unwrap().into_inner().proof;
        assert_eq!(seen[..], credentials.key().public().tls, "the handler gets the key of the handshake");
        let roster = client.get_roster(v1::RosterRequest {}).await.unwrap().into_inner();
        assert!(Roster::from_wire(roster).unwrap().members.keys().eq(&[FOUNDER, server, witness]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_neither_calls_nor_answers_for_another() {
    let mut group = Group::found().await;
    let (second, third) = (group.join().await, group.join().await);
    let called = join(&mut link(&group, third, group.at(second).credentials.clone())).await;
    assert!(matches!(&called, Err(CallError::Refused { code, .. }) if code == "wrong_key"), "{called:?}");

    let gate = group.at(FOUNDER).handle().gate().clone();
    let answered = join(&mut Link::new(gate, Some(third), group.at(second).endpoint())).await;
    assert!(answered.unwrap_err().to_string().contains("does not have the key of the member"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_stream_ends_when_its_key_is_removed() {
    let mut group = Group::found().await;
    let node = group.join().await;
    group.at_mut(node).stop().await;
    let stream_until_removed = async |mut client: Client| -> Result<Response<v1::SnapshotResponse>, _> {
        let mut same_connection = client.clone();
        let mut stream = std::pin::pin!(client.snapshot(futures::stream::pending()));
        // Requests arrive in order, so the stream has passed the gate when this call is answered.
        tokio::select! {
            biased;
            ended = &mut stream => panic!("it ended before the removal: {ended:?}"),
            answer = same_connection.join(v1::JoinRequest::default()) => drop(answer.unwrap()),
        }
        shut_out(&group, node).await;
        stream.await
    };
    let mut link = link(&group, node, group.at(node).credentials.clone());
    assert_eq!(outcome(link.call(PATIENCE, stream_until_removed).await), Disconnected);
}
