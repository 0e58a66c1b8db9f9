//! Starts a replica: reads its directory, makes its handle, and starts its agent.

use std::sync::Arc;

use fiber_runtime::sync::channel;

use crate::core::Membership;
use crate::members::{Conf, facts};
use crate::wal::Disk;

use super::agent::Agent;
use super::config::ReplicaConfig;
use super::error::ReplicaError;
use super::event::ReplicaEvent;
use super::handle::{Replica, StopWhenDropped};
use super::loading::LoadProgress;
use super::origin::Origin;
use super::pending::Gauge;
use super::prepared::Prepared;
use super::roster::Roster;
use super::shared::Shared;
use super::state_machine::StateMachine;
use super::transport::Transport;

impl<S: StateMachine> Replica<S> {
    /// Starts the node in `config.dir`. Must be called in a fiber. The state machine must be in its
    /// initial state: the snapshot is loaded and all entries after it are applied again. See
    /// [`StateMachine::durable_index`] for a state on a disk.
    ///
    /// With an empty or damaged directory, the node first asks the others. A new cluster begins
    /// when all voters of `config` answer and none has data. If the cluster exists, the node gets
    /// its data back, and votes only after that. [`ReplicaStatus::situation`] says what it waits
    /// for. An existing log has its own list of members: see [`Replica::change_members`].
    ///
    /// # Errors
    /// If the settings are invalid, the directory is in use or refused, or it is damaged and no
    /// other node is known. If it is empty, and there is no [`Transport::inquirer`] to ask the
    /// others. [`Replica::wait_fatal`] reports a refusal that needs the others.
    ///
    /// [`ReplicaStatus::situation`]: super::ReplicaStatus::situation
    pub fn start<D: Disk>(
        config: ReplicaConfig,
        machine: S,
        disk: Arc<D>,
        transport: Arc<dyn Transport>,
    ) -> Result<Replica<S>, ReplicaError> {
        Replica::start_among(Membership::of_voters(&config.core.voters), config, machine, disk, transport)
    }

    /// As [`Replica::start`], for a node that is to become a member of an existing cluster. It
    /// waits until a leader sends it the log, and the voters of the configuration are ignored. Use
    /// it for later starts of the node, too.
    ///
    /// # Errors
    /// As [`Replica::start`].
    pub fn join<D: Disk>(
        config: ReplicaConfig,
        machine: S,
        disk: Arc<D>,
        transport: Arc<dyn Transport>,
    ) -> Result<Replica<S>, ReplicaError> {
        Replica::start_among(Membership::default(), config, machine, disk, transport)
    }

    /// Refuses an empty directory if the others cannot be asked whether it replaces a lost one.
    fn start_among<D: Disk>(
        founders: Membership,
        config: ReplicaConfig,
        machine: S,
        disk: Arc<D>,
        transport: Arc<dyn Transport>,
    ) -> Result<Replica<S>, ReplicaError> {
        let is_alone = facts::ids(&founders) == [config.core.id];
        let prepared = Replica::prepare(Origin::new(founders), config, machine, disk)?;
        let is_empty = prepared.storage.is_none() && prepared.damage.is_none();
        if is_empty && !is_alone && transport.clone().inquirer().is_none() {
            let reason = "the directory is empty, and the transport cannot ask whether this node had data. \
                          Implement `Transport::inquirer`, or use `Replica::start_from` for the first start";
            return Err(ReplicaError::Config(reason.to_owned()));
        }
        prepared.start(transport)
    }

    /// As [`Replica::start`]. A new directory begins with `origin`; an existing one must not
    /// contradict it. Without a [`Transport::inquirer`], the caller vouches for `origin`: after the
    /// loss of a directory, it must have the [`Origin::forgotten_term`].
    ///
    /// # Errors
    /// As [`Replica::start`], and if the directory belongs to a cluster with another name.
    pub fn start_from<D: Disk>(
        origin: Origin,
        config: ReplicaConfig,
        machine: S,
        disk: Arc<D>,
        transport: Arc<dyn Transport>,
    ) -> Result<Replica<S>, ReplicaError> {
        Replica::prepare(origin, config, machine, disk)?.start(transport)
    }

    /// Reads the directory as [`Replica::start_from`] does. The node does not take part before
    /// [`Prepared::start`].
    ///
    /// # Errors
    /// As [`Replica::start_from`]. A refused directory does not change.
    pub fn prepare<D: Disk>(
        origin: Origin,
        config: ReplicaConfig,
        machine: S,
        disk: Arc<D>,
    ) -> Result<Prepared<S, D>, ReplicaError> {
        Replica::prepare_showing(origin, config, machine, disk, LoadProgress::default())
    }

    /// As [`Replica::prepare`]. `progress` shows what the node loads, during this call and as long
    /// as the replica runs.
    ///
    /// # Errors
    /// As [`Replica::prepare`].
    pub fn prepare_showing<D: Disk>(
        origin: Origin,
        config: ReplicaConfig,
        machine: S,
        disk: Arc<D>,
        progress: LoadProgress,
    ) -> Result<Prepared<S, D>, ReplicaError> {
        Prepared::new(origin, config, machine, disk, progress, None)
    }
}

impl<S: StateMachine, D: Disk> Prepared<S, D> {
    /// Starts the node. Must be called in a fiber.
    ///
    /// # Errors
    /// As [`Replica::start`].
    pub fn start(mut self, transport: Arc<dyn Transport>) -> Result<Replica<S>, ReplicaError> {
        let config = self.config.clone();
        let (events, inbox) = channel::bounded(config.max_queued_events);
        let nudger = events.clone();
        // If the queue is full, the owner will check the marks anyway.
        let nudge = Box::new(move || drop(nudger.try_send(ReplicaEvent::Nudge)));
        let gauge = Gauge::new(config.max_pending_commands, config.max_pending_bytes);
        let shared =
            Arc::new(Shared::new(config.core.id, self.is_witness, gauge, self.progress.clone(), nudge));
        transport.advertise(config.core.id, None);
        let guard = self.guard.take().or_else(|| {
            let inquirer = transport.clone().inquirer()?;
            Some((Arc::new(Roster::new(self.conf(), config.dir.clone(), self.disk.clone())), inquirer))
        });
        let spans = self.spans.clone();
        let opened = Arc::default();
        let replica =
            Replica { shared, config, events, opened, guard, transport, spans, forwards: false, _last: None };
        let last = Arc::new(StopWhenDropped(replica.shared.clone()));
        if replica.guard.is_some() {
            Agent::start(replica.clone(), self, inbox)?;
        } else if let Some(error) = self.damage.take() {
            return Err(error);
        } else {
            self.launch(&replica, inbox, None)?;
        }
        Ok(Replica { _last: Some(last), ..replica })
    }

    /// What the origin and the settings say. The transport adds the addresses.
    fn conf(&self) -> Conf {
        let Prepared { origin, config, .. } = self;
        let nodes = facts::ids(&origin.members).into_iter().chain([config.core.id]);
        Conf {
            id: config.core.id,
            name: origin.cluster.clone(),
            nodes: nodes.map(|id| (id, Vec::new())).collect(),
            founders: Some(origin.members.clone()),
            application: origin.application,
            is_witness: self.is_witness,
            joins: origin.members.get(config.core.id).is_none() || origin.forgotten_term > 0,
            is_forced: config.vote_without_data.is_some(),
            occasion: config.vote_without_data,
            ..Conf::default()
        }
    }
}
