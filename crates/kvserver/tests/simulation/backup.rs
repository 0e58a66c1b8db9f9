//! `Backup`: a real file that the code of `kvctl restore` writes into a simulated cluster.

use std::io::Write as _;

use bytes::Bytes;
use kv_client::Clerk;
use kv_transfer::restore::restore_file;
use kvserver::daemon::sim::Model;
use tempfile::NamedTempFile;

use crate::archive::date_ms;
use crate::client::words;

pub(crate) struct Backup(NamedTempFile);

impl Backup {
    /// The backup of a store that has executed these commands, one in each line.
    pub(crate) fn of(lines: &str) -> Backup {
        let command = |line| words(line).into_iter().map(|word| Bytes::from(word.to_owned())).collect();
        let mut model = Model::default();
        model.execute(date_ms(), &Vec::from_iter(lines.lines().map(command)));
        let mut file = NamedTempFile::new().unwrap();
        file.write_all(&model.backup()).unwrap();
        Backup(file)
    }

    /// Restores it with `--match '*'`. Returns how many keys were written, and the names of those
    /// that were left out.
    pub(crate) fn restore(&self, clerk: &Clerk, force: bool) -> Result<(usize, Vec<Bytes>), String> {
        let (written, named) = restore_file(clerk, self.0.path(), "*", force)?;
        Ok((written as usize, named))
    }
}

/// Returns `old0 old1 ...`.
pub(crate) fn elements(count: usize) -> String {
    Vec::from_iter((0..count).map(|number| format!("old{number}"))).join(" ")
}
