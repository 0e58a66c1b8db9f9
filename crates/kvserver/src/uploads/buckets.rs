//! The buckets or directories that the settings `backup_dir` and `archive` name.

use std::io;
use std::path::Path;

use kv_archive::bucket::{Bucket, Location};
use kv_config::Settings;
use kv_node::error::NodeError;

/// Returns that of the scheduled backups, and that of the archive. It sends no request.
///
/// # Errors
/// A URL, or the settings for S3 in the environment, are invalid.
pub(crate) fn open_buckets(settings: &Settings) -> Result<(Option<Bucket>, Option<Bucket>), NodeError> {
    let open = |action, setting: Option<&Path>| {
        setting.map(open_bucket).transpose().map_err(|source| NodeError::System { action, source })
    };
    let backups = open("use backup_dir", settings.backup_dir.as_deref())?;
    let archive = open("use the setting archive", settings.archive.as_deref())?;
    Ok((backups, archive.map(Bucket::needing_parent)))
}

fn open_bucket(setting: &Path) -> io::Result<Bucket> {
    let location = match setting.to_str() {
        Some(text) => text.parse().map_err(|problem| io::Error::new(io::ErrorKind::InvalidInput, problem))?,
        None => Location::Directory(setting.to_owned()),
    };
    Ok(Bucket::open(&location)?)
}
