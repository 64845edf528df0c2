//! The wire, disk and JSON formats of Farm, as generated code. Their meaning lives in the `.proto` files,
//! conversion into the core's types lives in `farm-wire`.
#![forbid(unsafe_code)]

mod fact;
pub mod json;
pub mod schema;

/// Package `farm.v1`.
#[allow(missing_docs, clippy::all, clippy::too_many_lines)]
pub mod v1 {
    tonic::include_proto!("farm.v1");
}

include!(concat!(env!("OUT_DIR"), "/rpc.rs"));

/// What `farm/v1/*.proto` says, for reflection (a `google.protobuf.FileDescriptorSet`).
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/farm.bin"));

/// Longest message, in bytes, between nodes, and between them and clients. An append of 64 entries of 32 KiB (a Move of all
/// buckets to 32 nodes) has 2 MiB, the log of an application 8 MiB.
pub const MESSAGE_MAX: usize = 16 << 20;

/// Metadata key of a request that is to be checked, but not carried out. A call that has no dry run refuses it.
pub const DRY_RUN: &str = "farm-dry-run";
