//! `Spool`: the part of a stream that is received and not applied, in temporary files. A master
//! drops a replica that does not read, so the receiver never waits for the store.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use fiber_runtime::sync::{Mutex, Notify};

/// The size at which a spool file is full. A full file is removed once it has been read.
const FILE_BYTES: u64 = 16 << 20;

#[derive(Default)]
pub(super) struct Spool {
    parts: Mutex<VecDeque<Part>>,
    filled: Notify,
}

struct Part {
    file: File,
    written: u64,
    read: u64,
}

pub(super) fn temporary_file() -> Result<File, String> {
    tempfile::tempfile().map_err(failed)
}

fn failed(error: io::Error) -> String {
    format!("cannot use a file in {} (set TMPDIR): {error}", std::env::temp_dir().display())
}

impl Spool {
    pub(super) fn push(&self, bytes: &[u8]) -> Result<(), String> {
        let mut parts = self.parts.lock();
        if parts.back().is_none_or(|last| last.written >= FILE_BYTES) {
            parts.push_back(Part { file: temporary_file()?, written: 0, read: 0 });
        }
        let last = parts.back_mut().expect("there is one now");
        last.file.write_all_at(bytes, last.written).map_err(failed)?;
        last.written += bytes.len() as u64;
        self.filled.notify_one();
        Ok(())
    }

    /// Ends the wait of [`Spool::take`].
    pub(super) fn wake(&self) {
        self.filled.notify_one();
    }

    /// Moves at most `most` bytes to the end of `buffer`. If there are none, it only waits.
    pub(super) fn take(&self, buffer: &mut Vec<u8>, most: usize) -> Result<(), String> {
        let mut parts = self.parts.lock();
        if let Some(first) = parts.front_mut().filter(|first| first.read < first.written) {
            let before = buffer.len();
            let count = most.min((first.written - first.read) as usize);
            buffer.resize(before + count, 0);
            first.file.read_exact_at(&mut buffer[before..], first.read).map_err(failed)?;
            first.read += count as u64;
            if first.read == first.written && first.written >= FILE_BYTES {
                parts.pop_front();
            }
            return Ok(());
        }
        drop(parts);
        self.filled.wait();
        Ok(())
    }
}
