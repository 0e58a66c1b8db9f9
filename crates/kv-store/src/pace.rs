//! Lets work take time in the simulator, where computing takes none. The product has no such code.

#[cfg(any(test, feature = "sim"))]
use std::io;
use std::ops::Range;

/// Work that is about to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// The entries with these indices are applied.
    Apply(Range<u64>),
    /// These bytes of a snapshot are loaded.
    Load(Range<u64>),
    /// These bytes of a snapshot are saved.
    Save(Range<u64>),
    /// The leader executes a batch.
    Execute,
}

#[cfg(any(test, feature = "sim"))]
thread_local! {
    /// Sleeps as long as some work takes in the simulation on this thread.
    pub static PACE: std::cell::Cell<Option<fn(Work)>> = const { std::cell::Cell::new(None) };
}

#[inline(always)]
pub fn take_time(work: Work) {
    #[cfg(any(test, feature = "sim"))]
    if let Some(pace) = PACE.get() {
        return pace(work);
    }
    let _ = work;
}

/// A snapshot that is read or written in small pieces, each of which takes its time.
#[cfg(any(test, feature = "sim"))]
pub(crate) struct Paced<T> {
    stream: T,
    offset: u64,
}

#[cfg(any(test, feature = "sim"))]
impl<T> Paced<T> {
    pub(crate) fn new(stream: T) -> Paced<T> {
        Paced { stream, offset: 0 }
    }

    fn piece(length: usize) -> usize {
        if PACE.get().is_some() { length.min(512) } else { length }
    }

    fn pass(&mut self, work: fn(Range<u64>) -> Work, bytes: usize) {
        let first = self.offset;
        self.offset += bytes as u64;
        take_time(work(first..self.offset));
    }
}

#[cfg(any(test, feature = "sim"))]
impl<T: io::Read> io::Read for Paced<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = Self::piece(buffer.len());
        self.stream.read(&mut buffer[..length]).inspect(|read| self.pass(Work::Load, *read))
    }
}

#[cfg(any(test, feature = "sim"))]
impl<T: io::Write> io::Write for Paced<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = Self::piece(bytes.len());
        self.stream.write(&bytes[..length]).inspect(|written| self.pass(Work::Save, *written))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}
