//! A node as the master of a real Redis or Valkey, and of `redis-cli --rdb`.
//!
//! ```text
//!   PSYNC ──► +FULLRESYNC, an RDB file of one state ──► its first ACK ──┬─► a round for each
//!     └─────► +CONTINUE, for the source that the store takes over from ─┘   later state
//! ```
//!
//! A node that stops sends the last round, and waits until the replica has read it.
//!
//! There is no backlog, so each reconnect is a full copy. Writers never wait for a replica: the
//! [capture](kv_store::keyspace::capture) gives up on one that is too far behind.

use std::io::{self, Write};
use std::net::{Shutdown, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Notify;
use fiber_runtime::{random, time, yield_now};
use kv_node::for_redis::{Commands, write_for_replica, write_round, write_snapshot};
use kv_node::shards::Port;
use kv_process::net::stream::Stream;
use kv_protocol::slots::Slots;
use kv_protocol::source::{FAILBACK_CHANNEL, Phase, Source, Step};
use kv_store::keyspace::Pin;
use kv_store::keyspace::capture::{Listener, MAX_REPLICAS};
use kv_store::redis::parse_integer;

use super::access::Login;
use super::client::Client;
use super::decode::Arguments;
use super::encode::Output;
use super::state::ServerState;

/// How long a replica may be silent, or take no bytes. It is Redis' default of `repl-timeout`.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Pause between two `PING`s to a replica that gets nothing else.
const PING_PERIOD: Duration = Duration::from_secs(1);

/// Pause after a round, in which further writes gather.
const ROUND_PAUSE: Duration = Duration::from_millis(1);

/// How often a replica is checked while it is silent.
const CHECK_PERIOD: Duration = Duration::from_millis(100);

/// Bytes that are sent at a time.
const SEND_BYTES: usize = 64 << 10;

/// What a client has announced with `REPLCONF`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Handshake {
    /// It takes a file whose length is not known in advance.
    takes_mark: bool,
    is_rdb_only: bool,
    is_for_functions: bool,
    listening_port: u16,
}

impl Handshake {
    /// Answers `REPLCONF`. Its other options offer what a master is free not to use.
    pub(super) fn take(&mut self, words: Arguments<'_>, out: &mut Output) {
        if words.len().is_multiple_of(2) {
            return out.error("ERR syntax error");
        }
        for index in (1..words.len()).step_by(2) {
            let value = words.get(index + 1);
            match &words.get(index).to_ascii_lowercase()[..] {
                b"capa" => self.takes_mark |= value.eq_ignore_ascii_case(b"eof"),
                b"listening-port" => {
                    self.listening_port = parse_integer(value).and_then(|it| it.try_into().ok()).unwrap_or(0);
                }
                b"rdb-only" => self.is_rdb_only = value == b"1",
                b"rdb-filter-only" => self.is_for_functions = true,
                _ => {}
            }
        }
        out.ok();
    }
}

/// The node's end of the connection of one replica.
pub(super) struct Master<'a> {
    pub(super) server: &'a ServerState,
    pub(super) stream: &'a Stream,
    pub(super) login: Login,
    pub(super) client: &'a Client,
    pub(super) handshake: Handshake,
    pub(super) port: Port,
    pub(super) peer: SocketAddr,
}

/// The first state of a replica.
pub(super) struct Start<'a> {
    pin: Pin,
    /// It has the changes since. `None` if only a file is wanted.
    listener: Option<Listener<'a>>,
    /// The first line of the reply, if the request was `PSYNC`.
    greeting: Option<String>,
    /// Unset if the replica has that state already.
    needs_copy: bool,
}

/// What the fiber that sends and the one that reads know of each other.
#[derive(Default)]
struct Signals {
    /// Relaxed: no other data depends on it.
    is_copied: AtomicBool,
    acknowledged: Notify,
}

impl<'a> Master<'a> {
    /// Takes the request `SYNC` or `PSYNC id offset`.
    ///
    /// # Errors
    /// The reply that refuses it.
    pub(super) fn admit(&self, words: Arguments<'_>) -> Result<Start<'a>, String> {
        let node = &self.server.node;
        super::access::check_replica(&self.login.rights()).map_err(|reason| format!("NOPERM {reason}"))?;
        self.refuse_part(node.routes().is_some())?;
        let is_psync = words.len() > 1;
        let greeting = is_psync.then(|| format!("+FULLRESYNC {} 0\r\n", random_id()));
        let deadline = time::now() + self.server.timeouts.request();
        let needs_mark = || match self.handshake.takes_mark {
            true => Ok(()),
            false => Err("ERR the file has no length in advance: send REPLCONF capa eof first".to_owned()),
        };
        let current_state = || {
            let state = node.state_now(deadline);
            state.map_err(|error| unavailable(format!("the node has no current state to copy: {error}")))
        };
        if self.handshake.is_rdb_only {
            needs_mark()?;
            let pin = current_state()?;
            self.check_slots(&pin)?;
            return Ok(Start { pin, listener: None, greeting, needs_copy: true });
        } else if !is_psync {
            return Err("ERR SYNC needs REPLCONF rdb-only 1. A replica uses PSYNC".to_owned());
        }
        let listener = node.store().capture.open_for_replica(&self.server.budget);
        let listener =
            listener.ok_or_else(|| unavailable(format!("the node has {MAX_REPLICAS} replicas")))?;
        // The replica may be the source, which would replace its keys by older ones.
        if let Some(source) = self.step(&Step::Mark, deadline)? {
            let id = String::from_utf8_lossy(words.get(1));
            let is_offered = source.phase == Phase::Offered && source.links.iter().any(|link| link.id == id);
            let offset =
                parse_integer(words.get(2)).and_then(|next| u64::try_from(next).ok()?.checked_sub(1));
            let offset = offset.filter(|_| is_offered).ok_or_else(|| unavailable(source))?;
            let pin = self.take_over(&listener, &id, offset, deadline)?;
            let greeting = Some(format!("+CONTINUE {}\r\n", random_id()));
            return Ok(Start { pin, listener: Some(listener), greeting, needs_copy: false });
        }
        needs_mark()?;
        // The replica drops its keys for this copy, so a node that is behind must not send its own.
        let current = current_state()?.revision();
        let pin =
            await_state(&listener, deadline, |pin| pin.revision() >= current && pin.source().is_none())?;
        self.check_slots(&pin)?;
        Ok(Start { pin, listener: Some(listener), greeting, needs_copy: true })
    }

    /// Checks the state that the client is to get. A node that was behind at the request may have
    /// learnt of the shards only with this state.
    fn check_slots(&self, pin: &Pin) -> Result<(), String> {
        let slots = slots_of(pin);
        self.refuse_part(slots.is_some())?;
        if slots.is_some_and(|(_, is_moving)| is_moving) { Err(unavailable(MOVING)) } else { Ok(()) }
    }

    /// Refuses a client that would take the keys of one shard for the whole store.
    fn refuse_part(&self, has_shards: bool) -> Result<(), String> {
        let refusal = "ERR the store has shards: use the cluster port of each one, or kvctl export";
        if has_shards && self.port != Port::Cluster { Err(refusal.to_owned()) } else { Ok(()) }
    }

    /// Ends the record of the source, and returns the state that the source has.
    fn take_over(
        &self,
        listener: &Listener<'_>,
        id: &str,
        offset: u64,
        deadline: Instant,
    ) -> Result<Pin, String> {
        let is_there =
            |source: Source| matches!(&source.links[..], [link] if link.id == id && link.offset == offset);
        let pin = await_state(listener, deadline, |pin| pin.source().is_some_and(is_there))?;
        self.refuse_part(pin.routes().is_some())?;
        match self
            .step(&Step::TakeOver { id: id.to_owned(), offset, replica: Some(self.name()) }, deadline)?
        {
            Some(source) => Err(unavailable(source)),
            None => Ok(pin),
        }
    }

    /// What stays the same when the replica connects again, also to another node.
    fn name(&self) -> String {
        SocketAddr::new(self.peer.ip().to_canonical(), self.handshake.listening_port).to_string()
    }

    fn step(&self, step: &Step, deadline: Instant) -> Result<Option<Source>, String> {
        let reply = self.server.node.run_in(None, step.program([]), deadline).map_err(unavailable)?;
        Source::of_reply(&reply).map_err(unavailable)
    }

    /// Sends the file, and then rounds for as long as the replica takes them.
    ///
    /// # Errors
    /// Why a replica is disconnected, or a file is not complete.
    pub(super) fn serve(self, start: Start<'_>) -> Result<(), String> {
        let Start { pin, listener, greeting, needs_copy } = start;
        let mut out = Socket { stream: self.stream, unsent: Vec::new() };
        out.write_all(greeting.unwrap_or_default().as_bytes()).map_err(|error| error.to_string())?;
        let Some(listener) = listener else {
            let target = self.server.node.settings().rdb_format;
            let has_keys = !self.handshake.is_for_functions;
            let sent = send_file(&mut out, |out| write_snapshot(&pin, out, target, has_keys));
            return sent.map(drop).map_err(|error| error.to_string());
        };
        let signals = Signals::default();
        let entry = self.server.node.redis_replicas().entry(self.name());
        if !needs_copy {
            entry.note_acknowledgement();
        }
        fiber_runtime::scope(|scope| {
            let sender = scope.spawn(|| {
                let mut commands = Commands::new(out, u128::from(random()) << 64 | u128::from(random()));
                send_first(&mut commands, needs_copy.then_some(&pin), &signals)?;
                send_rounds(&self, &listener, &mut commands, pin)
            });
            let watched =
                self.watch(&listener, &signals, || entry.note_acknowledgement(), || sender.is_finished());
            sender.cancel();
            let sent = sender.join().unwrap_or(Ok(()));
            watched.and(sent.map_err(|error| error.to_string()))
        })?;
        self.await_close().map_err(|error| error.to_string())
    }

    /// Ends the stream, and waits until the replica has read all of it. Closing the socket earlier
    /// would reset the connection at the next acknowledgement, and discard the unsent bytes.
    fn await_close(&self) -> io::Result<()> {
        self.stream.shutdown(Shutdown::Write)?;
        self.stream.set_read_deadline(Some(time::now() + TIMEOUT));
        io::copy(&mut { self.stream }, &mut io::sink()).map(drop)
    }

    fn check_rights(&self) -> Result<(), String> {
        let is_revoked = self.login.is_revoked(&self.server.access.users(), || self.client.lasting());
        if is_revoked { Err("its user has lost the right to back up".to_owned()) } else { Ok(()) }
    }

    /// Reads the acknowledgements, and checks that the replica may go on, until the sender ends.
    fn watch(
        &self,
        listener: &Listener<'_>,
        signals: &Signals,
        on_acknowledgement: impl Fn(),
        has_ended: impl Fn() -> bool,
    ) -> Result<(), String> {
        let mut heard = time::now();
        let mut input = Vec::new();
        while !has_ended() {
            self.stream.set_read_deadline(Some(time::now() + CHECK_PERIOD));
            input.clear();
            match self.stream.read_append(&mut input, 4096) {
                Ok(0) => return Err("it has closed the connection".to_owned()),
                Err(error) if error.kind() != io::ErrorKind::TimedOut => return Err(error.to_string()),
                _ => yield_now(),
            }
            // While it loads the file, it sends empty lines.
            if input.contains(&b'*') {
                signals.acknowledged.notify_one();
                on_acknowledgement();
            }
            if !input.is_empty() || !signals.is_copied.load(Ordering::Relaxed) {
                heard = time::now();
            }
            if time::now() > heard + TIMEOUT {
                return Err(format!("it was silent for {TIMEOUT:?}"));
            }
            self.check_rights()?;
            listener.fault().map_or(Ok(()), Err)?;
        }
        Ok(())
    }
}

/// Lets the replicas of a node that stops receive all acknowledged writes, as Redis does. Waits for
/// at most half of `stop_timeout_ms` from `began`.
pub(super) fn await_replicas(server: &ServerState, began: Instant) {
    let has_replicas = || server.listener.list().iter().any(|connection| connection.data.is_replica());
    if !has_replicas() {
        return;
    }
    let node = &server.node;
    let time_limit = node.settings().stop_timeout_ms / 2;
    // Without a leader, the replicas get the writes that this node has applied.
    let current = node.state_now(began + time_limit / 2).map(|pin| pin.revision());
    let revision = current.unwrap_or_else(|_| node.store().summary().revision);
    node.redis_replicas().last_revision.get_or_init(|| revision);
    while has_replicas() && time::now() < began + time_limit {
        time::sleep(ROUND_PAUSE);
    }
}

/// A replica that gets this error tries again. After others it falls back to `SYNC`.
fn unavailable(reason: impl std::fmt::Display) -> String {
    format!("NOMASTERLINK {reason}")
}

const MOVING: &str = "slots of the shard are being moved";

/// The slots of the shard, and whether some of them move. `None` without shards.
fn slots_of(pin: &Pin) -> Option<(Slots, bool)> {
    pin.routes().map(|routes| (routes.own.slots.clone(), routes.own.is_moving()))
}

/// 40 hexadecimal digits: a replication ID, or the mark at the end of a file.
fn random_id() -> String {
    format!("{:016x}{:016x}{:08x}", random(), random(), random() as u32)
}

fn await_state(
    listener: &Listener<'_>,
    deadline: Instant,
    is_wanted: impl Fn(&Pin) -> bool,
) -> Result<Pin, String> {
    while time::now() < deadline {
        match listener.take().map_err(unavailable)? {
            Some((pin, _)) if is_wanted(&pin) => return Ok(pin),
            _ => listener.wait_until(deadline),
        }
    }
    Err(unavailable("the node has not come to the position of the replica in time"))
}

fn send_file<W: Write, T>(out: &mut W, write: impl FnOnce(&mut W) -> io::Result<T>) -> io::Result<T> {
    let mark = random_id();
    write!(out, "$EOF:{mark}\r\n")?;
    let result = write(out)?;
    out.write_all(mark.as_bytes())?;
    out.flush().map(|()| result)
}

/// Brings the replica to the state of `copy`, if it needs one.
fn send_first(commands: &mut Commands<impl Write>, copy: Option<&Pin>, signals: &Signals) -> io::Result<()> {
    let remainder =
        copy.map(|pin| send_file(&mut commands.out, |out| write_for_replica(pin, out))).transpose()?;
    signals.is_copied.store(true, Ordering::Relaxed);
    if let Some(remainder) = remainder {
        // A replica looks for the mark only at the end of what it has read.
        signals.acknowledged.wait();
        remainder.write(commands)?;
    }
    commands.out.flush()
}

/// Sends each later state, until the last one of a node that stops.
fn send_rounds(
    master: &Master<'_>,
    listener: &Listener<'_>,
    commands: &mut Commands<impl Write>,
    mut old: Pin,
) -> io::Result<()> {
    let slots = slots_of(&old);
    let mut ping = time::now() + PING_PERIOD;
    loop {
        let (new, changed) = listener.take().map_err(io::Error::other)?.expect("it has had the first state");
        // After the take, so that no write that follows a change of the users is sent.
        master.check_rights().map_err(io::Error::other)?;
        if slots_of(&new) != slots {
            return Err(io::Error::other(MOVING));
        } else if !changed.is_empty() {
            write_round(commands, &old, &new, changed)?;
        }
        if let Some(source) =
            new.source().filter(|it| it.phase == Phase::FailingBack && old.source().as_ref() != Some(it))
        {
            commands.put(&[b"PUBLISH", FAILBACK_CHANNEL.as_bytes(), source.copy.to_string().as_bytes()])?;
        }
        old = new;
        if time::now() >= ping {
            ping = time::now() + PING_PERIOD;
            // The replica of a node that is cut off learns of it by the silence.
            if master.server.node.has_current_log() {
                commands.put(&[b"PING"])?;
            }
        }
        commands.out.flush()?;
        let last = master.server.node.redis_replicas().last_revision.get();
        if last.is_some_and(|last| old.revision() >= *last) {
            return Ok(());
        }
        time::sleep(ROUND_PAUSE);
        listener.wait_until(time::now() + CHECK_PERIOD);
    }
}

/// Sends [`SEND_BYTES`] at a time, and lets the other fibers of the worker run in between. Unlike a
/// `BufWriter`, it does not wait for the replica when it is dropped.
struct Socket<'a> {
    stream: &'a Stream,
    unsent: Vec<u8>,
}

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsent.len() == SEND_BYTES {
            self.flush()?;
            yield_now();
        }
        let count = bytes.len().min(SEND_BYTES - self.unsent.len());
        self.unsent.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.set_write_deadline(Some(time::now() + TIMEOUT));
        self.stream.write_all(&self.unsent)?;
        self.unsent.clear();
        self.stream.flush()
    }
}
