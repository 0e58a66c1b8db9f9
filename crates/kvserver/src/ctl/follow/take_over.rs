//! The take-over. At no moment do both sides take writes.
//!
//! ```text
//!   catch up ──► pause the writers ──► drain ──┬─► Offer, REPLICAOF ──► its PSYNC ends the record
//!                                              └─► lengthen the pause, drain, End
//! ```
//!
//! The first pause ends by itself, in case kvctl dies. A write after it moves the offset, and the
//! store takes over only at the exact offset that the source names as a replica.

use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_protocol::source::{Phase, Source, Step};
use redis::cmd;

use super::link::Relay;
use super::origin::Origin;
use super::store::Store;
use super::{Fault, common};
use crate::ctl::progress::Progress;
use crate::ctl::redis::{Connection, ServerAddress, is_error, typed};
use crate::ctl::servers::{Info, open_sentinel};

/// Writers are paused only after the store has caught up with the source within this time.
const CLOSE: Duration = Duration::from_millis(250);

/// How long a step may take without progress. The first pause lasts for three steps.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The pause of a server that does not become a replica.
const LONG_PAUSE: Duration = Duration::from_secs(365 * 24 * 3600);

/// Pause between two looks at the record.
const PERIOD: Duration = Duration::from_millis(1);

pub(super) struct TakeOver<'a> {
    pub(super) origin: &'a Origin,
    pub(super) store: &'a Store<'a>,
    /// They run in case no `--follow` does. Only a lack of progress makes their problems count.
    pub(super) relays: &'a [Relay],
    pub(super) source: &'a Source,
}

struct Server {
    address: ServerAddress,
    redis: Connection,
}

impl Server {
    fn open(address: ServerAddress) -> Result<Server, String> {
        Ok(Server { redis: Connection::open(&address)?, address })
    }

    fn run(&mut self, words: &[&str]) -> Result<(), String> {
        let reply = self.redis.ask(cmd(words[0]).arg(&words[1..]))?;
        typed::<String>(reply)
            .map(drop)
            .map_err(|error| format!("{} at {} fails. {error}", words[0], self.address))
    }

    fn pause(&mut self, length: Duration) -> Result<(), String> {
        self.run(&["CLIENT", "PAUSE", &length.as_millis().to_string(), "WRITE"])
    }

    fn unpause(&mut self) {
        if let Err(problem) = self.run(&["CLIENT", "UNPAUSE"]) {
            say!("kvctl: warning: {problem}. Its writers may still be paused");
        }
    }

    /// Returns the former value. Nothing changes if the server lacks the setting, or hides it.
    fn replace_setting(&mut self, name: &str, value: &str) -> Option<String> {
        let (_, former): (String, String) =
            typed(self.redis.ask(cmd("CONFIG").arg("GET").arg(name)).ok()?).ok()?;
        (former != value && self.run(&["CONFIG", "SET", name, value]).is_ok()).then_some(former)
    }
}

impl TakeOver<'_> {
    /// Takes over, and makes the source a replica of `node`. Returns how long writers had to wait.
    pub(super) fn run(&self, node: Option<&ServerAddress>) -> Result<Duration, String> {
        let master = |relay: &Relay| self.origin.master_of(relay.slots.as_ref()).map_err(Fault::into_text);
        let mut masters: Vec<Server> =
            self.relays.iter().map(|relay| Server::open(master(relay)?)).collect::<Result<_, _>>()?;
        let (sentinels, name) = self.origin.sentinels().unwrap_or_default();
        let open = |address| open_sentinel(&address).map(|redis| Server { address, redis });
        let mut sentinels: Vec<Server> =
            sentinels.into_iter().map(open).collect::<Result<_, _>>().map_err(|problem| {
                format!("{problem}. All Sentinels must be reached, or one may promote another master")
            })?;
        let pause = match node {
            _ if self.source.phase == Phase::Offered && !self.withdraw(&mut masters[0])? => Duration::ZERO,
            Some(node) => self.make_replica(&mut masters, node)?,
            None => self.leave_paused(&mut masters)?,
        };
        for sentinel in &mut sentinels {
            if let Err(problem) = sentinel.run(&["SENTINEL", "REMOVE", name]) {
                say!("kvctl: warning: {problem}. Stop that Sentinel now, or it promotes another master");
            }
        }
        Ok(pause)
    }

    /// Pauses the writers, drains the streams, and takes the `last` step. If one of these fails,
    /// the writers go on. Returns when the pause has begun.
    fn in_pause(
        &self,
        masters: &mut [Server],
        last: impl FnOnce(&mut [Server]) -> Result<(), String>,
    ) -> Result<Instant, String> {
        self.catch_up(masters)?;
        let began = Instant::now();
        let paused = masters.iter_mut().try_for_each(|master| master.pause(3 * TIMEOUT));
        let result =
            paused.and_then(|()| self.drain(masters, Some(began + TIMEOUT))).and_then(|()| last(masters));
        result.map(|()| began).inspect_err(|_| masters.iter_mut().for_each(Server::unpause))
    }

    fn make_replica(&self, masters: &mut [Server], node: &ServerAddress) -> Result<Duration, String> {
        self.check_node(node, &masters[0].address)?;
        let began = self.in_pause(masters, |masters| self.turn_around(&mut masters[0], node))?;
        let old = &mut masters[0];
        if Info::ask(&mut old.redis).is_ok_and(|info| info.field("slave_read_only") == Some("0")) {
            old.pause(LONG_PAUSE)?;
            say!(
                "kvctl: warning: {} stays paused. Set replica-read-only there, and run CLIENT UNPAUSE",
                old.address
            );
        } else {
            old.unpause();
        }
        say!("kvctl: the cluster has taken over. {} is a replica of {node}", old.address);
        Ok(began.elapsed())
    }

    /// Finds out before the pause whether the node would refuse the source.
    fn check_node(&self, node: &ServerAddress, master: &ServerAddress) -> Result<(), String> {
        let is_local = |it: &ServerAddress| {
            it.socket()
                .0
                .parse()
                .map_or(it.socket().0 == "localhost", |ip: std::net::IpAddr| ip.is_loopback())
        };
        if is_local(node) && !is_local(master) {
            say!("kvctl: warning: {master} reaches {node} only if both run on one machine");
        }
        // The source may reach an address that this machine does not.
        if Connection::open(&node.without_login()).is_err() {
            return Ok(());
        }
        let reply = Connection::open(node)
            .and_then(|mut redis| redis.ask(cmd("PSYNC").arg(&self.source.links[0].id).arg(0)));
        match reply {
            Ok(reply) if is_error(&reply, "NOMASTERLINK") => Ok(()),
            reply => {
                let problem = reply
                    .and_then(typed::<String>)
                    .err()
                    .unwrap_or_else(|| "it is of another cluster".to_owned());
                Err(format!("the old server could not follow {node}: {}", with_advice(&problem)))
            }
        }
    }

    /// Waits until the rest of the streams takes little time.
    fn catch_up(&self, masters: &mut [Server]) -> Result<(), String> {
        const ROUNDS: usize = 20;
        for _ in 0..ROUNDS {
            let began = Instant::now();
            self.drain(masters, None)?;
            if began.elapsed() < CLOSE {
                return Ok(());
            }
        }
        Err("the cluster does not catch up with the writes of the source".to_owned())
    }

    /// Waits until the store has all that the masters have now.
    fn drain(&self, masters: &mut [Server], deadline: Option<Instant>) -> Result<(), String> {
        let mut ends = Vec::new();
        for Server { address, redis } in masters {
            let info = Info::ask(redis)?;
            let end = info.number("master_repl_offset").filter(|_| info.field("role") == Some("master"));
            let ids = ["master_replid", "master_replid2"]
                .map(|name| info.field(name).unwrap_or_default().to_owned());
            ends.push((end.ok_or_else(|| format!("{address} is not a master: name its master"))?, ids));
        }
        let mut progress = Progress::new();
        let mut best = (u64::MAX, Instant::now());
        loop {
            let source = common(&self.store.look()?).filter(|it| it.copy == self.source.copy);
            let links = source.ok_or("another import has ended or replaced the copy")?.links;
            let pairs = || links.iter().zip(&ends);
            let missing: u64 = pairs().map(|(link, (end, _))| end.saturating_sub(link.offset)).sum();
            let is_same = pairs().all(|(link, (_, ids))| ids.contains(&link.id));
            if missing == 0 && is_same {
                return Ok(());
            } else if missing < best.0 {
                best = (missing, Instant::now());
            }
            if best.1.elapsed() > TIMEOUT || deadline.is_some_and(|deadline| Instant::now() > deadline) {
                let problem = self.relays.iter().find_map(Relay::problem);
                return Err(
                    problem.unwrap_or_else(|| format!("the cluster stays {missing} bytes behind the source"))
                );
            }
            progress.show(|| format!("{missing} bytes behind"));
            time::sleep(PERIOD);
        }
    }

    /// Makes the master a replica of the node, or a master again if the node does not take it.
    fn turn_around(&self, master: &mut Server, node: &ServerAddress) -> Result<(), String> {
        let settings =
            node.replica_settings().map(|(name, value)| (name, master.replace_setting(name, &value)));
        let (host, port) = node.socket();
        let asked = self
            .store
            .step_each(|_| Step::Offer { copy: self.source.copy })
            .and_then(|_| master.run(&["REPLICAOF", host, &port.to_string()]));
        let deadline = Instant::now() + TIMEOUT;
        while asked.is_ok() && Instant::now() < deadline {
            if self.store.look().is_ok_and(|records| records == [None]) {
                return Ok(());
            }
            time::sleep(PERIOD);
        }
        if !self.withdraw(master)? {
            return Ok(());
        }
        for (name, former) in settings {
            former.into_iter().for_each(|value| drop(master.replace_setting(name, &value)));
        }
        let problem =
            asked.err().unwrap_or_else(|| format!("{} has not reached {node}: see its log", master.address));
        Err(with_advice(&format!("{}. It takes writes again", problem.trim_end_matches('.'))))
    }

    /// Takes back the offer, and lets the master take writes. False if the store has taken over.
    fn withdraw(&self, master: &mut Server) -> Result<bool, String> {
        let unknown = |problem| format!("{problem}. Both sides may be read-only: run --take-over again");
        let is_withdrawn =
            self.store.step_each(|_| Step::Withdraw { copy: self.source.copy }).map_err(unknown)? != [None];
        if is_withdrawn && Info::ask(&mut master.redis).map_err(unknown)?.field("role") != Some("master") {
            master.run(&["REPLICAOF", "NO", "ONE"]).map_err(unknown)?;
        }
        Ok(is_withdrawn)
    }

    fn leave_paused(&self, masters: &mut [Server]) -> Result<Duration, String> {
        let replicas = if self.origin.is_cluster() { self.origin.layout()?.replicas() } else { Vec::new() };
        let began = self.in_pause(masters, |masters| {
            masters.iter_mut().try_for_each(|master| master.pause(LONG_PAUSE))?;
            self.drain(masters, Some(Instant::now() + TIMEOUT))?;
            self.relays.iter().zip(masters).try_for_each(|(relay, master)| {
                let is_master =
                    self.origin.master_of(relay.slots.as_ref()).map_err(Fault::into_text)? == master.address;
                if is_master {
                    Ok(())
                } else {
                    Err(format!("{} has ceased to be a master meanwhile", master.address))
                }
            })
        })?;
        // A step that fails may still take effect, so the pause stays.
        self.store.step_each(|_| Step::End { copy: self.source.copy }).map_err(|problem| {
            format!("{problem}. The old servers stay paused: run `kvctl import --detach`")
        })?;
        let pause = began.elapsed();
        // One of them is promoted when its master is stopped.
        for replica in replicas {
            if let Err(problem) = Server::open(replica).and_then(|mut replica| replica.pause(LONG_PAUSE)) {
                say!("kvctl: warning: {problem}. Stop that replica first");
            }
        }
        say!("kvctl: the cluster has taken over. The old servers hold their writers back: stop them now");
        Ok(pause)
    }
}

/// Adds the remedy to the reason why the source cannot follow a node.
fn with_advice(problem: &str) -> String {
    let problem = problem.trim_end_matches('.');
    format!("{problem}. Check the node's address and login, which --announce sets as a URL, or use --pause")
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_reply_that_is_a_sentence_gets_no_second_full_stop() {
        assert!(super::with_advice("user is disabled.").starts_with("user is disabled. Check the node's"));
    }
}
