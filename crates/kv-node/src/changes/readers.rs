//! `Readers`: keeps the mark that says until when the cluster has readers. Each call of a reader
//! moves it beyond the retention, with a write now and then.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv_process::runtime::in_background;
use kv_protocol::command::reserved::{
    self, READERS_SETTING, READERS_SINCE_SETTING, RESERVED_DATABASE, SETTING,
};
use kv_protocol::command::{Call, Error, Program, Reply};
use kv_store::redis::parse_integer;

use crate::group::{Forwarding, Group, RequestOptions};
use crate::shards::{Port, Shards};

/// The writes of the mark within one retention, while there are readers.
const RENEWALS: u64 = 24;

pub(super) struct Readers {
    pub(super) group: Arc<Group>,
    pub(super) shards: Arc<Shards>,
    pub(super) retention: Duration,
    /// Relaxed: it publishes nothing.
    pub(super) is_renewing: AtomicBool,
}

impl Readers {
    /// Notes the call of a reader. Only the first one waits for the write, so readers go on while
    /// shard 0 is down or the disk is full.
    ///
    /// # Errors
    /// The cluster has no readers, and takes no write.
    pub(super) fn note(self: &Arc<Readers>, deadline: Instant) -> Result<(), Error> {
        let now = self.group.clock_ms();
        let retention = self.retention.as_millis() as u64;
        let until = (READERS_SETTING, now + retention + retention / RENEWALS);
        let known = self.group.readers_mark(READERS_SETTING);
        if known <= now {
            // This node may be behind.
            let stored = self.read(deadline)?;
            let logged = self.group.store.summary().time;
            let marks = [until, (READERS_SINCE_SETTING, logged)];
            return if stored > now {
                Ok(())
            } else {
                self.write(&marks[..1 + usize::from(stored <= logged)], deadline)
            };
        }
        if known < now + retention && !self.is_renewing.swap(true, Ordering::Relaxed) {
            let readers = Arc::clone(self);
            let renew = move || {
                // The next call tries again.
                if readers.write(&[until], deadline).is_err() {
                    readers.group.stop.sleep(readers.group.leader_timeout());
                }
                readers.is_renewing.store(false, Ordering::Relaxed);
            };
            in_background("renew-readers").spawn(renew).detach();
        }
        Ok(())
    }

    fn read(&self, deadline: Instant) -> Result<u64, Error> {
        let reply = self.run(vec![vec!["GET".into(), key(READERS_SETTING)]], deadline)?;
        let Reply::Array(replies) = reply else { return Ok(0) };
        Ok(if let [Reply::Bulk(text)] = &replies[..] { parse_integer(text).unwrap_or(0) as u64 } else { 0 })
    }

    fn write(&self, marks: &[(&str, u64)], deadline: Instant) -> Result<(), Error> {
        let set = |(name, time): &(&str, u64)| vec!["SET".into(), key(name), time.to_string().into()];
        self.run(marks.iter().map(set).collect(), deadline).map(drop)
    }

    fn run(&self, commands: Vec<Vec<Bytes>>, deadline: Instant) -> Result<Reply, Error> {
        let calls = commands.into_iter().map(|words| Call { database: RESERVED_DATABASE, words }).collect();
        let options =
            RequestOptions { forwarding: Forwarding::ThroughOthers, ..RequestOptions::until(deadline) };
        match self
            .shards
            .run(&[Program::Transaction { watched: Vec::new(), calls }], &options, Port::Plain)
            .remove(0)
        {
            // The call is safe to repeat.
            Err(Error::OutcomeUnknown { .. }) => {
                Err(Error::refused(kv_protocol::command::Refusal::DeadlineExceeded))
            }
            result => result,
        }
    }
}

fn key(name: &str) -> Bytes {
    reserved::key(SETTING, name.as_bytes())
}
