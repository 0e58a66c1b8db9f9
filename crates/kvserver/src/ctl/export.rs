//! `kvctl export`: all keys in an RDB file, which a Redis server loads.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::Path;

use kv_client::{BlockingClerk, Clerk, DumpError};
use kv_protocol::wire::Extent;
use kv_store::rdb::Writer;

use super::backup::{Record, Records, receive};
use super::files;

/// Writes all keys and functions to a new file, and returns how many keys there are. Users are no
/// part of such files.
///
/// # Errors
/// Why there is no file.
pub(super) fn export(clerk: &BlockingClerk, path: &Path, extent: Extent) -> Result<u64, String> {
    let write = |file| clerk.run(move |clerk| write(clerk, file, extent)).map_err(|error| error.to_string());
    files::create(path, write, |_| Ok(()))
}

fn write(clerk: &Clerk, file: File, extent: Extent) -> Result<u64, DumpError> {
    let mut writer = Writer::new(BufWriter::new(file))?;
    let mut records = Records::new();
    let keys = receive(clerk, extent, |part| {
        records.add(part, |record| match record {
            Record::Key { database, key, value, deadline } => writer.key(database, &key, &value, deadline),
            Record::Library(code) => writer.library(&code),
            Record::Users(_) | Record::Hidden { .. } | Record::Lacked(_) => Ok(()),
        })
    })?;
    writer.finish()?.flush()?;
    Ok(keys)
}
