//! `Candidates`: an RDB file and append-only files in one directory of Redis. Either may have the
//! newer keys, because Redis leaves its append-only files behind when it runs without them.
//!
//! | the RDB file | an import of the directory |
//! |---|---|
//! | is older | takes the append-only files |
//! | is newer, and has the same keys | takes the append-only files |
//! | is beside a `dump.rdb`, and shares no key with them | takes the append-only files |
//! | is newer, and has other keys | is refused: the user chooses |
//!
//! The dates alone do not decide, because a graceful shutdown of Redis writes the RDB file last.

use std::collections::HashSet;
use std::fmt;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::io::{BufReader, Read as _, Seek as _};
use std::path::{Path, PathBuf};

use jiff::{SignedDuration, Timestamp};
use kv_node::storage::append_only::AppendOnly;
use kv_protocol::command::program::DATABASES;
use kv_values::rdb::{Part, Reader};
use kv_values::value::record::split_deadline;
use kv_values::value::stream::Stream;
use kv_values::value::{Kind, Value};

use crate::progress::Progress;

/// The first bytes of an RDB file, in which Redis records when it has begun the file.
const HEAD_BYTES: u64 = 128;

/// An RDB file that was changed this long after it was begun is a copy.
const LONGEST_SAVE: SignedDuration = SignedDuration::from_hours(1);

/// The default of `dbfilename`.
const USUAL_NAME: &str = "dump.rdb";

/// Shows both names with their dates.
pub struct Candidates {
    rdb: PathBuf,
    rdb_date: Timestamp,
    append_only: String,
    append_only_date: Timestamp,
}

impl Candidates {
    pub fn new(rdb: &Path, files: &AppendOnly) -> Candidates {
        let mut paths = files.list().map(|listing| listing.files).unwrap_or_default();
        // A file that has been emptied has the date of that change.
        if paths.len() > 1 {
            paths.retain(|path| path.metadata().is_ok_and(|file| file.len() > 0));
        }
        // A copy has lost the dates of its increments. They are no older than their base.
        let of_copy = paths.first().filter(|path| is_base(path)).and_then(|base| date_of_original(base));
        Candidates {
            rdb: rdb.to_owned(),
            rdb_date: date_of_original(rdb).or_else(|| changed(rdb)).unwrap_or_default(),
            append_only: files.shown(),
            append_only_date: of_copy
                .or_else(|| paths.iter().filter_map(|path| changed(path)).max())
                .unwrap_or_default(),
        }
    }

    pub fn is_rdb_newer(&self) -> bool {
        self.rdb_date > self.append_only_date
    }

    /// Whether the RDB file has the keys and functions of `replayed`, the result of the append-only
    /// files. A file that cannot be read has other ones.
    pub fn have_same_keys(&self, replayed: &File) -> bool {
        let now_ms = Timestamp::now().as_millisecond().cast_unsigned();
        let of_rdb = File::open(&self.rdb).ok().and_then(|file| digest(&file, now_ms));
        of_rdb.is_some() && of_rdb == digest(replayed, now_ms)
    }
}

impl fmt::Display for Candidates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Candidates { rdb, rdb_date, append_only, append_only_date } = self;
        write!(f, "{} of {rdb_date:.0} and {append_only} of {append_only_date:.0}", rdb.display())
    }
}

/// Compares the append-only files that were found in `source` with the RDB files there, which may
/// have any `dbfilename`. Returns a warning for each older or unrelated one.
///
/// # Errors
/// A newer RDB file has other keys than `replayed`.
pub(crate) fn check_directory(
    source: &Path,
    files: &AppendOnly,
    replayed: &File,
) -> Result<Vec<String>, String> {
    let paths = source.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    let is_rdb = |path: &PathBuf| path.extension().is_some_and(|it| it == "rdb") && path.is_file();
    // Without a file of the usual name, any file may be the server's own, also with all new keys.
    let has_usual = source.join(USUAL_NAME).is_file();
    let mut warnings = Vec::new();
    for rdb in paths.filter(|path| is_rdb(path) && !is_base(path) && !is_temporary(path)) {
        let both = Candidates::new(&rdb, files);
        if !both.is_rdb_newer() {
            warnings.push(format!("the directory has {both}: the older RDB file is left out"));
        } else if has_usual && !rdb.ends_with(USUAL_NAME) && is_unrelated(&rdb, replayed) {
            warnings
                .push(format!("{} shares no key with the append-only files, and is left out", rdb.display()));
        } else if !both.have_same_keys(replayed) {
            return Err(format!(
                "{both} have different keys. Name the one to import: {} or {}",
                rdb.display(),
                files.entry().display()
            ));
        }
    }
    Ok(warnings)
}

fn is_base(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().ends_with(b".base.rdb")
}

/// Whether Redis writes the file during a save or a full copy: `temp-PID.rdb`, `temp-TIME.PID.rdb`.
fn is_temporary(path: &Path) -> bool {
    let numbers = path.file_stem().and_then(|stem| stem.to_str()?.strip_prefix("temp-"));
    numbers.is_some_and(|numbers| numbers.split('.').all(|number| number.parse::<u64>().is_ok()))
}

/// Whether an RDB file is known to have no key of `replayed`, which has some.
fn is_unrelated(rdb: &Path, replayed: &File) -> bool {
    let mut own = HashSet::new();
    let has_own = all_names(replayed, |name| {
        own.insert(name);
        true
    });
    has_own && !own.is_empty() && File::open(rdb).is_ok_and(|file| all_names(&file, |it| !own.contains(&it)))
}

/// Whether an RDB file can be read to its end, and the hash of each of its keys `fits`.
fn all_names(mut file: &File, mut fits: impl FnMut(u64) -> bool) -> bool {
    let Some(mut reader) = file.rewind().ok().and_then(|()| Reader::new(BufReader::new(file)).ok()) else {
        return false;
    };
    loop {
        match reader.next() {
            Ok(Some(Part::Key { database, key, .. })) => {
                if !fits(hash((database, key))) {
                    return false;
                }
            }
            Ok(Some(_)) => {}
            end => return end.is_ok(),
        }
    }
}

fn changed(path: &Path) -> Option<Timestamp> {
    path.metadata().ok()?.modified().ok()?.try_into().ok()
}

/// Returns the date that Redis has recorded in an RDB file, if the file is a later copy.
fn date_of_original(path: &Path) -> Option<Timestamp> {
    /// The name of the field, and the mark of an integer of four bytes.
    const FIELD: &[u8] = b"\x05ctime\xc2";
    let mut head = Vec::new();
    File::open(path).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
    let at = head.windows(FIELD.len()).position(|bytes| bytes == FIELD)?;
    let seconds = u32::from_le_bytes(*head[at + FIELD.len()..].first_chunk()?);
    let begun = Timestamp::from_second(seconds.into()).ok()?;
    (changed(path)?.duration_since(begun) > LONGEST_SAVE).then_some(begun)
}

/// Sums up the keys and functions of an RDB file, in whichever order and encoding it has them. It
/// leaves out what has expired, and what no replay holds.
fn digest(mut file: &File, now_ms: u64) -> Option<u64> {
    let mut sum = 0_u64;
    let length = file.rewind().and_then(|()| file.metadata()).ok()?.len();
    let mut reader = Reader::new(BufReader::new(file)).ok()?;
    let mut progress = Progress::new();
    while let Some(part) = reader.next().ok()? {
        let own = match part {
            Part::Key { database, key, value: Ok(value), deadline }
                if database < DATABASES as u64 && deadline.is_none_or(|at| at > now_ms) =>
            {
                // Redis 6 logs a deadline that differs by some milliseconds.
                contents(&value, now_ms).map(|contents| hash((database, key, deadline.is_some(), contents)))
            }
            Part::Library(code) => Some(hash(code)),
            Part::Key { .. } | Part::AofBase | Part::Slot => None,
        };
        sum = sum.wrapping_add(own.unwrap_or(0));
        progress.bytes(reader.position(), Some(length));
    }
    Some(sum)
}

/// Sums up what a replay restores exactly. `None` for a hash whose fields have all expired.
fn contents(value: &Value, now_ms: u64) -> Option<u64> {
    let collection = match value {
        Value::Collection(collection) if collection.kind() != Kind::Pieces => collection,
        // The bytes of a HyperLogLog include a count that reads update.
        _ => return value.string().map(|text| if text.starts_with(b"HYLL") { 0 } else { hash(text) }),
    };
    match collection.kind() {
        Kind::List => Some(collection.iter().fold(0, |before, (_, element)| hash((before, element)))),
        // Its consumers have the times of the replay.
        Kind::Stream => Some(hash((Stream(collection).len(), Stream(collection).facts().last.0))),
        Kind::Hash => {
            let live = collection.iter().filter_map(|(field, value)| {
                let (deadline, text) = split_deadline(value);
                (deadline == 0 || deadline > now_ms).then(|| hash((field, text)))
            });
            live.reduce(u64::wrapping_add)
        }
        Kind::Set | Kind::SortedSet | Kind::Pieces => collection.iter().map(hash).reduce(u64::wrapping_add),
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
