//! What the cluster agreed on, as a file.

use farm_proto::v1;
use prost::bytes::Bytes;

use super::Streamed;
use crate::handles::Handles;
use crate::operations::backup::Backup;

/// Bytes of a part: well below what a message may have.
const PART: usize = 1 << 20;

/// The file, in parts.
pub(super) fn parts(handles: &Handles) -> Streamed<v1::BackupPart> {
    let mut rest = Bytes::from(Backup::of(&handles.cluster.snapshot()).to_bytes());
    let parts = std::iter::from_fn(move || {
        let content = rest.split_to(rest.len().min(PART));
        (!content.is_empty()).then_some(Ok(v1::BackupPart { content }))
    });
    Box::pin(tokio_stream::iter(parts))
}
