//! A model of StatefulSets, volumes, Raft groups and slot moves, with the operator in its loop.
//!
//! Pods crash, volumes vanish, nodes are silent towards the operator, the map is stale, the status is
//! lost, and actions fail before or after their effect. The assertions use the true state, not the
//! observed one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fastrand::Rng;
use moon_plan::{
    Action, Cause, Claim, Facts, Finding, Leader, Load, Map, MapShard, NodeId, Observed, Phase, Pod, Problem,
    Record, Restore, Shard, ShardId, Standing, Step, Survivor, Trends, Wish, conditions, decide,
    held_template,
};

/// Fewer slots than the store has, so that a move takes a few ticks.
const SLOTS: u32 = 12;

/// The load of the whole cluster. `memory` is in units of one shard's limit.
#[derive(Clone, Copy, Default)]
pub struct Demand {
    pub memory: f64,
    pub writes: f64,
    pub reads: f64,
    pub is_hot: bool,
    /// Whether clients use commands over several slots.
    pub is_cross_slot: bool,
    /// Whether clients keep their connections to a shard that has left the services.
    pub lingers: bool,
}

pub struct Process {
    uid: u32,
    template: usize,
    may_found: bool,
    /// Whether its container runs without ever taking part in the group.
    is_mute: bool,
    pub is_running: bool,
    is_terminating: bool,
}

pub struct Volume {
    pub claim: Claim,
    pub has_data: bool,
    noted_number: Option<String>,
    noted_restoring: bool,
    noted_source: Option<String>,
}

#[derive(Default)]
pub struct Group {
    /// The size of the StatefulSet, and whether its nodes start without `--join`.
    set: Option<(u32, bool)>,
    pub pods: BTreeMap<NodeId, Process>,
    pub volumes: BTreeMap<NodeId, Volume>,
    pub number: Option<u64>,
    pub members: BTreeMap<NodeId, Standing>,
    pub leader: Option<NodeId>,
    pub slots: u32,
    /// Whether its own log has an id of the store. It keeps that id, and cannot get another.
    has_joined: bool,
    has_served: bool,
    /// Whether its pods have the label of the services.
    pub is_in_service: bool,
    /// The data that fits into a node of its StatefulSet.
    pub capacity: Option<u64>,
    /// When it left the map.
    left_at: Option<u64>,
    recovery: Restore,
}

impl Group {
    fn has_data(&self, node: NodeId) -> bool {
        self.volumes.get(&node).is_some_and(|volume| volume.has_data)
    }

    fn runs(&self, node: NodeId) -> bool {
        self.pods.get(&node).is_some_and(|pod| pod.is_running && !pod.is_terminating && !pod.is_mute)
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.runs(node) && self.has_data(node) && self.members.contains_key(&node)
    }

    fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().filter(|(_, it)| **it == Standing::Voter).map(|(node, _)| *node)
    }

    fn is_majority(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        2 * self.voters().filter(|node| counts(*node)).count() > self.voters().count()
    }

    fn has_quorum(&self) -> bool {
        self.is_majority(|node| self.is_up(node))
    }

    /// Whether a majority has data on volumes that nobody has deleted.
    fn is_durable(&self, without: Option<NodeId>) -> bool {
        self.is_majority(|node| {
            Some(node) != without && self.has_data(node) && self.volumes[&node].claim == Claim::Bound
        })
    }
}

pub struct World {
    seed: u64,
    random: Rng,
    now: u64,
    pub wish: Wish,
    pub demand: Demand,
    pub fault_percent: u32,
    /// Whether volumes may be lost beyond a minority.
    pub has_disasters: bool,
    /// For each template so far, whether its pods start.
    templates: Vec<bool>,
    /// A template whose pods run, and never become ready.
    pub mute_template: Option<usize>,
    /// A node whose pod never runs.
    pub unschedulable: Option<NodeId>,
    pub groups: BTreeMap<ShardId, Group>,
    pub map: Map,
    pub goal: BTreeMap<ShardId, u32>,
    older_map: Map,
    pub restore: Restore,
    restore_end: u64,
    /// Whether only a part of the backup is written, and the user has not accepted that.
    is_half_restored: bool,
    pub deleted: BTreeSet<ShardId>,
    pub record: Record,
    pub trends: Trends,
    pub step: Step,
    pub actions: Vec<Action>,
    /// The seconds for which no node answers the operator.
    pub blind_for: u32,
    /// The condition `Ready` of the last pass.
    pub ready: Finding,
    pub ignored: Finding,
    /// What the verdict of the nodes has.
    pub problems: Vec<Problem>,
}

impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let last: Vec<String> = self.actions.iter().rev().take(12).rev().map(Action::to_string).collect();
            eprintln!(
                "MOON_SEED={}, at {} s: {}\n{last:#?}\n{:?}",
                self.seed, self.now, self.step, self.record
            );
            for (id, group) in &self.groups {
                let claims: Vec<_> =
                    group.volumes.iter().map(|(node, it)| (node, it.claim, it.has_data)).collect();
                eprintln!("shard {id}: {:?} {claims:?}", group.members);
            }
        }
    }
}

impl World {
    pub fn new(seed: u64, wish: Wish) -> World {
        let first = MapShard { store_id: 0, slots: SLOTS, is_leaving: false };
        let map = Map { shards: [(0, first)].into(), ..Map::default() };
        World {
            seed,
            random: Rng::with_seed(!seed),
            now: 0,
            wish,
            demand: Demand::default(),
            fault_percent: 0,
            has_disasters: false,
            templates: vec![true],
            mute_template: None,
            unschedulable: None,
            groups: BTreeMap::new(),
            older_map: map.clone(),
            map,
            goal: [(0, SLOTS)].into(),
            restore: Restore::Absent,
            restore_end: 0,
            is_half_restored: false,
            deleted: BTreeSet::new(),
            record: Record::default(),
            trends: Trends::default(),
            step: Step::Idle,
            actions: Vec::new(),
            blind_for: 0,
            problems: Vec::new(),
            ready: (None, Cause::new("", "")),
            ignored: (None, Cause::new("", "")),
        }
    }

    pub fn change_template(&mut self, works: bool) {
        self.templates.push(works);
    }

    /// Deletes the resource, and creates it again. The status is lost, and the pods begin to stop.
    pub fn recreate_resource(&mut self) {
        // If no claim is left to show that there was a cluster, the new resource is a new cluster.
        let is_proof = |it: &Volume| it.noted_number.is_some() && it.claim != Claim::Terminating;
        let mut groups = self.groups.iter().filter(|(id, _)| !self.deleted.contains(id));
        if !groups.any(|(_, group)| group.volumes.values().any(is_proof)) && self.has_lost_a_majority() {
            return;
        }
        for group in self.groups.values_mut() {
            (group.set, group.is_in_service) = (None, false);
        }
        (self.record, self.trends, self.restore) = Default::default();
    }

    /// The status is lost, and all other objects stay.
    pub fn drop_status(&mut self) {
        // As above: something must be left of the cluster.
        if !self.has_lost_a_majority() || self.groups.values().any(|it| it.is_in_service && it.has_quorum()) {
            (self.record, self.trends) = Default::default();
        }
    }

    /// Runs the command with which a message ends.
    pub fn consent(&mut self, message: &str) {
        let (command, value) = message.rsplit_once('=').expect(message);
        let is_number = command.ends_with("accept-cluster-number");
        *(if is_number { &mut self.wish.accepted_number } else { &mut self.wish.consent }) =
            Some(value.to_owned());
    }

    pub fn has_lost_a_majority(&self) -> bool {
        let mut groups = self.groups.iter().filter(|(id, _)| !self.deleted.contains(id));
        groups.any(|(_, group)| group.number.is_some() && !group.is_durable(None))
    }

    /// Runs until the operator has been idle for longer than the delays of autoscaling, and asserts
    /// that the cluster is as wished.
    pub fn settle(&mut self) {
        let (end, mut idle) = (self.now + 2000, 0);
        while idle < 15 {
            self.tick();
            idle = if self.step == Step::Idle { idle + 1 } else { 0 };
            assert!(self.now < end, "the operator does not converge");
        }
        let observed = Observed::default();
        let facts = Facts { wish: &self.wish, record: &self.record, observed: &observed };
        assert_eq!(self.record.shards.len(), facts.wanted_shards() as usize);
        assert!(self.record.shards.keys().eq(self.map.shards.keys()));
        for (id, group) in self.groups.iter().filter(|(id, _)| !self.record.shards.contains_key(id)) {
            let is_in_use = |it: &Volume| matches!(it.claim, Claim::Pending | Claim::Bound | Claim::Lost);
            assert!(group.set.is_none() && !group.volumes.values().any(is_in_use), "shard {id} is left over");
        }
        let size = self.wish.voters + facts.wanted_replicas();
        for id in self.record.shards.keys() {
            let group = &self.groups[id];
            assert!(self.record.serves(*id) && group.slots > 0);
            assert!(group.voters().eq(0..self.wish.voters), "{:?}", group.members);
            assert!(group.members.keys().copied().eq(0..size), "{:?}", group.members);
            assert!(group.pods.keys().copied().eq(0..size) && group.volumes.keys().copied().eq(0..size));
            assert!(group.pods.values().all(|pod| pod.template == self.templates.len() - 1));
        }
    }

    /// One second: a fault, Kubernetes and the store, and one pass of the operator.
    pub fn tick(&mut self) {
        self.now += 1;
        if self.fails() {
            self.break_something();
        }
        for id in self.groups.keys().copied().collect::<Vec<_>>() {
            self.run_kubernetes(id);
            self.run_raft(id);
        }
        self.move_a_slot();
        if self.record.shards.is_empty() {
            // A name of which nothing is left is free again. A restarted node has no stale map.
            self.groups.retain(|id, group| !group.volumes.is_empty() || self.map.shards.contains_key(id));
            self.deleted.retain(|id| self.groups.contains_key(id));
            self.older_map = self.map.clone();
        }
        if self.restore == Restore::Running && self.now >= self.restore_end {
            (self.restore, self.is_half_restored) = (Restore::Complete, false);
        }
        if self.fails() && self.fails() {
            // The operator is killed.
            self.trends = Trends::default();
            return;
        }
        let observed = self.observe();
        self.blind_for = self.blind_for.saturating_sub(1);
        let (wish, record) = (self.wish.clone(), self.record.clone());
        let facts = Facts { wish: &wish, record: &record, observed: &observed };
        self.trends.update(facts, Duration::from_secs(self.now));
        self.apply_objects(held_template(facts, &self.trends).is_some());
        self.step = decide(facts, &self.trends);
        [self.ready, .., self.ignored] = conditions(facts, &self.trends);
        self.check_ready();
        if let Step::Act(action) = self.step.clone()
            && !self.fails()
        {
            self.actions.push(action.clone());
            self.execute(action);
        }
    }

    /// Asserts that the condition `Ready` is true of the store.
    fn check_ready(&self) {
        let mut formed = self.record.shards.iter().filter(|(_, entry)| entry.phase.is_formed());
        let leads = |(id, _): (&ShardId, _)| self.groups.get(id).is_some_and(|it| it.leader.is_some());
        match &*self.ready.1.reason {
            "Serving" => assert!(self.record.serves(0) && formed.all(leads), "it is not ready"),
            "NoLeader" | "NoMajority" | "ShardLost" | "PodsNotRunning" => {
                assert!(!formed.all(leads), "all shards serve: {:?}", self.ready);
            }
            _ => {}
        }
    }

    fn fails(&mut self) -> bool {
        self.random.u32(..100) < self.fault_percent
    }

    fn break_something(&mut self) {
        let Some(id) = self.random.choice(self.record.shards.keys().copied()) else { return };
        let Some(group) = self.groups.get_mut(&id) else { return };
        let Some(node) = self.random.choice(group.pods.keys().copied()) else { return };
        // With fewer than three voters, any loss is the loss of a majority.
        let all_durable = group.members.keys().all(|it| {
            group.has_data(*it) && group.volumes[it].claim == Claim::Bound && group.voters().count() > 2
        });
        let may_lose = self.has_disasters || all_durable;
        let (Some(pod), Some(volume)) = (group.pods.get_mut(&node), group.volumes.get_mut(&node)) else {
            return;
        };
        match self.random.u8(..12) {
            0 if may_lose => volume.claim = Claim::Terminating,
            1 if may_lose => (volume.claim, volume.has_data, pod.is_running) = (Claim::Lost, false, false),
            2 if may_lose => (volume.has_data, pod.is_running) = (false, false),
            3 => group.pods.values_mut().for_each(|pod| pod.is_running = false),
            4..7 => pod.is_terminating = true,
            _ => pod.is_running = false,
        }
    }

    fn run_kubernetes(&mut self, id: ShardId) {
        let group = self.groups.get_mut(&id).unwrap();
        let (size, may_found) = group.set.unwrap_or_default();
        group.pods.retain(|_, pod| !pod.is_terminating || self.random.bool());
        group
            .volumes
            .retain(|node, volume| volume.claim != Claim::Terminating || group.pods.contains_key(node));
        for (node, pod) in &mut group.pods {
            pod.is_terminating |= *node >= size;
            let volume = group.volumes.get_mut(node).unwrap();
            if volume.claim == Claim::Pending {
                volume.claim = Claim::Bound;
            }
            if !pod.is_running
                && self.templates[pod.template]
                && self.unschedulable != Some(*node)
                && volume.claim != Claim::Lost
                && self.random.bool()
            {
                (pod.is_running, pod.may_found) = (true, may_found);
            }
        }
        for node in 0..size {
            if !group.pods.contains_key(&node) && self.random.bool() {
                let template = self.templates.len() - 1;
                group.pods.insert(
                    node,
                    Process {
                        uid: self.now as u32,
                        template,
                        may_found,
                        is_mute: self.mute_template == Some(template),
                        is_running: false,
                        is_terminating: false,
                    },
                );
                group.volumes.entry(node).or_insert(Volume {
                    claim: Claim::Pending,
                    has_data: false,
                    noted_number: None,
                    noted_restoring: false,
                    noted_source: None,
                });
            }
        }
        for volume in group.volumes.values_mut().filter(|volume| volume.claim == Claim::Retired) {
            volume.claim = if self.random.u8(..20) == 0 { Claim::Expired } else { Claim::Retired };
        }
    }

    fn run_raft(&mut self, id: ShardId) {
        let group = self.groups.get_mut(&id).unwrap();
        let (size, _) = group.set.unwrap_or_default();
        let is_founder = |node| group.runs(node) && group.pods[&node].may_found && !group.has_data(node);
        if size > 0 && (0..size).all(is_founder) {
            assert!(!group.has_served && !group.has_joined, "shard {id} is founded a second time");
            group.number = Some(self.now);
            group.members = (0..size).map(|node| (node, Standing::Voter)).collect();
            group.volumes.values_mut().for_each(|volume| volume.has_data = true);
            group.slots = if id == 0 && self.map.shards.len() == 1 { SLOTS } else { 0 };
        }
        if !group.has_quorum() {
            group.leader = None;
            return;
        }
        if !group.leader.is_some_and(|node| group.is_up(node) && group.members[&node] == Standing::Voter) {
            let candidates: Vec<NodeId> = group.voters().filter(|node| group.is_up(*node)).collect();
            group.leader = self.random.choice(candidates);
        }
        for (node, standing) in group.members.clone() {
            if !group.runs(node) || self.random.bool() {
                continue;
            }
            if group.has_data(node) && standing == Standing::CatchingUp {
                group.members.insert(node, Standing::Voter);
            }
            group.volumes.get_mut(&node).unwrap().has_data = true;
        }
    }

    fn move_a_slot(&mut self) {
        let leads = |id: &ShardId| self.groups.get(id).is_some_and(|group| group.leader.is_some());
        if !leads(&0) {
            return;
        }
        let surplus = |id: &ShardId| i64::from(self.map.shards[id].slots) - i64::from(self.goal[id]);
        let from = self.goal.keys().copied().find(|id| surplus(id) > 0);
        let to = self.goal.keys().copied().find(|id| surplus(id) < 0);
        if let Some((from, to)) = from.zip(to) {
            let is_possible = leads(&from) && leads(&to);
            self.map.problem = if is_possible { "" } else { "a shard has no leader" }.to_owned();
            for (id, change) in [(from, -1), (to, 1)].into_iter().filter(|_| is_possible) {
                let group = self.groups.get_mut(&id).unwrap();
                group.slots = group.slots.strict_add_signed(change);
                self.map.shards.get_mut(&id).unwrap().slots = group.slots;
                self.map.version += 1;
            }
        } else if self.map.is_moving {
            for (id, _) in self.map.shards.iter().filter(|(_, shard)| shard.is_leaving) {
                self.groups.entry(*id).or_default().left_at = Some(self.now);
            }
            self.map.shards.retain(|_, shard| !shard.is_leaving);
            self.goal.retain(|id, _| self.map.shards.contains_key(id));
            self.map.is_moving = false;
            self.map.version += 1;
        }
    }

    fn set_goal(&mut self) {
        let staying = self.map.shards.values().filter(|shard| !shard.is_leaving).count() as u32;
        let slots = |shard: &MapShard| if shard.is_leaving { 0 } else { SLOTS / staying };
        self.goal = self.map.shards.iter().map(|(id, shard)| (*id, slots(shard))).collect();
        self.map.is_moving = true;
        self.map.version += 1;
    }

    fn apply_objects(&mut self, keeps_templates: bool) {
        for (id, group) in self.groups.iter_mut().filter(|_| !self.record.shards.is_empty()) {
            let entry = self.record.shards.get(id);
            let may_leave = entry.is_some_and(|it| it.phase == Phase::Leaving || it.repair.is_some());
            let is_dropped = group.is_in_service && !self.record.serves(*id) && group.has_quorum();
            assert!(!is_dropped || may_leave, "shard {id} is taken out of service");
            group.is_in_service = self.record.serves(*id);
        }
        for (id, entry) in self.record.shards.iter().filter(|(_, entry)| entry.phase != Phase::Removed) {
            let group = self.groups.entry(*id).or_default();
            assert!(!self.deleted.contains(id), "the name of shard {id} is used again");
            let before = group.set.map_or(0, |(size, _)| size);
            let dropped = group.voters().find(|node| (entry.size..before).contains(node));
            assert_eq!(dropped, None, "a voter of shard {id} loses its pod");
            if !keeps_templates || group.set.is_none() {
                group.capacity = self.wish.capacity;
            }
            group.set = Some((entry.running_size(), entry.phase == Phase::Founding));
            for volume in group.volumes.values_mut().filter(|_| entry.number.is_some()) {
                volume.noted_number.clone_from(&entry.number);
                volume.noted_restoring = self.record.is_restoring;
                volume.noted_source.clone_from(&self.record.filled_by);
            }
            if self.record.serves(*id) && entry.number.is_some() {
                assert!(self.map.shards.contains_key(id), "clients reach shard {id} outside the map");
                assert_ne!(self.restore, Restore::Running, "the restore overwrites the keys of clients");
                assert!(!self.is_half_restored, "clients get a part of the backup");
                group.has_served = true;
            }
        }
    }

    /// A second operator has read this record some seconds ago, and applies its StatefulSets now.
    pub fn apply_late(&mut self, record: &Record) {
        for (id, entry) in record.shards.iter().filter(|(_, entry)| entry.phase != Phase::Removed) {
            let group = self.groups.entry(*id).or_default();
            // The claims of a removed shard are kept far longer than a pass takes.
            if !self.deleted.contains(id) || group.volumes.values().any(|it| it.claim == Claim::Retired) {
                group.set = Some((entry.size, entry.phase == Phase::Founding));
            }
        }
    }

    pub fn observe(&mut self) -> Observed {
        let mut shards = BTreeMap::new();
        for id in self.groups.keys().copied().collect::<Vec<_>>() {
            let is_cut_off = self.blind_for > 0 || self.fails() && self.fails();
            let silent: Vec<NodeId> = (0..8).filter(|_| is_cut_off || self.fails() && self.fails()).collect();
            let group = &self.groups[&id];
            let is_ready = |node: NodeId| {
                let is_caught_up = group.members.get(&node) != Some(&Standing::CatchingUp);
                group.leader.is_some() && group.is_up(node) && is_caught_up && !silent.contains(&node)
            };
            let pod = |(node, pod): (&NodeId, &Process)| {
                let is_current = pod.template == self.templates.len() - 1;
                let (is_running, is_terminating) = (pod.is_running, pod.is_terminating);
                let passes_probe = group.leader.is_some() && group.is_up(*node);
                let is_empty = group.runs(*node) && !group.has_data(*node) && !silent.contains(node);
                let is_ready = is_ready(*node);
                (
                    *node,
                    Pod {
                        uid: pod.uid,
                        is_current,
                        is_running,
                        is_ready,
                        passes_probe,
                        is_empty,
                        is_terminating,
                    },
                )
            };
            let share = f64::from(group.slots) / f64::from(SLOTS);
            let Demand { memory, writes, reads, is_hot, is_cross_slot, lingers } = self.demand;
            let leader = group.leader.filter(|node| is_ready(*node)).map(|node| Leader {
                node,
                number: format!("{:x}", group.number.unwrap()),
                members: group.members.clone(),
                keys: u64::from(group.has_served || self.is_half_restored),
                data_bytes: (1000.0 * memory * share) as u64,
                slots: (group.has_joined || id == 0 && self.map.is_enabled && group.slots > 0)
                    .then_some(group.slots),
                load: Load {
                    memory: memory * share,
                    writes: Some(if is_hot { writes * f64::from(id == 0) } else { writes * share }),
                    reads: Some(reads * share),
                    busiest_slot: 7,
                    busiest_share: if is_hot { 0.9 } else { 0.01 },
                },
            });
            let pods = group.pods.iter().map(pod).collect();
            let claims = group.volumes.iter().map(|(node, volume)| (*node, volume.claim)).collect();
            let noted_number = group.volumes.values().find_map(|volume| volume.noted_number.clone());
            let noted_restoring = group.volumes.values().any(|volume| volume.noted_restoring);
            let is_blind = leader.is_none() && silent.iter().any(|node| group.runs(*node));
            let survivor = group.members.keys().find(|node| group.is_up(**node) && !silent.contains(node));
            let shard = Shard {
                has_set: group.set.is_some(),
                set_size: group.set.map_or(0, |(size, _)| size),
                capacity: group.set.and(group.capacity),
                is_in_service: group.is_in_service && group.pods.values().any(|pod| !pod.is_terminating),
                blindness: is_blind.then(|| Cause::new("NodesSilent", "no answer")),
                says_no_majority: survivor.is_some() && !group.has_quorum(),
                survivor: survivor.map(|node| Survivor { node: *node, index: 7 }),
                recovery: group.recovery,
                obstacle: (self.unschedulable.filter(|node| group.pods.contains_key(node)))
                    .map(|_| Cause::new("Unschedulable", "no machine has room")),
                clients: u64::from(lingers && leader.is_some()),
                has_cross_slot_commands: is_cross_slot && group.pods.keys().any(|node| is_ready(*node)),
                noted_source: group.volumes.values().find_map(|volume| volume.noted_source.clone()),
                pods,
                claims,
                noted_number,
                noted_restoring,
                leader,
                ..Shard::default()
            };
            if shard != Shard::default() {
                shards.insert(id, shard);
            }
        }
        if !self.fails() && self.random.bool() {
            self.older_map = self.map.clone();
        }
        let map = if self.fails() { self.older_map.clone() } else { self.map.clone() };
        let answers = shards.get(&0).is_some_and(|shard| shard.leader.is_some());
        let is_obsolete = self.restore == Restore::Running && self.wish.restore.is_none();
        let restore = if is_obsolete { Restore::Obsolete } else { self.restore };
        let problems = answers.then(|| self.problems.clone());
        Observed { shards, problems, map: answers.then_some(map), restore, ..Observed::default() }
    }

    fn execute(&mut self, action: Action) {
        match action {
            Action::Record { record, reason, .. } => {
                self.is_half_restored &= reason != "RestoreCancelled";
                let is_given_up =
                    |id: &ShardId| reason == "GiveUpShard" && record.shards[id].repair.is_some();
                for (id, group) in self.groups.iter_mut().filter(|(id, _)| is_given_up(id)) {
                    assert!(group.volumes.values().all(|it| !it.has_data), "shard {id} has data");
                    (group.has_served, group.has_joined) = (false, false);
                }
                self.record = record;
            }
            Action::EnableSharding => {
                let is_allowed = self.wish.sharding.unwrap_or(!self.demand.is_cross_slot);
                assert!(is_allowed || self.map.is_enabled, "sharding breaks the clients");
                self.map.is_enabled = true;
            }
            Action::RestartShard(id) => {
                self.groups.get_mut(&id).unwrap().pods.values_mut().for_each(|pod| pod.is_terminating = true);
            }
            Action::StartRecovery(id, node) => {
                let group = self.groups.get_mut(&id).unwrap();
                assert!(group.pods.is_empty() && group.has_data(node));
                group.members = [(node, Standing::Voter)].into();
                (group.number, group.recovery) = (Some(self.now), Restore::Complete);
            }
            Action::DeleteRecovery(id) => self.groups.get_mut(&id).unwrap().recovery = Restore::Absent,
            Action::ReplaceShard { id, store_id, through } => {
                assert!(through != id && store_id == self.map.shards[&id].store_id);
                let group = self.groups.get_mut(&id).unwrap();
                (group.has_joined, group.slots) = (true, self.map.shards[&id].slots);
            }
            Action::ReopenSlots(_) => {
                self.map.closed_slots = None;
                self.map.version += 1;
            }
            Action::AddShard(id) => {
                assert!(self.map.is_enabled && !self.deleted.contains(&id));
                // The store refuses a shard that has left.
                if std::mem::replace(&mut self.groups.get_mut(&id).unwrap().has_joined, true) {
                    return;
                }
                let shard = MapShard { store_id: u64::from(id) + 100, ..MapShard::default() };
                self.map.shards.entry(id).or_insert(shard);
                self.goal.entry(id).or_insert(0);
                self.map.version += 1;
            }
            Action::Rebalance => self.set_goal(),
            Action::DrainShard(id, store_id) => {
                assert!(id != 0 && store_id == u64::from(id) + 100 && !self.record.serves(id));
                if let Some(shard) = self.map.shards.get_mut(&id) {
                    shard.is_leaving = true;
                    self.set_goal();
                }
            }
            Action::DeleteShard(id) => {
                let patches = if self.fails() { self.random.usize(1..4) } else { usize::MAX };
                let group = self.groups.get_mut(&id).unwrap();
                assert!(group.slots == 0 && !self.map.shards.contains_key(&id), "shard {id} is in use");
                let drain = self.wish.drain_limit.as_secs().min(60);
                assert!(
                    group.left_at.is_none_or(|time| self.now >= time + drain),
                    "shard {id} has not drained"
                );
                for volume in
                    group.volumes.values_mut().filter(|it| it.claim != Claim::Terminating).take(patches)
                {
                    volume.claim = Claim::Retired;
                    self.deleted.insert(id);
                }
                if patches == usize::MAX {
                    group.set = None;
                    self.deleted.insert(id);
                }
            }
            Action::StartRestore => {
                assert!(!self.groups[&0].has_served, "the restore overwrites the keys of clients");
                (self.restore, self.is_half_restored) = (Restore::Running, true);
                self.restore_end = self.now + self.random.u64(3..20);
            }
            Action::StopRestore => self.restore = Restore::Absent,
            _ => self.execute_at_node(&action),
        }
    }

    fn execute_at_node(&mut self, action: &Action) {
        let is_interrupted = self.fails();
        let (Action::RestartPod(id, node)
        | Action::Transfer(id, node)
        | Action::ReplaceVolume(id, node)
        | Action::DeleteClaim(id, node)
        | Action::AddLearner(id, node)
        | Action::Promote(id, node)
        | Action::Demote(id, node)
        | Action::RemoveMember(id, node)) = *action
        else {
            unreachable!("{action} names no node")
        };
        let group = self.groups.get_mut(&id).unwrap();
        let (had_quorum, is_alone) = (group.has_quorum(), group.voters().count() == 1);
        let may_pause = is_alone || self.record.shards.get(&id).is_some_and(|it| it.phase == Phase::Founding);
        match action {
            Action::RestartPod(..) => {
                assert!(may_pause || group.leader != Some(node), "the leader is restarted");
                group.pods.get_mut(&node).unwrap().is_terminating = true;
            }
            Action::Transfer(..) => {
                assert!(group.is_up(node) && group.members[&node] == Standing::Voter);
                group.leader = Some(node);
            }
            Action::ReplaceVolume(..) => {
                let is_spare = had_quorum && group.leader != Some(node);
                assert!(is_spare || !group.runs(node), "one of the last copies is replaced");
                let volume = group.volumes.get_mut(&node).unwrap();
                assert_ne!(volume.claim, Claim::Bound);
                volume.claim = Claim::Terminating;
                group.pods.get_mut(&node).unwrap().is_terminating |= !is_interrupted;
            }
            Action::DeleteClaim(..) => {
                assert!(self.deleted.contains(&id) || !group.members.contains_key(&node));
                group.volumes.get_mut(&node).unwrap().claim = Claim::Terminating;
            }
            Action::AddLearner(..) => assert_eq!(group.members.insert(node, Standing::Learner), None),
            Action::Promote(..) => drop(group.members.insert(node, Standing::CatchingUp)),
            Action::Demote(..) => {
                assert_ne!(group.leader, Some(node));
                group.members.insert(node, Standing::Learner);
                // To the operator, a silent voter looks like a dead one. The store refuses.
                if !group.has_quorum() {
                    group.members.insert(node, Standing::Voter);
                }
            }
            _ => assert_eq!(group.members.remove(&node), Some(Standing::Learner)),
        }
        let is_allowed = may_pause && matches!(action, Action::RestartPod(..));
        assert!(group.has_quorum() || !had_quorum || is_allowed, "{action} takes the majority away");
    }
}
