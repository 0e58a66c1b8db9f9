//! The counters of the log.

/// Counters since the log was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalStats {
    /// Calls of `fdatasync` on segments.
    pub syncs: u64,
    /// Batches written.
    pub batches: u64,
    /// Entries written.
    pub entries: u64,
    /// Bytes of batches written, padding included.
    pub bytes: u64,
    /// Bytes of batches that the log had when it was opened.
    pub opened_bytes: u64,
    /// Segments on disk.
    pub segments: u64,
    /// Size of the segments on disk, and of the files that are kept for the next segments.
    pub disk_bytes: u64,
}
