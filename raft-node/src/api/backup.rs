//! `backup`: streams the agreed state as a backup file.

use farm_proto::v1;
use prost::bytes::Bytes;
use tonic::Status;

use super::Streamed;
use super::refuse::refused;
use crate::handles::Handles;
use crate::operations::backup::Backup;

/// Size of a chunk, well below the size limit of a gRPC message.
const CHUNK_BYTES: usize = 1 << 20;

/// Encodes a backup and splits it into chunks.
pub(super) fn parts(handles: &Handles) -> Result<Streamed<v1::BackupPart>, Status> {
    let mut rest = Bytes::from(Backup::of(&handles.cluster).map_err(|p| refused(&p))?.to_bytes());
    let parts = std::iter::from_fn(move || {
        let content = rest.split_to(rest.len().min(CHUNK_BYTES));
        (!content.is_empty()).then_some(Ok(v1::BackupPart { content }))
    });
    Ok(Box::pin(tokio_stream::iter(parts)))
}
