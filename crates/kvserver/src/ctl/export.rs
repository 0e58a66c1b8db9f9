//! `kvctl export`: all keys in an RDB file, which a Redis server loads.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::Path;

use kv_client::{BlockingClerk, Clerk, DumpError};
use kv_protocol::wire::Extent;
use kv_store::rdb::{Report, Target, Writer};

use super::backup::{Record, Records, receive};
use super::files;

/// Writes all keys and functions to a new file, and says which servers load it. Users are no part
/// of such files.
///
/// # Errors
/// Why there is no file.
pub(super) fn export(
    clerk: &BlockingClerk,
    path: &Path,
    extent: Extent,
    target: Target,
) -> Result<u64, String> {
    let write =
        |file| clerk.run(move |clerk| write(clerk, file, extent, target)).map_err(|error| error.to_string());
    let mut report = None;
    let keys =
        files::create(path, |file| write(file).map(|written| report.insert(written).keys), |_| Ok(()))?;
    if let Some(report) = report {
        report.warnings().iter().for_each(|warning| say!("kvctl: warning: {warning}"));
        say!("kvctl: the file is for {}", report.loaders());
    }
    Ok(keys)
}

fn write(clerk: &Clerk, file: File, extent: Extent, target: Target) -> Result<Report, DumpError> {
    let mut writer = Writer::new(BufWriter::new(file), target)?;
    let mut records = Records::new();
    receive(clerk, extent, |part| {
        records.add(part, |record| match record {
            Record::Key { database, key, value, deadline } => writer.key(database, &key, &value, deadline),
            Record::Library(code) => writer.library(&code),
            Record::Users(_) | Record::Hidden { .. } | Record::Lacked(_) => Ok(()),
        })
    })?;
    let (mut out, report) = writer.finish()?;
    out.flush()?;
    Ok(report)
}
