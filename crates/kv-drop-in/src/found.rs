//! `Found`: the files of Redis that a start finds, and the rule by which it imports them.
//!
//! The log of the node has its data. Files are imported only if that loses nothing. As in Redis,
//! append-only files go before the RDB file, unless that is [newer](kv_transfer::candidates).
//!
//! | the files | the node has no keys | it has keys |
//! |---|---|---|
//! | are missing, or the ledger knows them | serves | serves |
//! | are increments to the base of the node's last stop | imports | removes the keys, and imports |
//! | are other ones | imports | refuses: there are two truths |
//! | are there after an interrupted import | imports | removes the keys, and imports |
//! | are missing after an interrupted import | serves | refuses |

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use kv_node::storage::append_only::AppendOnly;
use kv_node::storage::ledger::{self, Ledger};
use kv_transfer::candidates::Candidates;
use kv_values::rdb::Target;

use crate::plan::Plan;

/// The first bytes of an RDB file, in which its writer names itself.
const HEAD_BYTES: u64 = 64;

/// The inode and the length of a file, if it exists. A server replaces a file, or appends to it.
type Stamp = Option<(u64, u64)>;

#[derive(Default)]
pub struct Found {
    /// The files that Redis would load, as they were before they were read.
    stamps: Vec<(PathBuf, Stamp)>,
    /// The checksum of the RDB file.
    pub(crate) dump: Option<u128>,
    /// The checksums of the append-only files that have data.
    pub(crate) checksums: BTreeSet<u128>,
    /// The checksum of the base, if Redis has added an increment to it.
    extended_base: Option<u128>,
    /// Redis would load append-only files, and no key from them.
    is_log_empty: bool,
    /// The manifest has no increment, so Redis has never loaded it.
    is_log_unused: bool,
    /// A node has served since the append-only files were written.
    is_guarded: bool,
    /// The server that has written the files.
    pub format: Option<Target>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Rdb,
    AppendOnly,
}

/// What a start does about the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Serve,
    Import(Source),
    RefuseTwoTruths(Source),
    RefusePart,
    /// A node has written the append-only files, and the RDB file differs: it may be a restored
    /// backup, or Redis has run with `appendonly no`.
    RefuseStaleLog,
}

impl Found {
    /// Reads all files. `append_only` is `None` if those files belong to another instance.
    ///
    /// # Errors
    /// A file cannot be read, Redis still writes it, or `appendonly no` would pass over writes.
    pub fn survey(plan: &Plan, append_only: Option<&Path>, ledger: &Ledger) -> Result<Found, String> {
        let rdb = plan.rdb_file();
        let files = append_only.map(AppendOnly::at);
        let mut paths = vec![rdb.clone()];
        if let Some(files) = files.as_ref().filter(|_| plan.is_append_only) {
            paths.push(files.entry());
            paths.extend(files.list().unwrap_or_default().files);
        }
        let stamps = Vec::from_iter(paths.into_iter().map(|path| (path.clone(), stamp(&path))));
        let dump = ledger::checksum_of(&rdb).map_err(|error| format!("{}: {error}", rdb.display()))?;
        let mut found = Found { stamps, dump, format: writer_of(&rdb).or(ledger.format), ..Found::default() };
        let Some(files) = files else { return Ok(found) };
        let failed = |error: io::Error| format!("{error}. Restore {files} from a backup, or move them away");
        files.check_unused().map_err(|error| format!("{error}, or give this one its own appendfilename"))?;
        let checksums = files.checksums().map_err(failed)?;
        if !plan.is_append_only {
            if !checksums.values().any(|checksum| found.is_foreign(*checksum, ledger)) {
                return Ok(found);
            }
            return Err(match dump {
                Some(_) => {
                    format!("{} may have different keys. {}", Candidates::new(&rdb, &files), choice(&rdb))
                }
                None => format!(
                    "{} may have keys. Start with --appendonly yes to import the append-only files, or move them away",
                    files.shown()
                ),
            });
        }
        found.checksums = checksums.values().copied().collect();
        let listing = files.list().map_err(failed)?;
        found.is_guarded = listing.is_guarded;
        // The RDB file may be much older than the files that the node has imported.
        if dump.is_some_and(|dump| ledger.dumps.contains(&dump)) {
            found.format = ledger.format.or(found.format);
        }
        let Some((base, increments)) = listing.files.split_first() else { return Ok(found) };
        if !listing.is_guarded {
            found.extended_base = checksums.get(base).copied().filter(|_| !increments.is_empty());
            found.is_log_empty = checksums.is_empty();
            found.is_log_unused = listing.has_manifest && increments.is_empty() && writer_of(base).is_none();
        }
        found.format = match (listing.has_manifest, writer_of(base).or(found.format)) {
            // Redis 7 keeps the file of an older release as its base.
            (true, Some(format)) if !format.has_manifest() => Some(Target::REDIS_7),
            (false, None) => Some(Target::REDIS_6),
            (_, format) => format,
        };
        Ok(found)
    }

    /// # Errors
    /// A file has changed since the survey, because its server was still running.
    pub(crate) fn check_unchanged(&self) -> Result<(), String> {
        let Some((path, _)) = self.stamps.iter().find(|(path, before)| stamp(path) != *before) else {
            return Ok(());
        };
        Err(format!(
            "{} has changed during the start. Stop the server that writes it, and start again",
            path.display()
        ))
    }

    /// The table of the module.
    pub(crate) fn next_step(&self, ledger: &Ledger, has_keys: bool) -> Step {
        let is_dump_new = self.dump.is_some_and(|dump| ledger.is_importing || !ledger.dumps.contains(&dump));
        // The import refuses such files, and names the remedy.
        let is_of_lost_node = self.is_guarded && ledger.append_only.is_none();
        let was_emptied = self.is_log_empty && !ledger.bases.is_empty();
        let is_log_new = is_of_lost_node
            || was_emptied
            || self.checksums.iter().any(|checksum| self.is_foreign(*checksum, ledger));
        let continues_stop =
            ledger.is_stopped && self.extended_base.is_some_and(|it| ledger.bases.contains(&it));
        let source = match (is_log_new, is_dump_new) {
            (false, false) if ledger.is_importing && has_keys => return Step::RefusePart,
            (false, false) => return Step::Serve,
            (true, true) if self.is_log_unused => return Step::RefuseStaleLog,
            (false, true) if !continues_stop && !self.is_log_empty => Source::Rdb,
            _ => Source::AppendOnly,
        };
        if !has_keys || ledger.is_importing || continues_stop {
            Step::Import(source)
        } else {
            Step::RefuseTwoTruths(source)
        }
    }

    /// Whether an append-only file may have writes that neither the node nor the RDB file has.
    fn is_foreign(&self, checksum: u128, ledger: &Ledger) -> bool {
        !ledger.bases.contains(&checksum) && self.dump != Some(checksum)
    }
}

fn stamp(path: &Path) -> Stamp {
    path.metadata().ok().map(|file| (file.ino(), file.len()))
}

/// Says how the user chooses between an RDB file and append-only files.
pub(crate) fn choice(rdb: &Path) -> String {
    format!(
        "To use the RDB file, move the append-only files away. To use those, move {} away, and set appendonly yes",
        rdb.display()
    )
}

/// Returns the server that has written an RDB file, if the file names it. Moon's files do not.
fn writer_of(path: &Path) -> Option<Target> {
    let mut head = Vec::new();
    File::open(path).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
    // Valkey 7.2 has both fields, and the first one is that of Redis.
    ["valkey", "redis"].into_iter().find_map(|server| {
        let field = format!("{server}-ver");
        let at = head.windows(field.len()).position(|bytes| bytes == field.as_bytes())?;
        let (length, rest) = head[at + field.len()..].split_first()?;
        format!("{server}-{}", std::str::from_utf8(rest.get(..usize::from(*length))?).ok()?).parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use super::Source::{AppendOnly, Rdb};
    use super::Step::*;
    use super::*;

    #[test]
    fn a_file_that_is_created_replaced_or_extended_after_the_survey_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let mut plan = Plan::new(&[]).unwrap();
        plan.set_directory(folder.path().to_owned());
        plan.is_append_only = true;
        let append_only = folder.path().join(plan.append_only_name());
        let [rdb, log] = ["dump.rdb", "appendonly.aof"].map(|name| folder.path().join(name));
        let changes: [&dyn Fn() -> io::Result<()>; 4] = [
            &|| std::fs::write(&rdb, "one"),
            &|| kv_process::durable::replace(&rdb, "two"),
            &|| std::fs::write(&log, "one"),
            &|| std::fs::write(&log, "one two"),
        ];
        for change in changes {
            let found = Found::survey(&plan, Some(&append_only), &Ledger::default()).unwrap();
            assert_eq!(found.check_unchanged(), Ok(()));
            change().unwrap();
            assert!(found.check_unchanged().unwrap_err().contains("has changed during the start"));
        }
    }

    #[test]
    fn files_are_imported_only_if_no_acknowledged_write_is_lost() {
        let crashed = Ledger { dumps: [1].into(), bases: [2].into(), ..Ledger::default() };
        let stopped = Ledger { is_stopped: true, ..crashed.clone() };
        let importing = Ledger { is_importing: true, ..crashed.clone() };
        let found = |dump, log: &[u128]| Found {
            dump,
            checksums: log.iter().copied().collect(),
            extended_base: log.first().copied().filter(|_| log.len() > 1),
            ..Found::default()
        };
        let unless_keys = |source| [Import(source), RefuseTwoTruths(source)];
        let cases = [
            (&crashed, found(None, &[]), [Serve; 2]),
            (&crashed, found(Some(1), &[2]), [Serve; 2]),
            (&crashed, found(Some(3), &[]), unless_keys(Rdb)),
            (&stopped, found(Some(3), &[2]), unless_keys(Rdb)),
            (&crashed, found(Some(1), &[2, 4]), unless_keys(AppendOnly)),
            (&stopped, found(Some(3), &[2, 4]), [Import(AppendOnly); 2]),
            (&stopped, found(Some(3), &[5, 4]), unless_keys(AppendOnly)),
            (&crashed, Found { is_log_empty: true, ..found(Some(3), &[]) }, unless_keys(AppendOnly)),
            (&crashed, Found { is_log_unused: true, ..found(Some(3), &[5]) }, [RefuseStaleLog; 2]),
            (&stopped, Found { is_log_empty: true, ..found(Some(1), &[]) }, unless_keys(AppendOnly)),
            (&importing, found(Some(1), &[]), [Import(Rdb); 2]),
            (&importing, found(Some(1), &[5, 4]), [Import(AppendOnly); 2]),
            (&importing, found(None, &[]), [Serve, RefusePart]),
        ];
        for (index, (ledger, found, expected)) in cases.into_iter().enumerate() {
            assert_eq!(
                [false, true].map(|has_keys| found.next_step(ledger, has_keys)),
                expected,
                "case {index}"
            );
        }
    }
}
