//! `Watch`: finds out from the counters of `INFO` whether a server changes while it is read.
//!
//! | the server | what shows a write | what hides it |
//! |---|---|---|
//! | a master | `rdb_changes_since_last_save`, which does not count expiry | a save resets it |
//! | a master that has saved, or answered `PFCOUNT` | the calls of write commands | a call may have changed nothing |
//! | a replica | the calls of write commands, and its offset | expiry arrives as a deletion |
//! | Moon | nothing | the counters are those of one node |
//!
//! Where a change is only possible, the [digests](super::digests) of the keys decide.

use std::time::{Duration, Instant};

use kv_protocol::command::program::DATABASES;
use kv_protocol::table;

use crate::load::counted;
use crate::redis::{Connection, ServerAddress};
use crate::servers::Info;

/// The time between two looks while keys are read.
const PERIOD: Duration = Duration::from_millis(100);

/// The commands with which a master sends its replicas the expiry of keys and fields.
const DELETIONS: [&str; 3] = ["del", "unlink", "hdel"];

/// The bytes that a `PING` adds to the offset of a replica.
const PING_BYTES: u64 = 14;

/// What the counters show, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    None,
    Possible,
    Certain,
    /// The server was restarted, or has another role.
    Restart,
}

pub(super) struct Watch {
    address: ServerAddress,
    pub(super) accepts_changes: bool,
    /// The result and the time of the last look.
    info: Info,
    looked: Instant,
    /// The worst change between two looks.
    change: Change,
    evicted_keys: u64,
    /// Whether the counters are known to leave the decision to digests.
    is_vague: bool,
}

impl Watch {
    pub(super) fn begin(
        redis: &mut Connection,
        address: &ServerAddress,
        accepts_changes: bool,
    ) -> Result<Watch, String> {
        let info = Info::ask_all(redis)?;
        // The counters are those of all databases.
        let is_vague = address.database.is_some() || info.is_replica() || !has_counters(&info);
        Ok(Watch {
            address: address.clone(),
            accepts_changes,
            info,
            looked: Instant::now(),
            change: Change::None,
            evicted_keys: 0,
            is_vague,
        })
    }

    pub(super) fn address(&self) -> &ServerAddress {
        &self.address
    }

    pub(super) fn info(&self) -> &Info {
        &self.info
    }

    pub(super) fn change(&self) -> Change {
        self.change
    }

    pub(super) fn needs_digests(&self) -> bool {
        self.is_vague && !self.accepts_changes
    }

    /// Returns the databases that are to be read, and about how many keys they have together.
    pub(super) fn databases(&self) -> (Vec<u64>, u64) {
        let mut listed = self.info.databases();
        listed.retain(|(number, _)| self.address.database.is_none_or(|only| only == *number));
        let numbers = match self.address.database {
            // A node lists the databases of its own shard, and scans those of all shards.
            Some(only) if self.info.is_moon() => vec![only],
            None if self.info.is_moon() && !self.info.is_shard() => (0..DATABASES.into()).collect(),
            _ => listed.iter().map(|(number, _)| *number).collect(),
        };
        (numbers, listed.iter().map(|(_, keys)| keys).sum())
    }

    /// Takes a look if it is time for one. No reply may be in flight.
    pub(super) fn look_if_due(&mut self, redis: &mut Connection) -> Result<(), String> {
        if self.looked.elapsed() < PERIOD { Ok(()) } else { self.look(redis) }
    }

    /// Takes a look over a new connection.
    pub(super) fn look_anew(&mut self) -> Result<(), String> {
        self.look(&mut Connection::open(&self.address)?)
    }

    fn look(&mut self, redis: &mut Connection) -> Result<(), String> {
        let info = Info::ask_all(redis)?;
        let evicted = |info: &Info| info.number("evicted_keys").unwrap_or(0);
        self.evicted_keys += evicted(&info).saturating_sub(evicted(&self.info));
        self.change = self.change.max(match compare(&self.info, &info) {
            Change::Certain if self.address.database.is_some() => Change::Possible,
            change => change,
        });
        self.info = info;
        self.looked = Instant::now();
        Ok(())
    }

    /// Takes the decision of the digests.
    pub(super) fn settle(&mut self, is_same: bool) {
        if self.change == Change::Possible {
            self.change = if is_same { Change::None } else { Change::Certain };
        }
    }

    /// # Errors
    /// The server has changed in a way that the import will not accept at its end.
    pub(super) fn check(&self) -> Result<(), String> {
        let is_open = self.change == Change::Possible && self.is_vague && self.evicted_keys == 0;
        self.report().filter(|_| !self.accepts_changes && !is_open).map_or(Ok(()), Err)
    }

    /// # Errors
    /// The server has evicted keys, and may evict more if it is read any further.
    pub(super) fn check_evictions(&self) -> Result<(), String> {
        if self.evicted_keys == 0 { Ok(()) } else { self.check() }
    }

    /// Describes how the server has changed, with the remedy unless that is accepted.
    pub(super) fn report(&self) -> Option<String> {
        let stop = "Stop its writers, or use --follow";
        let (event, remedy) = match self.change {
            _ if self.evicted_keys > 0 => (
                format!("has evicted {}", counted(self.evicted_keys, "at its maxmemory")),
                "Raise that limit and stop its writers, or use --follow",
            ),
            Change::None => return None,
            Change::Possible => ("may have taken writes".to_owned(), stop),
            Change::Certain => ("has taken writes".to_owned(), stop),
            Change::Restart => ("was restarted, or has changed its role".to_owned(), "Try again"),
        };
        let report = format!("{} {event} during the import, so a copy is no snapshot", self.address);
        Some(match self.accepts_changes {
            true => report,
            false => format!("{report}. {remedy}. --accept-changes accepts such a copy, as for a cache"),
        })
    }
}

fn has_counters(info: &Info) -> bool {
    info.number("rdb_changes_since_last_save").is_some() && !info.is_moon()
}

/// Returns what has happened to the keys of a server between two looks.
fn compare(before: &Info, after: &Info) -> Change {
    let differs = |name: &str| before.field(name) != after.field(name);
    let calls = |is_counted: &dyn Fn(&str) -> bool| {
        [before, after]
            .map(|info| info.calls().filter(|(name, _)| is_counted(name)).map(|it| it.1).sum::<u64>())
    };
    let is_called = |is_counted: &dyn Fn(&str) -> bool| {
        let [before, after] = calls(is_counted);
        before != after
    };
    if differs("run_id") || differs("role") {
        return Change::Restart;
    } else if !has_counters(after) {
        return Change::Possible;
    }
    // Redis 6 does not count its saves, and the time of the last one is in seconds.
    let has_saved = ["rdb_saves", "rdb_last_save_time", "rdb_bgsave_in_progress"].into_iter().any(differs)
        || is_called(&|name| ["save", "bgsave", "flushall"].contains(&name));
    let has_changes = differs("rdb_changes_since_last_save");
    // `PFCOUNT` counts as a change when it stores its result in the key.
    let is_counter_vague = has_saved || (has_changes && is_called(&|name| name == "pfcount"));
    let may_have_written = match is_counter_vague {
        true => is_called(&may_write) || after.calls().next().is_none(),
        false => has_changes,
    };
    if !after.is_replica() {
        return match (may_have_written, is_counter_vague) {
            (false, _) => Change::None,
            (true, true) => Change::Possible,
            (true, false) => Change::Certain,
        };
    }
    // A full copy from the master replaces the keys without a command.
    let [pings_before, pings] = calls(&|name| name == "ping");
    let offset = |info: &Info| info.number("master_repl_offset").unwrap_or(0);
    let has_only_pings = offset(after).abs_diff(offset(before)) <= PING_BYTES * pings.abs_diff(pings_before);
    if may_have_written && is_called(&|name| may_write(name) && !DELETIONS.contains(&name)) {
        Change::Certain
    } else if may_have_written || !has_only_pings || differs("master_replid") {
        Change::Possible
    } else {
        Change::None
    }
}

/// Whether a command of `INFO commandstats` may change keys. The commands that a script calls are
/// counted under their own names.
fn may_write(name: &str) -> bool {
    let known = table::signatures().iter().find(|signature| signature.name == name);
    known.is_none_or(|signature| signature.is_in("write"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: &str = "run_id:a role:master rdb_changes_since_last_save:7 rdb_saves:1 master_repl_offset:100 \
        cmdstat_set:calls=7, cmdstat_del:calls=1, cmdstat_get:calls=2, cmdstat_ping:calls=1,";

    /// Compares a server before and after `news` have replaced its fields of the same names.
    fn change(role: &str, news: &str) -> Change {
        let before = IDLE.replace("master ", &format!("{role} "));
        let is_kept = |field: &&str| !news.contains(&format!("{}:", field.split(':').next().unwrap()));
        let after = Vec::from_iter(before.split(' ').filter(is_kept).chain([news])).join(" ");
        compare(&Info::with(&before), &Info::with(&after))
    }

    #[test]
    fn a_save_of_a_master_neither_hides_a_write_nor_counts_as_one() {
        for (news, expected) in [
            ("expired_keys:9 cmdstat_get:calls=9,", Change::None),
            ("cmdstat_blpop:calls=1,", Change::None),
            ("rdb_changes_since_last_save:8", Change::Certain),
            ("rdb_saves:2 rdb_changes_since_last_save:0 cmdstat_eval:calls=1,", Change::None),
            ("rdb_saves:2 cmdstat_set:calls=15,", Change::Possible),
            ("cmdstat_save:calls=1, cmdstat_json.set:calls=7,", Change::Possible),
            ("rdb_saves:2 cmdstat_function|load:calls=1,", Change::Possible),
            ("run_id:b", Change::Restart),
            ("role:slave", Change::Restart),
            ("moon_version:0.5.0", Change::Possible),
        ] {
            assert_eq!(change("master", news), expected, "{news}");
        }
    }

    #[test]
    fn a_deletion_at_a_replica_may_be_an_expiry() {
        for (news, expected) in [
            ("master_repl_offset:114 cmdstat_ping:calls=2,", Change::None),
            ("master_repl_offset:900", Change::Possible),
            ("rdb_changes_since_last_save:8 cmdstat_del:calls=2,", Change::Possible),
            ("rdb_changes_since_last_save:8 cmdstat_set:calls=8,", Change::Certain),
        ] {
            assert_eq!(change("slave", news), expected, "{news}");
        }
    }
}
