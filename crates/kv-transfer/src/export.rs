//! `kvctl export`: all keys in an RDB file, which a Redis server loads.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::path::Path;

use kv_client::{Clerk, DumpError, RuntimeClerk};
use kv_protocol::wire::Extent;
use kv_values::rdb::{Report, Target, Writer};

use crate::backup::{Record, Records, receive};
use crate::files;

/// Writes all keys and functions to a new file, and says which servers load it. Users are no part
/// of such files.
///
/// # Errors
/// Why there is no file. What the `target` lacks is such a reason, without `skips_others`.
pub fn export(
    clerk: &RuntimeClerk,
    path: &Path,
    extent: Extent,
    target: Target,
    skips_others: bool,
) -> Result<u64, String> {
    let write = |file| {
        let written = clerk.run(move |clerk| write(clerk, file, extent, target, skips_others));
        written.map_err(|error| error.to_string())
    };
    let mut report = None;
    let keys =
        files::create(path, |file| write(file).map(|written| report.insert(written).keys), |_| Ok(()))?;
    if let Some(report) = report {
        report.warnings().iter().for_each(|note| note!("{note}"));
        say!("kvctl: the file is for {}", report.loaders());
    }
    Ok(keys)
}

fn write(
    clerk: &Clerk,
    file: File,
    extent: Extent,
    target: Target,
    skips_others: bool,
) -> Result<Report, DumpError> {
    let mut writer = Writer::new(BufWriter::new(file), target)?;
    let mut records = Records::new();
    receive(clerk, extent, |part| {
        records.add(part, |record| match record {
            Record::Key { database, key, value, deadline } => writer.key(database, &key, &value, deadline),
            Record::Library(code) => writer.library(&code),
            Record::Users(_) | Record::Hidden { .. } | Record::Lacked(_) => Ok(()),
        })
    })?;
    // Without its end, no server loads what standard output has got.
    let losses = writer.report().losses().join(". ");
    if !skips_others && !losses.is_empty() {
        let message = format!("{losses}. Name a newer server with --for, or accept that with --skip-others");
        return Err(io::Error::other(message).into());
    }
    let (mut out, report) = writer.finish()?;
    out.flush()?;
    Ok(report)
}
