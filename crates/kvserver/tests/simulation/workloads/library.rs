//! `Library`: a client with the riskiest traits of the libraries in `docs/develop/retries.md`.
//!
//! - It resends all that it has sent to a node if any reply invites a retry, or if one is missing.
//! - As a Sentinel client, it closes its connection on `+switch-master`, with requests in flight.
//! - As a cluster client, it refreshes its map only on `MOVED`, or after it has reported an error.
//!   After `CLUSTERDOWN` or `LOADING` from one shard, it resends to the other shards, too.

use std::collections::BTreeMap;
use std::time::Duration;

use fiber_runtime::time;
use kvserver::daemon::sim::slot;

use crate::client::{Client, Silence, Value};
use crate::draw::{below, pause, pick};
use crate::machine::RESP_PORT;
use crate::run::{Run, TAGS};
use crate::trace;

/// The first attempt, and three retries or redirects.
const ATTEMPTS: u32 = 4;

/// The size at which the library flushes its buffer to the socket.
const BUFFER_BYTES: usize = 1400;

/// The longest time that a Sentinel client takes to notice a message while it waits for a reply.
const REACTION_TIME: Duration = Duration::from_millis(4);

/// The timeout of a question for the master or the map.
const LOOKUP_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// Behind a load balancer that follows `/readyz`.
    Standalone,
    Sentinel,
    Cluster,
}

/// A command or a transaction.
#[derive(Debug)]
pub(super) struct Request {
    /// The index of its hash tag.
    pub(super) tag: usize,
    pub(super) lines: String,
    /// The reply to its last line. `None` if the last attempt has brought none, or a redirect.
    pub(super) reply: Option<Value>,
    /// The attempts for which the manual promises nothing.
    pub(super) unsure_attempts: usize,
}

/// `host:port`
type Address = String;

pub(super) struct Library<'a> {
    run: &'a Run,
    mode: Mode,
    /// The shard whose Sentinels it knows.
    shard: usize,
    /// The node for each hash tag. Empty if it has to be looked up.
    map: Vec<Address>,
    pool: BTreeMap<Address, Client>,
    /// The subscription to `+switch-master`.
    sentinel: Option<Client>,
}

impl<'a> Library<'a> {
    pub(super) fn new(run: &'a Run, mode: Mode) -> Library<'a> {
        let shard = below(run.cluster.layout.shards);
        Library { run, mode, shard, map: Vec::new(), pool: BTreeMap::new(), sentinel: None }
    }

    /// Executes a pipeline, and leaves in each request what the application gets.
    pub(super) fn execute(&mut self, requests: &mut [Request]) {
        let all: Vec<(usize, Option<Address>)> =
            Vec::from_iter((0..requests.len()).map(|index| (index, None)));
        let mut open = all.clone();
        for attempt in 0..ATTEMPTS {
            if attempt > 0 {
                pause(8..16 << attempt);
            }
            self.prepare();
            if self.map.is_empty() {
                continue;
            }
            let mut parts = BTreeMap::<Address, Vec<usize>>::new();
            for (index, redirect) in open.drain(..) {
                let address = redirect.unwrap_or_else(|| self.map[requests[index].tag].clone());
                parts.entry(address).or_default().push(index);
            }
            for (address, part) in parts {
                open.extend(self.attempt(&address, &part, requests));
            }
            let mut codes = requests.iter().filter_map(|request| request.reply.as_ref()?.error_code());
            if self.run.cluster.layout.shards > 1
                && codes.any(|code| matches!(code, "CLUSTERDOWN" | "LOADING"))
            {
                open = all.clone();
            }
            if open.is_empty() {
                return;
            }
            if open.iter().any(|(_, redirect)| redirect.is_some()) {
                tracing::debug!("a library follows MOVED");
                self.look_up();
            }
        }
        self.map.clear();
    }

    /// Drops closed connections. Only a cluster client keeps its map for a new connection.
    fn prepare(&mut self) {
        self.follow_sentinel();
        self.pool.retain(|_, client| client.receive(Duration::ZERO) == Err(Silence::TimedOut));
        if self.map.is_empty() || (self.mode != Mode::Cluster && !self.pool.contains_key(&self.map[0])) {
            self.look_up();
        }
    }

    /// Sends some requests to one node. Returns those to send again, each with its redirect.
    fn attempt(
        &mut self,
        address: &str,
        part: &[usize],
        requests: &mut [Request],
    ) -> Vec<(usize, Option<Address>)> {
        let all = part.iter().map(|index| (*index, None));
        part.iter().for_each(|index| requests[*index].reply = None);
        let Some(mut client) = self.pool.remove(address).or_else(|| self.connect(address)) else {
            return all.collect();
        };
        let began = trace::now();
        let lines = Vec::from_iter(part.iter().flat_map(|index| requests[*index].lines.lines()));
        let is_cut = send(&mut client, &lines);
        let replies: Option<Vec<Value>> = lines.iter().map(|_| self.receive(&mut client, address)).collect();
        // A node that is frozen between two pieces sees a pause, and so two pipelines.
        if replies.is_none() || (is_cut && !client.life.has_run_since(began)) {
            part.iter().for_each(|index| requests[*index].unsure_attempts += 1);
        }
        let Some(replies) = replies else {
            tracing::debug!(%client, "a library resends an unanswered pipeline");
            return all.collect();
        };
        self.pool.insert(address.to_owned(), client);
        let mut again = Vec::new();
        let mut rest = &replies[..];
        for index in part {
            let own = rest.split_off(..requests[*index].lines.lines().count()).unwrap();
            match own.iter().find_map(redirect_of) {
                Some(address) => again.push((*index, Some(address))),
                None => requests[*index].reply = own.last().cloned(),
            }
        }
        if replies.iter().any(Value::invites_retry) {
            tracing::debug!(?replies, "a library resends a refused pipeline");
            again.extend(all);
        }
        again
    }

    /// Returns the next reply, or `None` if the library gives up the connection.
    fn receive(&mut self, client: &mut Client, address: &str) -> Option<Value> {
        let timeout = 2 * self.run.request_timeout;
        let deadline = time::now() + timeout;
        loop {
            match client.receive(if self.mode == Mode::Sentinel { REACTION_TIME } else { timeout }) {
                Err(Silence::TimedOut) if time::now() < deadline => self.follow_sentinel(),
                reply => return reply.ok(),
            }
            if self.map[0] != address {
                tracing::debug!(%client, "a library closes on +switch-master");
                return None;
            }
        }
    }

    /// Takes the messages of its Sentinel, and subscribes at another one if that is gone.
    fn follow_sentinel(&mut self) {
        if self.mode == Mode::Sentinel && self.sentinel.is_none() {
            let machine = pick(&self.run.cluster.data_members(self.shard));
            self.sentinel = Client::connect_to(&machine, self.lookup_port());
            self.sentinel.iter_mut().for_each(|sentinel| sentinel.send("SUBSCRIBE +switch-master"));
        }
        while let Some(sentinel) = &mut self.sentinel {
            match sentinel.receive(Duration::ZERO) {
                Err(Silence::TimedOut) => break,
                Err(Silence::Closed) | Ok(Value::Error(_)) => self.sentinel = None,
                Ok(value) => {
                    if let ["message", _, text] = value.texts()[..] {
                        let master = Vec::from_iter(text.split(' ').skip(3)).join(":");
                        self.pool.retain(|address, _| *address == master);
                        self.map = vec![master; TAGS.len()];
                    }
                }
            }
        }
    }

    /// Takes the map of the first node that has one.
    fn look_up(&mut self) {
        let mut machines = self.run.cluster.data_members(self.shard);
        let first = below(machines.len());
        machines.rotate_left(first);
        let found = machines.iter().find_map(|machine| {
            let ask = |question: &str| {
                let mut client = Client::connect_to(machine, self.lookup_port())?;
                client.send(question);
                client.receive(LOOKUP_TIME).ok().filter(|reply| matches!(reply, Value::Array(_)))
            };
            let address = match self.mode {
                Mode::Standalone => machine.readiness().ok().map(|()| machine.resp_address().to_string())?,
                Mode::Sentinel => {
                    ask(&format!("SENTINEL GET-MASTER-ADDR-BY-NAME shard{}", self.shard))?.texts().join(":")
                }
                Mode::Cluster => {
                    let ranges = ask("CLUSTER SLOTS")?;
                    return TAGS.iter().map(|tag| master_of(&ranges, tag)).collect();
                }
            };
            Some(vec![address; TAGS.len()])
        });
        if let Some(map) = found {
            self.map = map;
        }
    }

    fn lookup_port(&self) -> u16 {
        match (self.mode, self.run.has_strict_ports) {
            (Mode::Sentinel, true) => RESP_PORT + 100,
            (Mode::Cluster, true) => RESP_PORT + 10_000,
            _ => RESP_PORT,
        }
    }

    fn connect(&self, address: &str) -> Option<Client> {
        let (host, port) = address.rsplit_once(':').unwrap();
        let machines = self.run.cluster.machines();
        let machine = machines.iter().find(|it| it.host.name() == host || it.host.ip().to_string() == host);
        let machine = machine.expect("a node names a machine");
        // Only a conversion leaves such an address behind.
        assert!(
            !machine.is_witness() || trace::count("fault conversion") > 0,
            "a client is sent to a witness"
        );
        Client::connect_to(machine, port.parse().unwrap())
    }
}

/// Sends commands, and returns whether that has taken several writes.
fn send(client: &mut Client, lines: &[&str]) -> bool {
    let mut buffer = String::new();
    let mut is_cut = false;
    for line in lines {
        if buffer.len() >= BUFFER_BYTES {
            tracing::debug!("a library sends a pipeline in pieces");
            client.send(&std::mem::take(&mut buffer));
            is_cut = true;
            pause(0..3);
        }
        buffer.extend([*line, "\n"]);
    }
    client.send(&buffer);
    is_cut
}

fn redirect_of(reply: &Value) -> Option<Address> {
    let Value::Error(text) = reply else { return None };
    Some(text.strip_prefix("MOVED ")?.split_once(' ')?.1.to_owned())
}

/// Returns the master of a hash tag in a reply to `CLUSTER SLOTS`.
fn master_of(ranges: &Value, tag: &str) -> Option<Address> {
    let has_tag = |range: &&[Value]| (range[0].number()..=range[1].number()).contains(&slot(tag).into());
    let master = ranges.items().iter().map(Value::items).find(has_tag)?.get(2)?.items();
    Some(format!("{}:{}", master[0].text(), master[1].number()))
}
