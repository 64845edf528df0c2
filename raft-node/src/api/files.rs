//! Converts the files of a module to and from protobuf.

use farm_module::{File, Files};
use farm_proto::v1;

/// The messages for `files`, ascending by path.
pub(super) fn to_wire(files: &Files) -> Vec<v1::ModuleFile> {
    let file = |(path, file): (&String, &File)| v1::ModuleFile {
        path: path.clone(),
        content: file.bytes.clone().into(),
        executable: file.executable,
    };
    files.0.iter().map(file).collect()
}

/// If two files have the same path, the later one wins.
pub(super) fn from_wire(files: Vec<v1::ModuleFile>) -> Files {
    let file = |f: v1::ModuleFile| (f.path, File { bytes: f.content.to_vec(), executable: f.executable });
    Files(files.into_iter().map(file).collect())
}
