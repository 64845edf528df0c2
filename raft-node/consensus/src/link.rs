//! One connection to one peer, over whichever of its addresses works.

use std::error::Error;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use farm_core::id::NodeId;
use farm_core::{Fact, fact};
use farm_proto::MESSAGE_MAX;
use farm_proto::v1::peer_client::PeerClient;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, ConnectError, Response, Status};

use crate::denied::{Denied, refusal};
use crate::dial::{self, Authentication, Timeouts};
use crate::gate::{Gate, Stamp};
use crate::types::Endpoint;

/// Timeouts in a row after which the next address is tried: one may be a slow disk, three are a dead path.
const TIMEOUTS_MAX: u32 = 3;
/// Timeouts do not end a connection that is younger than this many connect timeouts, because a handshake may take longer than
/// three heartbeats.
const YOUNG: u32 = 5;

/// A generated client whose calls carry this node's credentials.
pub type Client = PeerClient<InterceptedService<Channel, Stamp>>;

/// Why a call to a peer has no answer.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.to_fact())]
pub enum CallError {
    /// The peer did not answer in time. It may still have executed the call.
    Timeout {
        /// The address tried.
        address: SocketAddr,
        /// The timeout.
        after: Duration,
    },
    /// The peer cannot be reached on this address; the next call tries the next one.
    Unreachable {
        /// The address tried.
        address: SocketAddr,
        /// The transport's error message.
        reason: String,
        /// Whether there was a connection. If not, the peer has certainly not executed the call.
        was_connected: bool,
    },
    /// The membership names no address for the peer.
    NoAddress,
    /// The roster has no key for the peer.
    NoKey,
    /// The peer's gate refused us.
    Refused {
        /// The address tried.
        address: SocketAddr,
        /// Stable code, see [`Denied::code`].
        code: String,
        /// The peer's error message.
        reason: String,
    },
    /// We refuse the peer's answer.
    Answer {
        /// The address tried.
        address: SocketAddr,
        /// Why.
        denied: Denied,
    },
    /// The peer answered with an error of its own.
    Status {
        /// The address tried.
        address: SocketAddr,
        /// Its answer.
        status: Box<Status>,
    },
}

impl CallError {
    /// The message, with its code and values.
    #[must_use]
    pub fn to_fact(&self) -> Fact {
        match self {
            Self::Timeout { address, after } => fact!(
                "call_timed_out",
                "{address} did not answer within {after}",
                address,
                after = format!("{after:?}")
            ),
            Self::Unreachable { address, reason, .. } => {
                fact!("call_unreachable", "{address} cannot be reached: {error}", address, error = reason)
            }
            Self::NoAddress => {
                fact!("call_without_address", "the peer has no address; set one with farmctl node set")
            }
            Self::NoKey => fact!("call_without_key", "the peer has been shut out"),
            Self::Refused { address, code, reason } => fact!(
                "call_refused",
                "{address} refused this node ({code}): {why}",
                address,
                code,
                why = reason
            ),
            Self::Answer { address, denied } => fact!(
                "call_answer_rejected",
                "the answer of {address} was not accepted: {why}",
                address,
                why = denied
            ),
            Self::Status { address, status } => {
                fact!("call_failed", "{address} answered: {error}", address, error = status)
            }
        }
    }
}

/// A connection to a peer. Connects when first used; one call at a time.
#[derive(Clone)]
pub struct Link {
    gate: Gate,
    to: Option<NodeId>,
    endpoint: Endpoint,
    at: usize,
    misses: u32,
    opened: Instant,
    timeouts: Timeouts,
    client: Option<(Authentication, Client)>,
}

impl Link {
    /// Creates an unconnected link to the node `to`, or to any node at `endpoint` if it is `None`. It begins with the address that
    /// last answered: if a new leader sent its first heartbeats to a dead network, another election could start.
    #[must_use]
    pub fn new(gate: Gate, to: Option<NodeId>, endpoint: Endpoint) -> Self {
        let (opened, timeouts) = (Instant::now(), Timeouts::prompt(dial::ADMISSION_CONNECT_TIMEOUT));
        let answered_at = to.and_then(|to| gate.answered_at(to));
        let at = endpoint.0.iter().position(|address| Some(*address) == answered_at).unwrap_or(0);
        Self { gate, to, endpoint, at, misses: 0, opened, timeouts, client: None }
    }

    /// This node's credentials.
    pub(crate) fn gate(&self) -> &Gate {
        &self.gate
    }

    /// Whether the next call opens a new connection.
    pub(crate) fn is_closed(&self) -> bool {
        self.client.is_none()
    }

    /// From the next call on the peer is at `endpoint`. `timeouts` apply from the next connection on.
    pub(crate) fn redirect(&mut self, endpoint: &Endpoint, timeouts: Timeouts) {
        if self.endpoint != *endpoint {
            *self = Self::new(self.gate.clone(), self.to, endpoint.clone());
        }
        self.timeouts = timeouts;
    }

    /// Makes one call. Must run on a tokio runtime. Cancel-safe: a dropped call leaves the link usable.
    ///
    /// # Errors
    /// [`CallError`]. After an unreachable address, and after three timeouts in a row, the next call uses the next one.
    pub async fn call<T, F, Fut>(&mut self, timeout: Duration, call: F) -> Result<T, CallError>
    where
        F: FnOnce(Client) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let address = *self.endpoint.0.get(self.at).ok_or(CallError::NoAddress)?;
        let (by, client) = self.client(address)?;
        match tokio::time::timeout(timeout, call(client)).await {
            Ok(Ok(response)) => self.accept(address, by, response),
            Ok(Err(status)) => Err(self.failed(address, by, status)),
            Err(_) => {
                self.timed_out();
                Err(CallError::Timeout { address, after: timeout })
            }
        }
    }

    /// Reuses the connection, unless the roster now asks for another one.
    fn client(&mut self, address: SocketAddr) -> Result<(Authentication, Client), CallError> {
        let by = self.gate.authentication(self.to);
        self.client.take_if(|(used, _)| Some(*used) != by);
        let by = by.ok_or(CallError::NoKey)?;
        let connect = || {
            self.opened = Instant::now();
            let channel = dial::member(self.gate.credentials().key(), address, by, self.timeouts);
            let client =
                PeerClient::with_interceptor(channel, Stamp { gate: self.gate.clone(), to: self.to });
            (by, client.max_decoding_message_size(MESSAGE_MAX).max_encoding_message_size(MESSAGE_MAX))
        };
        Ok(self.client.get_or_insert_with(connect).clone())
    }

    fn accept<T>(
        &mut self,
        address: SocketAddr,
        by: Authentication,
        response: Response<T>,
    ) -> Result<T, CallError> {
        self.misses = 0;
        let answer = self.gate.check_answer(self.to, by, response.metadata());
        answer.map_err(|denied| CallError::Answer { address, denied })?;
        if let Some(to) = self.to {
            self.gate.note_answer(to, address);
        }
        Ok(response.into_inner())
    }

    fn failed(&mut self, address: SocketAddr, by: Authentication, status: Status) -> CallError {
        if let Some(code) = refusal(&status) {
            self.gate.refused(code, by, status.metadata());
            let (code, reason) = (code.to_owned(), status.message().to_owned());
            return CallError::Refused { address, code, reason };
        }
        // tonic reports transport failures with these codes; the peer's own errors have others.
        match status.code() {
            Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled => {
                self.rotate();
                let was_connected = !causes(&status).any(<dyn Error>::is::<ConnectError>);
                // The innermost cause says what happened; the outer ones say "transport error".
                let reason = causes(&status).last().unwrap_or(&status).to_string();
                CallError::Unreachable { address, reason, was_connected }
            }
            _ => CallError::Status { address, status: Box::new(status) },
        }
    }

    fn timed_out(&mut self) {
        self.misses += 1;
        if self.misses >= TIMEOUTS_MAX && self.opened.elapsed() >= self.timeouts.connect * YOUNG {
            self.rotate();
        }
    }

    /// Switches to the next address. Drops the connection, because reusing a dead one would cut the peer off forever.
    fn rotate(&mut self) {
        self.client = None;
        self.misses = 0;
        self.at = (self.at + 1) % self.endpoint.0.len().max(1);
    }
}

fn causes(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(status.source(), |cause| (*cause).source())
}
