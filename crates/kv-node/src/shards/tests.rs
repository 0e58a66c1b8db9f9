//! Three shards in the simulator. Slots move back and forth, while leaders crash or are cut off and
//! messages are lost, repeated or late, before and after each kind of step.
//!
//! No slot may ever be served by two shards, and each key must be linearizable.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::{spawn, time};
use kv_protocol::command::{APPLICATION_VERSION, Call, Error, Program, Refusal, Reply};
use kv_protocol::slots::{self, Map, ShardId, Slots, slot};

use super::{BusySlot, Leaders, Port, ShardTask, Shards, command, word};
use crate::group::testing::{Network, Record, below, check, millis, numbers};
use crate::group::{Answer, Answers, Group, RequestOptions};
use crate::testing::simulation;

thread_local! {
    /// A fault on purpose: a frozen source thaws without the decision of its target.
    pub(super) static THAWS_BY_TIMER: Cell<bool> = const { Cell::new(false) };
}

const KEYS: [&str; 4] = ["a", "b", "c", "d"];

/// Keys that nobody changes. They fill more than one part.
const FILLERS: usize = 24;

const CHAOS: Duration = Duration::from_secs(12);

struct World {
    shards: Vec<Arc<Network>>,
    splits_requests: bool,
    is_calm: AtomicBool,
    history: Mutex<Vec<Record>>,
    /// For each shard: the newest index that a node has applied, and the slots that it serves then.
    served: Mutex<Vec<(u64, Slots)>>,
    problem: Mutex<Option<String>>,
    /// The kinds of steps that have met a fault.
    disturbed: Mutex<BTreeSet<String>>,
}

#[derive(Clone)]
struct Node {
    world: Arc<World>,
    shard: ShardId,
    group: Arc<Group>,
}

impl World {
    fn node(self: &Arc<Self>, shard: ShardId, group: Arc<Group>) -> Node {
        Node { world: Arc::clone(self), shard, group }
    }

    /// Starts the fibers that each node has.
    fn serve(self: &Arc<Self>, shard: ShardId, group: Arc<Group>) {
        self.node(shard, group).shards().start();
    }

    /// A node that takes itself for the leader of a shard.
    fn leader(&self, shard: ShardId) -> Option<Arc<Group>> {
        let mut nodes = self.shards[usize::from(shard)].nodes();
        nodes.retain(|node| node.leads());
        (!nodes.is_empty()).then(|| nodes.swap_remove(below(nodes.len())))
    }

    fn any_node(self: &Arc<Self>) -> Node {
        loop {
            let shard = below(3);
            let index = below(3);
            if let Some(group) = self.shards[shard].nodes().get(index) {
                return self.node(shard as ShardId, Arc::clone(group));
            }
        }
    }

    /// Crashes the leader of a shard or cuts it off, for a while.
    fn strike(self: &Arc<Self>, shard: ShardId) {
        let world = Arc::clone(self);
        let network = Arc::clone(&self.shards[usize::from(shard)]);
        let Some(id) = self.leader(shard).map(|leader| leader.config.id) else { return };
        self.watch();
        if below(2) == 0 {
            *network.cut_off.lock().unwrap() = Some(id);
        } else if network.nodes().len() == 3 {
            network.crash(id);
        }
        let repair = move || {
            time::sleep(millis(100, 1200));
            network.cut_off.lock().unwrap().take_if(|cut| *cut == id);
            id
        };
        let network = Arc::clone(&self.shards[usize::from(shard)]);
        let is_down = !network.nodes().iter().any(|node| node.config.id == id);
        spawn(move || {
            let id = repair();
            if is_down && !network.nodes().iter().any(|node| node.config.id == id) {
                world.serve(shard, network.start_node(id));
            }
        })
        .detach();
    }

    /// Notes it if two shards serve one slot.
    fn watch(&self) {
        let mut served = self.served.lock().unwrap();
        for (shard, node) in
            self.shards.iter().enumerate().flat_map(|(id, it)| it.nodes().into_iter().map(move |it| (id, it)))
        {
            let index = node.store.view().published();
            if let Some(routes) = node.store.routes().filter(|_| index > served[shard].0) {
                served[shard] = (index, routes.own.served());
            }
        }
        for (one, other) in [(0, 1), (0, 2), (1, 2)] {
            let both = served[one].1.within(&served[other].1);
            if !both.is_empty() {
                self.problem.lock().unwrap().get_or_insert(format!("shards {one} and {other} serve {both}"));
            }
        }
    }

    /// Has the leader of a shard execute programs.
    fn execute(&self, shard: ShardId, batch: &[Program], options: RequestOptions) -> Vec<Answer<Program>> {
        loop {
            time::sleep(millis(1, 6));
            let no_leader = Err(Error::refused(Refusal::NoLeader));
            match self.leader(shard).map_or(no_leader, |leader| leader.execute(batch, options)) {
                Ok(answers) => return answers,
                Err(Error::NotExecuted { .. }) if time::now() < options.deadline => {
                    time::sleep(millis(10, 30))
                }
                Err(error) => return vec![Err(error); batch.len()],
            }
        }
    }
}

/// The kind of a program that changes a record of the shards.
fn step_of(program: &Program) -> Option<String> {
    match &program.calls().first()?.words[..] {
        [name, step, ..] if name == "shardstep" => {
            Some(String::from_utf8_lossy(step).split('"').nth(1)?.to_owned())
        }
        [name, _, ..] if name == "shardmap" || name == "shardcopy" => {
            Some(String::from_utf8_lossy(name).into_owned())
        }
        _ => None,
    }
}

impl Node {
    fn shards(&self) -> Arc<Shards> {
        Shards::new(&self.group, Arc::new(self.clone()), self.world.splits_requests)
    }
}

impl Leaders for Node {
    fn run_here(&self, batch: &[Program], &options: &RequestOptions) -> Answers {
        self.run_there(self.shard, batch, options).into()
    }

    fn run_there(&self, shard: ShardId, batch: &[Program], options: RequestOptions) -> Vec<Answer<Program>> {
        let world = &self.world;
        let step = step_of(&batch[batch.len() - 1]).filter(|_| !world.is_calm.load(Ordering::SeqCst));
        let fault = if step.is_some() { below(40) } else { usize::MAX };
        world.disturbed.lock().unwrap().extend(step.filter(|_| fault < 2));
        let victim = [shard, self.shard, 0][below(3)];
        if fault == 0 {
            world.strike(victim);
        }
        if self.group.stop.has_begun() {
            return vec![Err(Error::refused(Refusal::Stopping))];
        }
        if fault == 2 || fault == 3 {
            let world = Arc::clone(world);
            let batch = batch.to_vec();
            spawn(move || {
                time::sleep(millis(0, 2000));
                world.execute(shard, &batch, RequestOptions::until(time::now() + millis(100, 200)));
            })
            .detach();
        }
        let answers = if fault == 2 { Vec::new() } else { world.execute(shard, batch, options) };
        if fault == 1 {
            world.strike(victim);
        }
        if fault == 2 || fault == 4 || self.group.stop.has_begun() {
            return vec![Err(Error::OutcomeUnknown { reason: "lost".to_owned() }); batch.len()];
        }
        answers
    }

    fn perform_there(&self, shard: ShardId, task: &ShardTask) -> Result<Option<BusySlot>, String> {
        let node = self.world.node(shard, self.world.leader(shard).ok_or("no leader")?);
        let task = task.clone();
        // It goes on if its caller dies.
        spawn(move || node.shards().perform(&task)).join().unwrap()
    }
}

fn single(words: impl IntoIterator<Item = impl Into<Bytes>>) -> Program {
    Program::Single(Call { database: 0, words: words.into_iter().map(Into::into).collect() })
}

fn filler(number: usize) -> (String, String) {
    (format!("{{{}}}{number}", KEYS[number % 2]), format!("{number:8000}"))
}

/// Retries a program that may be repeated.
fn insist(world: &Arc<World>, program: &Program) -> Reply {
    let end = time::now() + Duration::from_secs(60);
    loop {
        let options = RequestOptions::until(time::now() + Duration::from_secs(2));
        match world.any_node().shards().run(std::slice::from_ref(program), &options, Port::Plain).remove(0) {
            Ok(reply) => return reply,
            Err(error) => assert!(time::now() < end, "{error}"),
        }
    }
}

/// Sends a pipeline to any node, and records what becomes of it.
fn send(world: &Arc<World>) {
    let plans: Vec<_> = (0..1 + below(3)).map(|_| (below(4), below(3) > 0)).collect();
    let began = time::now();
    let first = world.history.lock().unwrap().len();
    let program = |(number, (key, writes)): (usize, &(usize, bool))| {
        let get = single(["GET", KEYS[*key]]);
        let append = single(["APPEND".into(), KEYS[*key].into(), format!("{number} ")]);
        let calls = [get.calls(), append.calls()].concat();
        Program::Transaction { watched: Vec::new(), calls: calls[..1 + usize::from(*writes)].to_vec() }
    };
    let batch: Vec<Program> = (first..).zip(&plans).map(program).collect();
    let record = |(key, writes): &(usize, bool)| Record {
        keys: vec![*key],
        writes: *writes,
        began,
        seen: None,
        is_refused: true,
    };
    world.history.lock().unwrap().extend(plans.iter().map(record));
    let shards = world.any_node().shards();
    let options = RequestOptions::until(began + Duration::from_secs(4));
    let mut answers = Vec::new();
    while answers.len() < batch.len() && answers.iter().all(Result::is_ok) {
        answers.extend(shards.run(&batch[answers.len()..], &options, Port::Plain));
    }
    for (record, answer) in world.history.lock().unwrap()[first..].iter_mut().zip(answers) {
        record.is_refused = matches!(answer, Err(Error::NotExecuted { .. }));
        match answer {
            Ok(Reply::Array(replies)) => record.seen = Some((time::now(), vec![numbers(&replies[0])])),
            Err(Error::NotExecuted { .. } | Error::OutcomeUnknown { .. }) => {}
            other => panic!("{other:?}"),
        }
    }
}

/// Makes three shards, of which the first has all slots.
fn start(seed: u64) -> Arc<World> {
    let world = Arc::new(World {
        shards: (0..3).map(|_| Network::start(seed, APPLICATION_VERSION, below(2000) as u64)).collect(),
        splits_requests: seed.is_multiple_of(2),
        is_calm: AtomicBool::new(true),
        history: Mutex::default(),
        served: Mutex::new(vec![Default::default(); 3]),
        problem: Mutex::default(),
        disturbed: Mutex::default(),
    });
    let mut map = Map { version: 1, ..Map::first(String::new(), Vec::new()) };
    (1..3).for_each(|id| assert_eq!(map.add(String::new(), Vec::new()), Ok(id)));
    let joins = (0..3).map(|shard| (shard, command("shardjoin", [word(7_u16), word(shard)])));
    for (shard, step) in joins.chain([(0, command("shardmap", [slots::encode(&map)]))]) {
        let answers =
            world.execute(shard, &[step], RequestOptions::until(time::now() + Duration::from_secs(30)));
        assert!(matches!(answers[..], [Ok(Reply::Status(_) | Reply::Integer(1))]), "{answers:?}");
    }
    for (shard, network) in (0..).zip(&world.shards) {
        network.nodes().into_iter().for_each(|node| world.serve(shard, node));
    }
    for (key, value) in (0..FILLERS).map(filler) {
        assert_eq!(insist(&world, &single(["SET".to_owned(), key, value])), Reply::OK);
    }
    world
}

/// What a run has covered.
#[derive(Debug, Default)]
struct Covered {
    answered: usize,
    moves: u64,
    disturbed: BTreeSet<String>,
}

fn run(seed: u64) -> Result<Covered, String> {
    let world = start(seed);
    world.is_calm.store(false, Ordering::SeqCst);
    let end = time::now() + CHAOS;
    let repeat = |pause: (usize, usize), work: fn(&Arc<World>)| {
        let world = Arc::clone(&world);
        spawn(move || {
            while time::now() < end {
                work(&world);
                time::sleep(millis(pause.0, pause.1));
            }
        })
    };
    let operate = |world: &Arc<World>| {
        let moved: Slots = KEYS.iter().filter(|_| below(2) == 0).map(|key| slot(key.as_bytes())).collect();
        let node = world.any_node();
        let to = below(3) as ShardId;
        // It may fail or not: the next one follows.
        let _ = node.group.store.routes().map(|_| node.shards().change_map(|map| map.assign(&moved, to)));
    };
    let mut fibers = vec![repeat((200, 600), operate), repeat((10, 11), |world| world.watch())];
    fibers.extend((0..4).map(|_| repeat((0, 400), send)));
    fibers.into_iter().for_each(|fiber| fiber.join().unwrap());
    world.is_calm.store(true, Ordering::SeqCst);
    time::sleep(Duration::from_secs(3));
    let verdict = verify(&world);
    world.shards.iter().for_each(|network| network.stop());
    verdict
}

/// Checks the end of a run.
fn verify(world: &Arc<World>) -> Result<Covered, String> {
    let end = time::now() + Duration::from_secs(60);
    let map = loop {
        world.problem.lock().unwrap().take().map_or(Ok(()), Err)?;
        match world.leader(0).and_then(|leader| leader.store.routes()).map(|routes| Arc::clone(&routes.map)) {
            Some(map) if map.task().is_none() => break map,
            map if time::now() >= end => return Err(format!("the goal is not reached: {map:?}")),
            _ => time::sleep(Duration::from_millis(100)),
        }
    };
    let began = time::now();
    let values = KEYS.map(|key| insist(world, &single(["GET", key])));
    let seen = Some((time::now(), values.iter().map(numbers).collect()));
    let mut history = std::mem::take(&mut *world.history.lock().unwrap());
    history.push(Record { keys: (0..KEYS.len()).collect(), writes: false, began, seen, is_refused: false });
    check(&history)?;
    if let Some((key, _)) = (0..FILLERS).map(filler).find(|(key, value)| {
        insist(world, &single(["GET".to_owned(), key.clone()])) != Reply::text(value.clone())
    }) {
        return Err(format!("{key} is lost"));
    }
    world.watch();
    let leaders = (0..3).filter_map(|shard| world.leader(shard));
    let stored: u64 = leaders.map(|leader| leader.store.summary().databases[0].keys).sum();
    let keys = FILLERS + values.iter().filter(|value| **value != Reply::Null).count();
    let is_as_mapped =
        world.served.lock().unwrap().iter().zip(map.shards.values()).all(|(own, it)| own.1 == it.slots);
    if stored != keys as u64 || !is_as_mapped {
        return Err(format!("the shards hold {stored} of {keys} keys, or other slots than {map:?}"));
    }
    let answered = history.iter().filter(|record| record.seen.is_some()).count();
    Ok(Covered { answered, moves: map.finished, disturbed: world.disturbed.lock().unwrap().clone() })
}

#[test]
fn slots_have_one_owner_and_keys_are_linearizable_with_faults_at_every_step() {
    let mut all = Covered::default();
    let seeds = moon_testkit::effort::few_or_all(2, 10);
    let runs = raft_core::sim::seeds::for_each_seed(seeds, |seed| {
        let Covered { answered, moves, disturbed } = simulation(seed).hooks(false).run(move || run(seed))?;
        all.answered += answered;
        all.moves += moves;
        all.disturbed.extend(disturbed);
        Ok(())
    });
    println!("{runs} runs: {all:?}");
    if runs >= 10 {
        assert!(all.answered > 100 * runs as usize && all.moves > 4 * runs, "{all:?}");
        let steps =
            ["Abort", "Begin", "Clean", "End", "Freeze", "Offer", "Own", "Part", "shardcopy", "shardmap"];
        assert!(steps.iter().all(|step| all.disturbed.contains(*step)), "{all:?}");
    }
}

#[test]
fn a_source_that_thaws_by_a_timer_is_found() {
    THAWS_BY_TIMER.set(true);
    assert!((0..8).any(|seed| {
        simulation(seed).hooks(false).run(move || run(seed)).is_err_and(|it| it.contains(" serve "))
    }));
}
