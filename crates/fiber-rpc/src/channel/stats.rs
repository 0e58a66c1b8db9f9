//! Figures of a channel.

use std::sync::atomic::{AtomicU64, Ordering};

use super::Channel;

#[derive(Default)]
pub(super) struct Counters {
    pub(super) calls: AtomicU64,
    pub(super) connects: AtomicU64,
    pub(super) connect_failures: AtomicU64,
    pub(super) pings: AtomicU64,
    progress_reports: AtomicU64,
    reported_bytes: AtomicU64,
    pub(super) late_replies: AtomicU64,
    pub(super) state_changes: AtomicU64,
}

impl Counters {
    pub(super) fn add(counter: &AtomicU64) {
        // Relaxed: statistics order nothing.
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn note_progress(&self, bytes: u64) {
        // Relaxed: statistics order nothing.
        self.reported_bytes.fetch_add(bytes, Ordering::Relaxed);
        Counters::add(&self.progress_reports);
    }
}

impl Channel {
    /// Returns how often a server has reported that bytes of this channel arrive. It does so up to
    /// four times a second while messages arrive slowly, so the number distinguishes a slow link
    /// from a broken one. A message that arrives in one packet, or in one TLS record of up to
    /// 16 KiB, shows no progress.
    pub fn progress_reports(&self) -> u64 {
        // Relaxed: statistics order nothing.
        self.shared().counters.progress_reports.load(Ordering::Relaxed)
    }

    /// Returns the bytes that have arrived by those [reports](Self::progress_reports). While a long
    /// message travels, the number grows at the rate of the link.
    pub fn reported_bytes(&self) -> u64 {
        // Relaxed: statistics order nothing.
        self.shared().counters.reported_bytes.load(Ordering::Relaxed)
    }
}

/// Figures of a channel since it was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChannelStats {
    /// Callers that wait now.
    pub calls_in_flight: usize,
    /// Calls begun.
    pub calls: u64,
    /// Connections made.
    pub connects: u64,
    /// Attempts to connect that failed.
    pub connect_failures: u64,
    /// Pings sent.
    pub pings: u64,
    /// Replies that came after their caller had given up.
    pub late_replies: u64,
    /// Changes of [`ChannelState`](crate::ChannelState).
    pub state_changes: u64,
    /// Frames that wait to be sent.
    pub outbox_frames: usize,
    /// Bytes that wait to be sent.
    pub outbox_bytes: usize,
}
