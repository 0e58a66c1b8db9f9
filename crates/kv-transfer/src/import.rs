//! `kvctl import` of files: RDB files and append-only files. [`scan`](crate::scan) reads a running
//! server.
//!
//! A file may have only a part of the data. It is refused, unless the operator has asked for that
//! part: with `--partial`, or by naming the file of a master of a Redis Cluster.

use std::fs::{File, Metadata};
use std::io::{BufReader, Seek as _};
use std::path::{Path, PathBuf};

use kv_client::RuntimeClerk;
use kv_store::keyspace::Totals;
use kv_values::rdb::{Part, RdbError, Reader};

use crate::append_only::{self, Rules};
use crate::load::{Expiry, LoadError, Loaded, Loader, Policy, Preflight, Size};
use crate::progress::Progress;
use crate::servers::ONE_SHARD;
use crate::{backup, files};

/// Bytes that are read from a file at a time.
const READ_BYTES: usize = 1 << 20;

/// The advice for a part of an append-only file.
const ALL_FILES: &str = "Give `kvctl import` the directory with the manifest";

const TORN_BACKUP: &str = "it begins as a backup of kvctl, and is truncated or damaged";

const STILL_WRITTEN: &str = "a server has written to the append-only files during the import, so the cluster \
    may lack writes. Stop that server, or use --follow. --accept-changes accepts such a copy";

/// Writes the keys of an RDB file or of append-only files into a cluster, and their functions.
///
/// # Errors
/// Why it stopped. Nothing is written if a file is damaged, or has keys that are not to be left
/// out.
pub fn import_files(clerk: &RuntimeClerk, path: &Path, policy: Policy) -> Result<Loaded, String> {
    let name = files::name(path)?;
    let named = |problem: &dyn std::fmt::Display| format!("{name}: {problem}");
    let import = |file: &File| import_rdb(clerk, file, policy.clone()).map_err(|it| named(&it));
    let mut is_torn_backup = false;
    let found = append_only::find(path)?;
    let files = match &found {
        Some(files) => append_only::open(files)?,
        None => {
            let file = files::open(path).map_err(|error| named(&error))?;
            if let Some(loaded) = import(&file)? {
                return Ok(loaded);
            }
            is_torn_backup = backup::resembles(&file, path).map_err(|error| named(&error))?;
            vec![(path.to_owned(), file)]
        }
    };
    if is_torn_backup && !policy.flags.partial {
        return Err(named(&format!(
            "nothing is written, because {TORN_BACKUP}. --partial takes the keys that it has, also if it is \
             another file of commands"
        )));
    }
    let paths = Vec::from_iter(files.iter().map(|(path, _)| path.clone()));
    let lengths_before = lengths(&paths);
    let keys = files::temporary().map_err(|error| named(&error))?;
    let mut notes =
        append_only::replay(files, Rules { skips_others: policy.skips_others, ..Rules::default() }, &keys)?;
    if let Some(files) = &found {
        notes.extend(crate::candidates::check_directory(path, files, &keys)?);
    }
    let mut loaded = import(&keys)?.expect("a replay writes no commands");
    loaded.notes.extend(notes);
    loaded.notes.extend(is_torn_backup.then(|| named(&TORN_BACKUP)));
    if lengths(&paths) != lengths_before && !policy.accepts_changes {
        loaded.shortfalls.push(STILL_WRITTEN.to_owned());
    }
    Ok(loaded)
}

/// Returns the lengths of files. A write of Redis lengthens the last one, and a rewrite removes it.
fn lengths(paths: &[PathBuf]) -> Vec<Option<u64>> {
    let length = |path: &PathBuf| path.metadata().ok().filter(Metadata::is_file).map(|file| file.len());
    paths.iter().map(length).collect()
}

/// As [`import_files`], for an RDB file. Writes nothing and returns `None` if it has commands.
pub fn import_rdb(clerk: &RuntimeClerk, file: &File, policy: Policy) -> Result<Option<Loaded>, LoadError> {
    let file = file.try_clone().map_err(|error| error.to_string())?;
    clerk.run(move |clerk| {
        let mut preflight = Preflight::begin(clerk)?;
        let Some(_) = read_until_commands(&file, |part| check_part(&mut preflight, part))? else {
            return Ok(None);
        };
        let mut loader = preflight.admit(clerk, policy)?;
        read(&file, |part| load_part(&mut loader, part))?;
        loader.finish().map(Some)
    })
}

pub(crate) fn check_part(preflight: &mut Preflight, part: Part) -> Result<(), String> {
    match part {
        Part::Key { database, key, value, deadline } => {
            let size = value.map(|value| Size::of(&value));
            preflight.key(database, &key, size, deadline.map_or(Expiry::Never, Expiry::At));
        }
        Part::Library(code) => preflight.library(code.into()),
        Part::Slot => preflight.lack(ONE_SHARD.to_owned()),
        Part::AofBase => {
            return Err(format!(
                "it is the base of an append-only file, and lacks all changes since the last rewrite. {ALL_FILES}"
            ));
        }
    }
    Ok(())
}

pub(crate) fn load_part(loader: &mut Loader<'_>, part: Part) -> Result<(), LoadError> {
    let Part::Key { database, key, value, deadline } = part else { return Ok(()) };
    loader.key(database, key.into(), value, deadline.map_or(Expiry::Never, Expiry::At))
}

/// Gives `take` all parts of a file. Returns the database in which the stream of a master goes on.
pub(crate) fn read<E: From<String>>(file: &File, take: impl FnMut(Part) -> Result<(), E>) -> Result<u64, E> {
    read_until_commands(file, take)?.ok_or_else(|| RdbError::Commands.to_string().into())
}

/// As [`read`]. Returns `None` for an append-only file.
fn read_until_commands<E: From<String>>(
    mut file: &File,
    mut take: impl FnMut(Part) -> Result<(), E>,
) -> Result<Option<u64>, E> {
    let length = file.rewind().and_then(|()| file.metadata()).map_err(|error| error.to_string())?.len();
    let explain = |error: RdbError| match error {
        RdbError::Commands if matches!(Totals::of_file(file), Ok(Some(_))) => {
            Err("it is a backup of kvctl, which `kvctl restore` reads".to_owned())
        }
        RdbError::Commands => Ok(None),
        RdbError::Unknown { .. } => {
            Err(format!("{error}. Import from the running server (redis://HOST:PORT)"))
        }
        _ => Err(error.to_string()),
    };
    let mut reader = match Reader::new(BufReader::with_capacity(READ_BYTES, file)) {
        Ok(reader) => reader,
        Err(error) => return Ok(explain(error)?),
    };
    let mut progress = Progress::new();
    loop {
        match reader.next() {
            Ok(Some(part)) => take(part)?,
            Ok(None) => return Ok(Some(reader.stream_database)),
            Err(error) => return Ok(explain(error)?),
        }
        progress.bytes(reader.position(), Some(length));
        fiber_runtime::yield_now();
    }
}
