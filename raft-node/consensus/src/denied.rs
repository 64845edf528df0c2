//! Why the gate refuses a message.

use farm_core::id::{Generation, NodeId};
use farm_core::{Fact, fact};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

/// Stable code of a refusal, beside its text.
const REFUSAL: &str = "farm-refusal";

/// Why a message or answer is not accepted.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}", self.to_fact())]
pub enum Denied {
    /// The sender does not know the cluster's secret.
    WrongProof,
    /// The key of the connection is not that of the node that the sender claims to be.
    WrongKey,
    /// The sender belongs to another cluster.
    WrongCluster {
        /// Its cluster.
        theirs: String,
        /// Ours.
        ours: String,
    },
    /// The message is for another node, or the answer comes from another node than the one that was asked: a machine left
    /// and rejoined under another id, or has the address of another one.
    WrongNode {
        /// The node that the message is for.
        meant: NodeId,
        /// The node that received it.
        ours: NodeId,
    },
    /// The node's store may lack votes and entries, because another copy of it has run in the meantime or is running.
    Copied {
        /// The node.
        node: NodeId,
    },
    /// A survivor has taken over since the sender was cut off.
    LowerGeneration {
        /// Its generation.
        theirs: Generation,
        /// Ours.
        ours: Generation,
    },
    /// A survivor has taken over since this node was cut off.
    HigherGeneration {
        /// Its generation.
        theirs: Generation,
        /// Ours.
        ours: Generation,
    },
    /// A metadata field is missing or not readable.
    Unreadable {
        /// The field.
        field: &'static str,
    },
}

impl Denied {
    /// The message, with its code and values.
    #[must_use]
    pub fn to_fact(&self) -> Fact {
        match self {
            Self::WrongProof => fact!(
                "peer_wrong_secret",
                "the peer has another secret than this node; copy the secret file from a member"
            ),
            Self::WrongKey => fact!("peer_wrong_key", "the key of the peer does not belong to that member"),
            Self::WrongCluster { theirs, ours } => fact!(
                "peer_wrong_cluster",
                "the peer belongs to cluster {theirs}, this node to {ours}; remove its address here, or let it join this cluster",
                theirs,
                ours
            ),
            Self::WrongNode { meant, ours } => fact!(
                "peer_wrong_node",
                "the message was for node {meant}, but this is node {ours}: another node has the address now, or the node has rejoined under a new id",
                meant,
                ours
            ),
            Self::Copied { node } => fact!(
                "peer_copied",
                "the data directory of node {node} is a copy, or older than what the node had acknowledged: it may have forgotten what it agreed to",
                node
            ),
            Self::LowerGeneration { theirs, ours } => fact!(
                "peer_lower_generation",
                "the peer has generation {theirs}, this node has {ours}: the peer must rejoin",
                theirs,
                ours
            ),
            Self::HigherGeneration { theirs, ours } => fact!(
                "peer_higher_generation",
                "the peer has generation {theirs}, this node has {ours}: this node must rejoin",
                theirs,
                ours
            ),
            Self::Unreadable { field } => {
                fact!("peer_field_unreadable", "{field} is missing or not readable; upgrade the peer", field)
            }
        }
    }
}

impl Denied {
    /// Stable name, for logs and tests.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::WrongProof => "wrong_proof",
            Self::WrongKey => "wrong_key",
            Self::WrongCluster { .. } => "wrong_cluster",
            Self::WrongNode { .. } => "wrong_node",
            Self::Copied { .. } => "store_copied",
            Self::LowerGeneration { .. } => "generation_lower",
            Self::HigherGeneration { .. } => "generation_higher",
            Self::Unreadable { .. } => "metadata_unreadable",
        }
    }

    pub(crate) fn status(&self) -> Status {
        let code = match self {
            Self::WrongProof | Self::WrongKey => Code::Unauthenticated,
            Self::WrongCluster { .. }
            | Self::WrongNode { .. }
            | Self::Copied { .. }
            | Self::LowerGeneration { .. }
            | Self::HigherGeneration { .. } => Code::FailedPrecondition,
            Self::Unreadable { .. } => Code::InvalidArgument,
        };
        let mut metadata = MetadataMap::new();
        metadata.insert(REFUSAL, MetadataValue::from_static(self.code()));
        Status::with_metadata(code, self.to_string(), metadata)
    }
}

/// Stable code of a refusal by the peer's gate, if `status` is one.
#[must_use]
pub fn refusal(status: &Status) -> Option<&str> {
    status.metadata().get(REFUSAL)?.to_str().ok()
}
