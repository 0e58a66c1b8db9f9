//! The take-over, after its [plan](super::plan) has passed. At no moment do both sides take writes.
//!
//! ```text
//!   drain ──► fence the Sentinels ──► catch up ──► pause the writers ──► drain ──┐
//!      ┌─────────────────────────────────────────────────────────────────────────┘
//!      ├─► Offer, REPLICAOF ──► its PSYNC ends the record ─┬─► release the Sentinels
//!      └─► lengthen the pause, drain, End ─────────────────┘
//! ```
//!
//! The first pause ends by itself, in case kvctl dies. A write after it moves the offset, and the
//! store takes over only at the exact offset that the source names as a replica.

use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_protocol::source::{Source, Step, WayBack, WayBackStep};

use super::Fault;
use super::gather::{self, Gathered};
use super::history::History;
use super::link::Relay;
use super::origin::Origin;
use super::plan::{SentinelState, moves_slot, unended, unsaved, with_advice};
use super::server::Server;
use super::store::{REPLACED, Store};
use crate::progress::Progress;
use crate::redis::ServerAddress;
use crate::servers::moving_slot;

/// Writers are paused only after the store has caught up with the source within this time.
const CLOSE: Duration = Duration::from_millis(250);

/// How long a step may take without progress. The first pause lasts for three steps.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The pause of a server that does not become a replica.
const LONG_PAUSE: Duration = Duration::from_secs(365 * 24 * 3600);

/// Pause between two looks at the record, while writers wait and while they do not.
const PERIOD: Duration = Duration::from_millis(1);
const CATCH_UP_PERIOD: Duration = Duration::from_millis(10);

/// Why a take-over has failed. The variant decides what may be undone.
pub(super) enum Setback {
    /// Another take-over has ended the copy, and relies on the pause of the writers.
    Replaced,
    /// Whether the store has taken over is not known, so the Sentinels must stay fenced.
    Undecided(String),
    Other(String),
}

impl From<String> for Setback {
    fn from(problem: String) -> Setback {
        Setback::Other(problem)
    }
}

impl From<Setback> for String {
    fn from(setback: Setback) -> String {
        match setback {
            Setback::Replaced => REPLACED.to_owned(),
            Setback::Undecided(problem) => {
                format!("{problem}. Both sides may be read-only: run --take-over again")
            }
            Setback::Other(problem) => problem,
        }
    }
}

pub(super) struct TakeOver<'a> {
    pub(super) origin: &'a Origin,
    pub(super) store: &'a Store<'a>,
    /// They run in case no `--follow` does, which may have a better login or a longer spool. So
    /// their problems with a master count only if the store makes no progress.
    pub(super) relays: &'a [Relay],
    pub(super) source: &'a Source,
}

impl TakeOver<'_> {
    /// Takes over, and makes the source a replica of `node`. Returns how long writers had to wait.
    pub(super) fn run(&self, mut old: Gathered, node: Option<&ServerAddress>) -> Result<Duration, String> {
        // A command that the store cannot apply shows here, before a server is changed.
        self.drain(&mut old.masters, None)?;
        let way_back = self.way_back(&mut old, node)?;
        self.store.way_back(WayBackStep::Keep(way_back.clone()))?;
        let began = fence(&mut old)
            .map_err(Setback::Other)
            .and_then(|()| self.in_pause(&mut old.masters, node, &way_back));
        let began = began.inspect_err(|setback| self.undo(&old, setback))?;
        let mut undone = Vec::new();
        let pause = match node {
            Some(node) => {
                undone.extend(resume_replica(&mut old.masters[0]).err());
                let pause = began.elapsed();
                say!("kvctl: the cluster has taken over. {} is a replica of {node}", way_back.address);
                if old.facts.replica.as_ref().is_some_and(|replica| replica.can_save)
                    && let Err(problem) = old.masters[0].save_settings()
                {
                    warning!("{}", unsaved(&way_back.address, &problem));
                }
                pause
            }
            None => {
                // One of them is promoted when its master is stopped.
                for replica in &old.replicas {
                    let paused = Server::open(replica.clone()).and_then(|mut it| it.pause(LONG_PAUSE));
                    undone
                        .extend(paused.err().map(|it| format!("{}. Stop that replica first", unended(&it))));
                }
                // A step that fails may still take effect, so the pause and the fence stay.
                self.store.step_each(|_| Step::End { copy: self.source.copy }).map_err(|problem| {
                    format!("{problem}. The old servers stay paused: run `kvctl import --detach`")
                })?;
                let pause = began.elapsed();
                say!(
                    "kvctl: the cluster has taken over. The old servers hold their writers back: stop them now"
                );
                pause
            }
        };
        for (sentinel, _) in &old.sentinels {
            let advice = |problem: String| {
                format!("{}. Run SENTINEL REMOVE {} there", unended(&problem), sentinel.name)
            };
            undone.extend(sentinel.release().err().map(advice));
        }
        match undone.is_empty() {
            true => Ok(pause),
            false => {
                Err(format!("the cluster takes writes and has all of them, but: {}", undone.join(".\n")))
            }
        }
    }

    /// What a failback must restore.
    fn way_back(&self, old: &mut Gathered, node: Option<&ServerAddress>) -> Result<WayBack, String> {
        let master = &mut old.masters[0];
        let mut way_back =
            WayBack { copy: self.source.copy, address: master.address.to_string(), ..WayBack::default() };
        // An attempt that was interrupted has changed the settings already.
        match self.store.way_back(WayBackStep::Look)? {
            Some(earlier) if earlier.copy == way_back.copy && earlier.address == way_back.address => {
                way_back = earlier
            }
            _ => {
                for (name, _) in node.into_iter().flat_map(ServerAddress::replica_settings) {
                    match master.setting(name) {
                        Some(value) if name == "masterauth" => way_back.had_password = !value.is_empty(),
                        value => way_back.settings.extend(value.map(|value| (name.to_owned(), value))),
                    }
                }
            }
        }
        way_back.sentinels = old.sentinels.iter().map(|(_, monitoring)| monitoring.clone()).collect();
        Ok(way_back)
    }

    /// Lets the Sentinels fail over again, unless the store may have taken over.
    fn undo(&self, old: &Gathered, setback: &Setback) {
        let is_followed =
            |record: &Option<Source>| record.as_ref().is_some_and(|it| it.copy == self.source.copy);
        if matches!(setback, Setback::Undecided(_))
            || self.store.look().is_ok_and(|all| !all.iter().all(is_followed))
        {
            return;
        }
        for (sentinel, monitoring) in &old.sentinels {
            if let Err(problem) = sentinel.set_quorum(monitoring.quorum) {
                let (name, quorum) = (&monitoring.name, monitoring.quorum);
                warning!("{}. Run SENTINEL SET {name} quorum {quorum} there", unended(&problem));
            }
        }
        // Without a take-over, a record that stays has no effect.
        drop(self.store.way_back(WayBackStep::Forget));
    }

    /// Pauses the writers, drains the streams, and closes the source for good. If one of these
    /// fails, the writers go on. Returns when the pause has begun.
    fn in_pause(
        &self,
        masters: &mut [Server],
        node: Option<&ServerAddress>,
        way_back: &WayBack,
    ) -> Result<Instant, Setback> {
        self.catch_up(masters)?;
        let began = Instant::now();
        let paused =
            masters.iter_mut().try_for_each(|master| master.pause(3 * TIMEOUT)).map_err(Setback::Other);
        let result =
            paused.and_then(|()| self.drain(masters, Some(began + TIMEOUT))).and_then(|()| match node {
                Some(node) => self.turn_around(&mut masters[0], node, way_back),
                None => self.lengthen_pause(masters),
            });
        if result.as_ref().is_err_and(|setback| !matches!(setback, Setback::Replaced)) {
            masters.iter_mut().for_each(Server::unpause);
        }
        result.map(|()| began)
    }

    /// Waits until the rest of the streams takes little time.
    fn catch_up(&self, masters: &mut [Server]) -> Result<(), Setback> {
        const ROUNDS: usize = 20;
        for _ in 0..ROUNDS {
            let began = Instant::now();
            self.drain(masters, None)?;
            if began.elapsed() < CLOSE {
                return Ok(());
            }
        }
        Err("the cluster does not catch up with the writes of the source".to_owned().into())
    }

    /// Waits until the store has all that the masters have now. With the `deadline` of a pause, it
    /// must be level with them.
    fn drain(&self, masters: &mut [Server], deadline: Option<Instant>) -> Result<(), Setback> {
        let mut goals: Vec<History> = Vec::new();
        let mut progress = Progress::new();
        let mut best = (u64::MAX, Instant::now());
        loop {
            let mut missing = 0;
            let mut is_done = true;
            // The relays are asked first: if one has stopped because the copy is replaced, then
            // the records show that, too.
            let blockage = self.relays.iter().find_map(Relay::blockage);
            let problem = self.relays.iter().find_map(Relay::problem);
            let streams = gather::streams(self.store, self.source.copy, masters)?.ok_or(Setback::Replaced)?;
            for (index, stream) in streams.iter().enumerate() {
                let (history, offset) = stream.position()?;
                if goals.len() == index {
                    goals.push(history.clone());
                }
                let goal = &goals[index];
                missing += goal.offset.saturating_sub(offset);
                is_done &= if deadline.is_some() {
                    stream.is_drained()?
                } else {
                    goal.is_applied(&stream.links, goal.offset)
                };
            }
            if let Some(blockage) = blockage {
                return Err(blockage.into());
            } else if is_done {
                return Ok(());
            } else if missing < best.0 {
                best = (missing, Instant::now());
            }
            if best.1.elapsed() > TIMEOUT || deadline.is_some_and(|deadline| Instant::now() > deadline) {
                let behind = || format!("the cluster stays {missing} bytes behind the source");
                return Err(problem.unwrap_or_else(behind).into());
            }
            progress.show(|| format!("{missing} bytes behind"));
            time::sleep(if deadline.is_some() { PERIOD } else { CATCH_UP_PERIOD });
        }
    }

    /// Makes the master a replica of the node, or a master again if the node does not take it.
    fn turn_around(
        &self,
        master: &mut Server,
        node: &ServerAddress,
        way_back: &WayBack,
    ) -> Result<(), Setback> {
        let password = master.setting("masterauth").filter(|_| way_back.had_password).unwrap_or_default();
        // The operator may have made a setting that this user cannot change.
        node.replica_settings().iter().for_each(|(name, value)| drop(master.set(name, value)));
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
        if !withdraw(self.store, self.source.copy, master)? {
            return Ok(());
        }
        drop(master.set("masterauth", &password));
        way_back.settings.iter().for_each(|(name, value)| drop(master.set(name, value)));
        let problem =
            asked.err().unwrap_or_else(|| format!("{} has not reached {node}: see its log", master.address));
        Err(with_advice(&format!("{}. It takes writes again", unended(&problem))).into())
    }

    fn lengthen_pause(&self, masters: &mut [Server]) -> Result<(), Setback> {
        masters.iter_mut().try_for_each(|master| master.pause(LONG_PAUSE))?;
        self.drain(masters, Some(Instant::now() + TIMEOUT))?;
        for (relay, master) in self.relays.iter().zip(masters) {
            if self.origin.is_cluster()
                && let Some(slot) = moving_slot(&mut master.redis)?
            {
                return Err(moves_slot(&master.address.to_string(), slot).into());
            }
            if self.origin.master_of(relay.slots.as_ref()).map_err(Fault::into_text)? != master.address {
                return Err(format!("{} has ceased to be a master meanwhile", master.address).into());
            }
        }
        Ok(())
    }
}

/// Keeps the Sentinels from beginning a failover, and checks that none has begun one.
fn fence(old: &mut Gathered) -> Result<(), String> {
    old.sentinels.iter().try_for_each(|(sentinel, monitoring)| sentinel.fence(monitoring))?;
    let master = &mut old.masters[0];
    for (sentinel, _) in &old.sentinels {
        let info = master.info()?;
        if gather::examine(sentinel, &master.address, &info).0 != SentinelState::Ready {
            return Err(format!(
                "the Sentinel {} has begun a failover, or is gone: try again",
                sentinel.address
            ));
        }
    }
    Ok(())
}

/// Ends the pause of the old master, whose writers then get `READONLY`.
fn resume_replica(old: &mut Server) -> Result<(), String> {
    if old.info().is_ok_and(|info| info.field("slave_read_only") == Some("0")) {
        old.pause(LONG_PAUSE)?;
        return Err(format!(
            "{} stays paused. Set replica-read-only there, and run CLIENT UNPAUSE",
            old.address
        ));
    }
    old.unpause();
    Ok(())
}

/// Takes back the offer, and lets the master take writes. False if the store has taken over.
pub(super) fn withdraw(store: &Store<'_>, copy: u64, master: &mut Server) -> Result<bool, Setback> {
    let is_withdrawn = store.step_each(|_| Step::Withdraw { copy }).map_err(Setback::Undecided)? != [None];
    if is_withdrawn && master.info().map_err(Setback::Undecided)?.field("role") != Some("master") {
        master.run(&["REPLICAOF", "NO", "ONE"]).map_err(Setback::Undecided)?;
    }
    Ok(is_withdrawn)
}
