//! `Horizon`: the oldest moment that the retention of this node keeps. A removal cannot be undone,
//! so two changes take effect only when the objects from before them have had their full time:
//!
//! | the change | may be | so for one retention period |
//! |---|---|---|
//! | The date has jumped ahead. | a wrong date | the monotonic clock measures the age |
//! | The data directory has moved. | a copy of the node | the former retention applies |
//!
//! The file `retention` in the data directory has the four numbers of a [`Record`] in one line.

use std::path::Path;
use std::time::{Duration, Instant};

use kv_archive::history::shown;
use kv_node::storage::volume::Volume;
use raft_core::members::notes;

const FILE: &str = "retention";

/// A date that differs from the expected one by more than this has jumped.
const JUMP_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(super) struct Horizon {
    record: Record,
    /// The last date that is trusted, and when it was read.
    trusted: Option<(u64, Instant)>,
    /// Since when the date disagrees with `trusted`.
    jumped_at: Option<Instant>,
    /// The date without its jump ahead; 0 until a date is observed.
    now_ms: u64,
}

/// Where a data directory was last used, and with which retention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Record {
    /// A checksum of the host name and the path.
    location: u64,
    retention_ms: u64,
    /// The retention at the former location, and the date until which it applies if it is longer.
    former_ms: u64,
    until_ms: u64,
}

impl Horizon {
    /// Reads and renews the record in the data directory `dir`. Blocks the thread.
    pub(super) fn open(volume: &Volume, dir: &Path, retention: Duration, date_ms: u64) -> Horizon {
        let text = notes::read(volume, &dir.join(FILE))
            .inspect_err(|error| tracing::warn!(target: "kvserver::admin::archiver::horizon", %error, "the former retention of the archive is unknown"));
        let stored = text.ok().flatten().as_deref().and_then(Record::parse);
        let record =
            stored.unwrap_or_default().renewed(location_of(dir), retention.as_millis() as u64, date_ms);
        if stored != Some(record)
            && let Err(error) = notes::write(volume, dir, FILE, &record.text())
        {
            tracing::warn!(
                target: "kvserver::admin::archiver::horizon",
                %error,
                "the retention of the archive is not recorded"
            );
        }
        if record.retention_at(date_ms) > record.retention_ms {
            tracing::warn!(
                target: "kvserver::admin::archiver::horizon",
                "the data directory was moved or copied, so its former `archive_retention` applies until {}. \
                 `kvctl archive prune` applies the shorter one now",
                shown(record.until_ms)
            );
        }
        Horizon { record, ..Horizon::default() }
    }

    /// Notes the date of this node. The first date is compared with `end_ms`, the end of the
    /// archive, because the node may have started with a wrong date.
    pub(super) fn observe(&mut self, date_ms: u64, end_ms: u64, now: Instant) {
        let (trusted_ms, read_at) = *self.trusted.get_or_insert((end_ms, now));
        let expected_ms = trusted_ms.saturating_add((now - read_at).as_millis() as u64);
        let jumped_at = self.jumped_at.unwrap_or(now);
        if date_ms.abs_diff(expected_ms) > JUMP_MS && now - jumped_at < self.retention() {
            self.jumped_at = Some(jumped_at);
            self.now_ms = date_ms.min(expected_ms);
        } else {
            self.trusted = Some((date_ms, now));
            self.jumped_at = None;
            self.now_ms = date_ms;
        }
    }

    /// The retention that applies now.
    pub(super) fn retention(&self) -> Duration {
        Duration::from_millis(self.record.retention_at(self.now_ms))
    }

    /// The oldest moment to keep, by the earlier of this node's clock and that of the leader.
    pub(super) fn oldest_ms(&self, leader_ms: u64) -> u64 {
        self.now_ms.min(leader_ms).saturating_sub(self.record.retention_at(self.now_ms))
    }
}

impl Record {
    fn parse(text: &str) -> Option<Record> {
        let numbers: Vec<u64> =
            text.split_whitespace().map(|word| word.parse().ok()).collect::<Option<_>>()?;
        let [location, retention_ms, former_ms, until_ms] = numbers[..] else { return None };
        Some(Record { location, retention_ms, former_ms, until_ms })
    }

    fn text(self) -> String {
        format!("{:010} {} {} {}\n", self.location, self.retention_ms, self.former_ms, self.until_ms)
    }

    /// The record after a start at `location`.
    fn renewed(self, location: u64, retention_ms: u64, date_ms: u64) -> Record {
        if location == self.location {
            return Record { retention_ms, ..self };
        }
        let former_ms = self.retention_at(date_ms);
        Record { location, retention_ms, former_ms, until_ms: date_ms.saturating_add(former_ms) }
    }

    fn retention_at(self, date_ms: u64) -> u64 {
        if date_ms < self.until_ms { self.retention_ms.max(self.former_ms) } else { self.retention_ms }
    }
}

fn location_of(dir: &Path) -> u64 {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let path = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    crc32c::crc32c(format!("{host}{}", path.display()).as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shorter_retention_applies_at_once_unless_the_directory_has_moved() {
        let original = Record::default().renewed(1, 700, 1000);
        assert_eq!(original.renewed(1, 10, 1001).retention_at(1001), 10);
        let copy = original.renewed(2, 700, 2000).renewed(2, 10, 2100);
        assert_eq!([2699, 2700].map(|date_ms| copy.retention_at(date_ms)), [700, 10]);
        assert_eq!(Record::parse(&copy.text()), Some(copy));
    }
}
