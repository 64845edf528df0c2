//! Writes confirmed settings to `farmd.toml`. Comments, and the keys that have not changed, stay as they are in the file.

use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::{fs, io};

use farm_auth::certificate::PemFiles;
use farm_core::{Problem, fact};
use farm_host::file;
use toml_edit::{DocumentMut, Item, Value};

use crate::config::HttpSection;

/// Where an uploaded certificate is kept: beside the configuration, as `farmd.https.pem`.
pub(super) fn uploaded_files(config: &Path) -> PemFiles {
    let path = std::path::absolute(config).unwrap_or_else(|_| config.into()).with_extension("https.pem");
    PemFiles { certificate: path.clone(), key: path }
}

pub(super) fn save(
    config: &Path,
    old: &HttpSection,
    new: &HttpSection,
    upload: Option<&str>,
) -> Result<(), Problem> {
    write(config, old, new, upload).map_err(|error| {
        let path = config.display();
        let fact =
            fact!("console_not_saved", "cannot save the console settings in {path}: {error}", path, error);
        Problem::new("console_not_saved", fact, "farmd --check")
    })
}

fn write(config: &Path, old: &HttpSection, new: &HttpSection, upload: Option<&str>) -> io::Result<()> {
    // A link to the file stays a link.
    let (path, pem) = (config.canonicalize()?, uploaded_files(config).certificate);
    let (text, metadata) = (edited(&farm_module::text(&fs::read(&path)?), old, new)?, path.metadata()?);
    if let Some(upload) = upload {
        file::replace(&pem, upload.as_bytes())?;
    }
    file::replace(&path, text.as_bytes())?;
    chown(&path, Some(metadata.uid()), Some(metadata.gid()))?;
    fs::set_permissions(&path, metadata.permissions())?;
    if old.certificate.as_ref() == Some(&pem) && new.certificate.is_none() {
        file::remove(&pem)?;
    }
    Ok(())
}

fn edited(text: &str, old: &HttpSection, new: &HttpSection) -> io::Result<String> {
    // The full error would quote the line, which may contain a password.
    let mut document = text.parse::<DocumentMut>().map_err(|error| io::Error::other(error.message()))?;
    let table = document.entry("http").or_insert(toml_edit::table()).as_table_like_mut();
    let table = table.ok_or(io::ErrorKind::InvalidData)?;
    for ((key, before), (_, after)) in values(old).into_iter().zip(values(new)) {
        if before.as_ref().map(Value::to_string) == after.as_ref().map(Value::to_string) {
            continue;
        }
        let item = table.entry(key).or_insert(Item::None);
        let comments = item.as_value().map(Value::decor).cloned().unwrap_or_default();
        *item = after.map_or(Item::None, |mut value| {
            *value.decor_mut() = comments;
            value.into()
        });
    }
    Ok(document.to_string())
}

fn values(section: &HttpSection) -> [(&'static str, Option<Value>); 4] {
    let path = |path: &PathBuf| path.display().to_string().into();
    [
        ("listen", section.listen.as_ref().map(|all| all.iter().map(ToString::to_string).collect())),
        ("names", Some(section.names.iter().collect())),
        ("certificate", section.certificate.as_ref().map(path)),
        ("key", section.key.as_ref().map(path)),
    ]
}
