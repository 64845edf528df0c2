//! The support archive, as `farmctl snapshot` and the HTTP API write it.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;
use std::time::SystemTime;

use farm_proto::v1;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde::Serialize;
use tar::{Builder, Header};

use crate::Stamped;

/// The content of the archive: its `MANIFEST.json`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Manifest {
    cluster: String,
    made: String,
    /// The version of the program that wrote the archive.
    farmctl: &'static str,
    /// Size of each file in bytes.
    pub files: BTreeMap<String, usize>,
    /// What is missing, and why.
    pub missing: BTreeMap<String, String>,
}

/// A compressed tar file.
pub struct Archive<W: Write> {
    tar: Builder<GzEncoder<W>>,
    manifest: Manifest,
}

impl<W: Write> Archive<W> {
    /// An empty archive. `made` is the time in RFC 3339.
    pub fn new(to: W, cluster: String, made: String) -> Self {
        let manifest = Manifest { cluster, made, farmctl: env!("CARGO_PKG_VERSION"), ..Manifest::default() };
        Self { tar: Builder::new(GzEncoder::new(to, Compression::default())), manifest }
    }

    /// Adds a file, or notes why it is missing.
    ///
    /// # Errors
    /// Writing fails, or the path leads out of the archive's directory.
    pub fn add(&mut self, part: &v1::CollectedPart) -> io::Result<()> {
        let parts = [part.node.as_str(), part.path.as_str()].into_iter().filter(|part| !part.is_empty());
        let path = parts.collect::<Vec<_>>().join("/");
        if !part.missing.is_empty() {
            self.manifest.missing.insert(path, part.missing.clone());
            return Ok(());
        }
        self.put(&path, &part.content)?;
        self.manifest.files.insert(path, part.content.len());
        Ok(())
    }

    /// The writer, to take out what has been written so far.
    pub fn writer(&mut self) -> &mut W {
        self.tar.get_mut().get_mut()
    }

    /// Adds the manifest and ends the archive.
    ///
    /// # Errors
    /// Writing fails.
    pub fn finish(mut self) -> io::Result<(W, Manifest)> {
        let text = serde_json::to_vec_pretty(&Stamped::new(&self.manifest))?;
        self.put("MANIFEST.json", &text)?;
        Ok((self.tar.into_inner()?.finish()?, self.manifest))
    }

    fn put(&mut self, path: &str, content: &[u8]) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_size(content.len().try_into().map_err(io::Error::other)?);
        header.set_mode(0o600);
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        header.set_mtime(now.map(|since| since.as_secs()).unwrap_or_default());
        self.tar.append_data(&mut header, Path::new("farm-snapshot").join(path), content)
    }
}
