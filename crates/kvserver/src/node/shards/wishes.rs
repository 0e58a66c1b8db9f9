//! What operators ask of the shards, and the report that they see. A wish only changes the map.

use std::time::Duration;

use fiber_rpc::{Code, Status};
use fiber_runtime::time;

use crate::command::since::SHARDS_SINCE;
use crate::command::{Origin, Program, ReadMode, Reply, random};
use crate::node::Node;
use crate::shards::{command, terms_until, word};
use crate::slots::{self, FIRST_SHARD, Map, ShardId, Wish};
use crate::wire::programs;
use crate::wire::requests::Options;
use crate::wire::shards::{Description, Listed, Progress, Report};

/// Time for one step of a wish.
const STEP_TIME: Duration = Duration::from_secs(3);

/// A report uses descriptions that are younger than this.
const REPORT_AGE: Duration = Duration::from_millis(20);

fn unavailable(problem: impl ToString) -> Status {
    Status::new(Code::Unavailable, problem.to_string())
}

impl Node {
    /// The report on all shards. With `is_newest`, the map is that of shard 0 if it answers.
    pub(in crate::node) fn report_shards(&self, is_newest: bool) -> Report {
        let Some(routes) = self.group.store.routes() else { return self.report_on(&self.first_map(), false) };
        let ask = || {
            let terms = terms_until(self.group.call_deadline(Duration::from_secs(1)));
            match self.with_shards(|it| it.run_in(FIRST_SHARD, &[command("shardmap", [])], terms)).remove(0) {
                Ok(Reply::Bulk(map)) => slots::decode::<Map>(&map).ok(),
                _ => None,
            }
        };
        self.report_on(is_newest.then(ask).flatten().as_ref().unwrap_or(&routes.map), true)
    }

    fn first_map(&self) -> Map {
        let own = self.description();
        Map::first(own.name.clone(), own.places())
    }

    fn report_on(&self, map: &Map, enabled: bool) -> Report {
        let descriptions = if enabled {
            self.describe_all(map, REPORT_AGE)
        } else {
            vec![(FIRST_SHARD, Some(self.description().into()))]
        };
        let answer = |id: ShardId| {
            let found = descriptions.iter().find(|(other, _)| *other == id).and_then(|(_, it)| it.as_deref());
            found.filter(|it| it.ownership.is_some() || !enabled)
        };
        let listed = |(id, shard): (&ShardId, &slots::Shard)| Listed {
            id: *id,
            cluster: shard.name.clone(),
            nodes: answer(*id).map_or_else(|| shard.nodes.clone(), Description::places),
            leader: answer(*id).and_then(Description::leader_place).map(str::to_owned),
            slots: shard.slots.clone(),
            slot_count: shard.slots.len(),
            goal: shard.goal.clone(),
            is_leaving: shard.is_leaving,
            keys: answer(*id).map(|it| it.keys),
            used_memory: answer(*id).map(|it| it.used_memory),
            max_memory: answer(*id).map(|it| it.max_memory),
        };
        let moving = map.moving.as_ref().map(|open| {
            let target =
                answer(open.to).and_then(|it| it.ownership.as_ref()).filter(|it| it.number() == open.number);
            let keys = target.map_or(0, |it| it.foreign.unwrap_or(it.imported).iter().sum());
            Progress { number: open.number, from: open.from, to: open.to, slots: open.slots.clone(), keys }
        });
        Report {
            enabled,
            version: map.version,
            slots_to_move: map.slots_to_move(),
            is_settled: map.task().is_none(),
            problem: if map.task().is_some() { map.problem.clone() } else { String::new() },
            moving,
            shards: map.shards.iter().map(listed).collect(),
        }
    }

    /// Sets the goal, or with `dry_run` only reports it.
    pub(super) fn grant(&self, wish: &Wish, dry_run: bool) -> Result<Report, Status> {
        if self.group.store.routes().is_none() {
            // This node may be behind the entry that has enabled the shards.
            self.state_now(self.group.call_deadline(STEP_TIME)).map_err(unavailable)?;
        }
        let Some(routes) = self.group.store.routes() else {
            return match wish {
                Wish::Enable if !self.group.understands(SHARDS_SINCE) => {
                    Err(Status::invalid_argument(self.group.refusal_for_version(SHARDS_SINCE).to_string()))
                }
                Wish::Enable if dry_run => Ok(self.report_on(&self.first_map(), true)),
                Wish::Enable => self.enable(),
                _ => {
                    Err(Status::invalid_argument("the cluster has no shards: begin with kvctl shard enable"))
                }
            };
        };
        let cluster = routes.own.cluster;
        let new = if let Wish::Add(places) = wish { Some(self.candidate(places, cluster)?) } else { None };
        let (mut refusal, mut wanted) = (None, None);
        let change = |map: &mut Map| {
            let mut changed = map.clone();
            let result = match (wish, &new) {
                (Wish::Add(_), Some(new)) => self.add(&mut changed, new, cluster, dry_run),
                (Wish::Remove(shard), _) => changed.remove(*shard).map_err(Status::invalid_argument),
                (Wish::Move(slots, to), _) => changed.assign(slots, *to).map_err(Status::invalid_argument),
                (Wish::Rebalance, _) => {
                    changed.rebalance();
                    Ok(())
                }
                (Wish::Enable | Wish::Add(_), _) => Ok(()),
            };
            result.map_err(|status| refusal.insert(status).to_string())?;
            if changed != *map {
                changed.problem.clear();
            }
            if dry_run {
                wanted = Some(changed)
            } else {
                *map = changed
            }
            Ok(())
        };
        let map = self.with_shards(|shards| shards.change_map(change));
        let map = map.map_err(|problem| refusal.unwrap_or_else(|| unavailable(problem)))?;
        if !dry_run {
            // The report needs the places of a new shard, and that needs the users before its
            // clients come.
            let deadline = self.group.call_deadline(STEP_TIME);
            self.with_shards(|shards| {
                shards.copy_shared(routes.own.shard, deadline)?;
                self.await_own_state(deadline);
                let added = new.and_then(|new| {
                    map.shards.iter().find(|(_, it)| it.nodes == new.places()).map(|it| *it.0)
                });
                added.map_or(Ok(()), |added| shards.copy_shared(added, deadline))
            })
            .map_err(unavailable)?;
        }
        Ok(self.report_on(&wanted.unwrap_or(map), true))
    }

    fn enable(&self) -> Result<Report, Status> {
        let map = Map { version: 1, ..self.first_map() };
        let steps = [
            command("shardjoin", [word(random::any() >> 17), word(FIRST_SHARD)]),
            command("shardmap", [slots::encode(&map)]),
        ];
        // If another caller was first, both commands fail.
        let calls = steps.iter().flat_map(Program::calls).cloned().collect();
        let (program, deadline) =
            (Program::Transaction { watched: Vec::new(), calls }, self.group.call_deadline(STEP_TIME));
        self.with_shards(|shards| shards.0.run_here(&[program], terms_until(deadline)))
            .remove(0)
            .map_err(unavailable)?;
        self.await_own_state(deadline);
        Ok(self.report_on(&map, true))
    }

    /// Describes a cluster that is to become a shard, by its leader.
    fn candidate(&self, places: &[String], cluster: u64) -> Result<Description, Status> {
        let not_ready = |problem: String| Status::not_executed(Code::Unavailable, problem);
        let problem = |problem: String| {
            let advice =
                if problem.contains("unknown service") { ". Upgrade it to 0.3.0 or later" } else { "" };
            not_ready(format!("the new shard does not answer: {problem}{advice}"))
        };
        let found = self.describe_nodes(places, |_| true).map_err(problem)?;
        match &found.ownership {
            Some(own) if own.cluster != cluster => {
                Err(Status::invalid_argument("these nodes are a shard of another cluster"))
            }
            _ if found.leader_place().is_none() => Err(not_ready("the new shard has no leader".to_owned())),
            None if self.has_conf_password() && !found.has_password => Err(Status::invalid_argument(
                "the new shard has no password, and would open the keys of all shards: give it that of this cluster",
            )),
            None if found.keys > 0 => Err(Status::invalid_argument(format!(
                "a new shard must be empty, and this one has {} keys",
                found.keys
            ))),
            _ => Ok(found),
        }
    }

    /// Gives a cluster the next id, first in its own log and then in `map`.
    fn add(&self, map: &mut Map, new: &Description, cluster: u64, dry_run: bool) -> Result<(), Status> {
        let places = new.places();
        let is_same = |(id, shard): (&ShardId, &slots::Shard)| {
            let is_there = shard.nodes.iter().any(|place| places.contains(place));
            new.ownership.as_ref().map_or(is_there, |own| own.shard == *id && (is_there || own.copied > 0))
        };
        if let Some((&id, _)) = map.shards.iter().find(|it| is_same(*it)) {
            // If they answer and have not joined, they have lost the data of that shard.
            let found = self.describe_nodes(&places, |it| it.ownership.is_some());
            let found = found.or_else(|_| self.describe_nodes(&places, |_| true)).map_err(unavailable)?;
            if found.ownership.is_none() {
                let message = format!("shard {id} has these addresses, and these nodes do not have its data");
                return Err(Status::invalid_argument(message));
            }
            map.keep(id);
            return Ok(());
        }
        let id = map.add(new.name.clone(), places).map_err(Status::invalid_argument)?;
        if dry_run {
            return Ok(());
        }
        let channel = new
            .leader_place()
            .and_then(|place| self.pooled_channel(place))
            .ok_or_else(|| unavailable("no leader"))?;
        let options = Options {
            no_forward: false,
            read_mode: ReadMode::Configured,
            reply_bytes: usize::MAX,
            frame_bytes: self.config.settings.max_frame_bytes,
            deadline: time::now() + STEP_TIME,
        };
        let answers = programs::forward(
            &channel,
            &[command("shardjoin", [word(cluster), word(id)])],
            options,
            Origin::default(),
            None,
        );
        let refusal = |why: &str| {
            Status::invalid_argument(format!(
                "the cluster cannot be added: {}",
                why.trim_start_matches("ERR ")
            ))
        };
        match answers
            .map_err(|failure| unavailable(format!("the new shard does not answer: {failure}")))?
            .0
            .remove(0)
        {
            Ok(Reply::Error(error)) if error.contains("unknown command") => {
                Err(refusal("upgrade all its nodes to 0.3.0 or later"))
            }
            Ok(Reply::Error(error)) => Err(refusal(&error)),
            Ok(_) => Ok(()),
            Err(crate::command::KvError::Invalid { message }) => Err(refusal(&message)),
            Err(error) => Err(unavailable(error)),
        }
    }
}
