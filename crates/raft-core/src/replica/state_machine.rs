//! The state machine that an application implements: the log contains its commands.

use std::io;
use std::time::Duration;

use bytes::Bytes;

use crate::core::{Entry, EntryId, Index, Run};

/// A deterministic state machine (paper §2). The replica calls it on threads of its own, so a
/// slow method delays no heartbeat. A panic stops the replica.
///
/// Equal commands in equal order must give equal states on every node, byte for byte: no clock, no
/// randomness, no order of a hash map.
///
/// The replica owns the state machine. To read the state, share it with the readers through an
/// `Arc` of a lock.
///
/// ```
/// use std::{io, sync::Arc};
///
/// use bytes::Bytes;
/// use fiber_runtime::sync::RwLock;
/// use raft_core::{core::EntryId, replica::{FrozenState, StateMachine}};
///
/// // Readers keep a clone, and call `lines.read()` after `read_barrier`.
/// #[derive(Clone, Default)]
/// struct Journal {
///     lines: Arc<RwLock<Vec<Bytes>>>,
/// }
///
/// impl StateMachine for Journal {
///     type Output = ();
///
///     fn apply(&mut self, _: EntryId, line: Bytes) {
///         self.lines.write().push(line);
///     }
///
///     fn freeze(&mut self) -> Box<dyn FrozenState> {
///         // One clone for each snapshot, which shares the bytes.
///         let lines = self.lines.read().clone();
///         Box::new(move |sink: &mut dyn io::Write| {
///             lines.iter().try_for_each(|line| {
///                 sink.write_all(&(line.len() as u32).to_le_bytes())?;
///                 sink.write_all(line)
///             })
///         })
///     }
///
///     fn restore(&mut self, source: &mut dyn io::Read) -> io::Result<()> {
///         let (mut lines, mut length) = (Vec::new(), [0; 4]);
///         while source.read(&mut length[..1])? == 1 {
///             source.read_exact(&mut length[1..])?;
///             let mut line = vec![0; u32::from_le_bytes(length) as usize];
///             source.read_exact(&mut line)?;
///             lines.push(Bytes::from(line));
///         }
///         *self.lines.write() = lines;
///         Ok(())
///     }
/// }
/// ```
pub trait StateMachine: Send + 'static {
    /// The result of a command, for the client that proposed it.
    type Output: Send + 'static;

    /// For a state that survives a restart: the index up to which it includes all commands. Called
    /// once, at the start. The replica then applies only later commands, and restores only later
    /// snapshots. The default, 0, is for a state in memory.
    ///
    /// Store the index of [`applied`](StateMachine::applied) in one transaction with the changes
    /// before it, also with those of [`restore`](StateMachine::restore). The transaction need not
    /// be synced: after a crash the log or a snapshot brings an older state up to date. A state
    /// that is ahead of the node's directory is refused.
    fn durable_index(&self) -> Index {
        0
    }

    /// Whether this node is a *witness*: it votes, and stores the log and a snapshot, but never
    /// loads them. Called once, at the start. The replica then gives the state machine no command
    /// and no snapshot, and refuses proposals and reads. It gets its snapshots from the leader.
    ///
    /// Set [`Member::witness`](crate::core::Member::witness) in the list of members, too. The
    /// directory is that of any node, so it may be started again with a state machine that is no
    /// witness. See [`Witness`](super::Witness).
    fn is_witness(&self) -> bool {
        false
    }

    /// Applies one committed command. All later commands and reads of this node wait for it.
    /// `command` holds no other memory, so the state may keep it.
    fn apply(&mut self, id: EntryId, command: Bytes) -> Self::Output;

    /// As [`apply`](StateMachine::apply), but may refuse a command that this program does not know,
    /// because a newer release wrote it. The default refuses nothing.
    ///
    /// # Errors
    /// If the command is not known. The state must not have changed, and the replica stops. The
    /// command stays in the log, so the newer release can continue with it.
    fn try_apply(&mut self, id: EntryId, command: Bytes) -> io::Result<Self::Output> {
        Ok(self.apply(id, command))
    }

    /// Applies a few consecutive commands, and adds the result of each to `results`. The replica
    /// calls this method. The default calls [`look_ahead`](StateMachine::look_ahead), and then
    /// [`try_apply`](StateMachine::try_apply) for each. Implement it to read the commands where
    /// they lie, without a copy of each. Each result shows the replica that it does not hang.
    ///
    /// # Errors
    /// That of the first command without a result, as for `try_apply`.
    fn apply_run(&mut self, commands: &Run, results: &mut impl Extend<Self::Output>) -> io::Result<()>
    where
        Self: Sized,
    {
        let entries: Vec<Entry> = commands.entries().collect();
        self.look_ahead(&entries);
        for Entry { id, data, .. } in entries {
            results.extend([self.try_apply(id, data)?]);
        }
        Ok(())
    }

    /// Announces the next few committed commands before they are applied. A large state may
    /// prefetch memory for them. The state must not change: each node groups the commands in its
    /// own way.
    fn look_ahead(&mut self, entries: &[Entry]) {
        let _ = entries;
    }

    /// Returns how many further entries belong together with the last applied one. As far as they
    /// are committed, they are applied before the next call of [`StateMachine::applied`]. It is a
    /// hint for a state that is cheaper to publish between groups of entries.
    fn rest_of_group(&self) -> usize {
        0
    }

    /// Called after each batch and within long ones, before clients get their results: everything
    /// up to `index` is applied, entries that are not commands included. Also called after
    /// [`restore`](StateMachine::restore). Publish or store the changes here.
    fn applied(&mut self, index: Index) {
        let _ = index;
    }

    /// Returns the bytes that commands have allocated or copied far beyond their own length, since
    /// the last [`freeze`](StateMachine::freeze) or [`restore`](StateMachine::restore). They make a
    /// snapshot due, so that a short log of costly commands does not take long to replay.
    fn replay_bytes(&self) -> u64 {
        0
    }

    /// Whether the log's files stay on disk after a snapshot has covered them, also through
    /// restarts. [`Replica::history_after`](super::Replica::history_after) reads them. They stay
    /// until [`Replica::trim_history`](super::Replica::trim_history) removes them, or the log finds
    /// the disk full. Called at the start, and after each batch.
    fn wants_history(&self) -> bool {
        false
    }

    /// Takes a short step of work that does not change the state, such as freeing memory. Returns
    /// the time until the next call. With `None`, the next call follows the next batch.
    fn upkeep(&mut self) -> Option<Duration> {
        None
    }

    /// Returns the current state, to be written while [`StateMachine::apply`] goes on. No command
    /// is applied meanwhile, so it should be quick: for a large state, return a clone of a
    /// persistent map, or a read transaction of a database.
    fn freeze(&mut self) -> Box<dyn FrozenState>;

    /// Replaces the whole state by one that a [`FrozenState`] wrote, here or on another node. The
    /// bytes were verified.
    ///
    /// # Errors
    /// If the bytes are not such a state. The replica stops then.
    fn restore(&mut self, source: &mut dyn io::Read) -> io::Result<()>;
}

/// A state at one point of the log. Any closure with the signature of
/// [`write_to`](FrozenState::write_to) is one:
///
/// ```
/// # use std::io::Write;
/// # use raft_core::replica::FrozenState;
/// fn freeze(sum: u64) -> Box<dyn FrozenState> {
///     Box::new(move |sink: &mut dyn Write| sink.write_all(&sum.to_le_bytes()))
/// }
/// ```
pub trait FrozenState: Send {
    /// Writes the state. Runs on a thread of the blocking pool.
    ///
    /// # Errors
    /// Those of `sink`.
    fn write_to(self: Box<Self>, sink: &mut dyn io::Write) -> io::Result<()>;
}

impl<F: FnOnce(&mut dyn io::Write) -> io::Result<()> + Send> FrozenState for F {
    fn write_to(self: Box<Self>, sink: &mut dyn io::Write) -> io::Result<()> {
        self(sink)
    }
}
