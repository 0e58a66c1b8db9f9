//! `History`: what a server says about its stream, and whether that stream continues a link.
//!
//! ```text
//!   former ID ──────────────┬── PING ── write ──►   the old master, until it is demoted
//!                      fork └── write ── write ──►   the new ID
//! ```
//!
//! A link that is before the fork, or has only `PING`s and messages after it, goes on in the new
//! history. A link with a write after the fork has data that the server has never had.

use std::fmt;

use kv_protocol::source::{Fork, Link};

use crate::servers::Info;

pub(super) const SHORT_BACKLOG: &str = "its backlog does not reach back so far. Raise repl-backlog-size";

#[derive(Clone, Debug, Default)]
pub struct History {
    pub id: String,
    /// The bytes of the stream so far.
    pub offset: u64,
    /// Where the history has left the one before it.
    pub fork: Option<Fork>,
    /// The backlog has the bytes after this offset.
    pub backlog_start: u64,
    pub is_master: bool,
    pub has_keys: bool,
}

/// Why a history does not continue a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Divergence {
    Empty,
    Unrelated,
    /// The link has come to `offset`, with a write after `common`.
    Ahead {
        common: u64,
        offset: u64,
    },
}

impl History {
    /// `None` if the user may not ask, or the server has no settled position.
    pub(super) fn of(info: &Info) -> Option<History> {
        if info.field("loading") == Some("1") || info.field("master_link_status") == Some("down") {
            return None;
        }
        // Moon's ID and offset describe its log, and not the stream that a replica gets.
        if info.is_moon() {
            return None;
        }
        let id = info.field("master_replid")?.to_owned();
        // Redis names first bytes, which it counts from 1. Without a fork, the offset is -1.
        let before = |name| info.number(name).map(|first| first.saturating_sub(1));
        let fork = info.field("master_replid2").zip(before("second_repl_offset"));
        Some(History {
            fork: fork.map(|(former, offset)| Fork { former: former.to_owned(), offset, id: id.clone() }),
            id,
            offset: info.number("master_repl_offset")?,
            backlog_start: before("repl_backlog_first_byte_offset").unwrap_or(0),
            is_master: info.field("role") == Some("master"),
            has_keys: !info.databases().is_empty(),
        })
    }

    /// The offset from which this history continues the slowest of `links`. They must have been
    /// read before the history.
    ///
    /// # Errors
    /// One of them is not a point of this history.
    pub fn continuation(&self, links: &[Link]) -> Result<u64, Divergence> {
        links.iter().try_fold(u64::MAX, |slowest, link| Ok(slowest.min(self.offset_of(link)?)))
    }

    fn offset_of(&self, link: &Link) -> Result<u64, Divergence> {
        let ahead = |common| Divergence::Ahead { common, offset: link.offset };
        match &self.fork {
            // A replica may still receive what the link has.
            _ if link.id == self.id && self.is_master && link.offset > self.offset => Err(ahead(self.offset)),
            _ if link.id == self.id => Ok(link.offset),
            Some(fork) if link.id == fork.former => link.offset_after(fork).ok_or(ahead(fork.offset)),
            _ if self.has_keys => Err(Divergence::Unrelated),
            _ => Err(Divergence::Empty),
        }
    }

    pub(super) fn has_backlog_after(&self, offset: u64) -> bool {
        offset >= self.backlog_start
    }

    /// Whether all `links` have this history up to `offset`.
    pub fn is_applied(&self, links: &[Link], offset: u64) -> bool {
        links.iter().all(|link| link.id == self.id && link.offset >= offset)
    }
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Divergence::Empty => f.write_str("it has come back empty, or is another server"),
            Divergence::Unrelated => f.write_str("it was restarted, or is another server"),
            Divergence::Ahead { common, offset } => write!(
                f,
                "it has gone on from older data, after a restart or a failover. It shares the stream up to offset \
                 {common}, and the cluster has applied writes that it lacks, up to offset {offset}"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use redis::Value;

    use super::*;

    fn history(fields: &str) -> Option<History> {
        History::of(&Info::of(Value::BulkString(fields.replace(' ', "\r\n").into())).unwrap())
    }

    fn link(id: &str, offset: u64, idle_bytes: u64) -> Link {
        Link { id: id.to_owned(), offset, idle_bytes, ..Link::default() }
    }

    const PROMOTED: &str = "role:master master_replid:new master_replid2:old master_repl_offset:500 \
        second_repl_offset:101 repl_backlog_first_byte_offset:51 db0:keys=1";

    #[test]
    fn the_former_id_is_continued_only_without_a_write_after_the_fork() {
        let history = history(PROMOTED).unwrap();
        let ahead = |common, offset| Err(Divergence::Ahead { common, offset });
        for (link, expected) in [
            (link("old", 99, 0), Ok(99)),
            (link("old", 100, 0), Ok(100)),
            (link("old", 101, 0), ahead(100, 101)),
            (link("old", 900, 800), Ok(100)),
            (link("old", 900, 799), ahead(100, 900)),
            (link("new", 500, 0), Ok(500)),
            (link("new", 501, 501), ahead(500, 501)),
            (link("other", 1, 1), Err(Divergence::Unrelated)),
        ] {
            assert_eq!(history.continuation(std::slice::from_ref(&link)), expected, "{link:?}");
        }
        assert!(history.has_backlog_after(50) && !history.has_backlog_after(49));
    }

    #[test]
    fn each_shard_must_be_in_the_history_and_the_slowest_decides() {
        let history = history(PROMOTED).unwrap();
        assert_eq!(history.continuation(&[link("new", 300, 0), link("old", 80, 0)]), Ok(80));
        assert!(history.continuation(&[link("old", 80, 0), link("old", 300, 0)]).is_err());
        assert!(!history.is_applied(&[link("new", 500, 0), link("old", 500, 400)], 500));
    }

    #[test]
    fn a_server_without_a_fork_or_a_settled_position_continues_no_other_id() {
        let fresh =
            "role:master master_replid:new master_replid2:0000 master_repl_offset:0 second_repl_offset:-1";
        assert_eq!(history(fresh).unwrap().continuation(&[link("0000", 0, 0)]), Err(Divergence::Empty));
        assert!(history(&format!("loading:1 {fresh}")).is_none());
    }

    #[test]
    fn the_position_of_moon_is_no_history() {
        let fields = format!("moon_version:0.5.0 {PROMOTED}").replace(' ', "\r\n");
        assert!(History::of(&Info::of(Value::BulkString(fields.into())).unwrap()).is_none());
    }
}
