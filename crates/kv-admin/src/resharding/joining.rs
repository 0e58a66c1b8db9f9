//! `shard add` and `shard replace`: checks a cluster, and makes it a shard.

use std::time::Duration;

use bytes::Bytes;
use fiber_rpc::{Code, Status};
use kv_node::drift;
use kv_node::peers::owners::Inquiry;
use kv_node::shards::{command, word};
use kv_process::runtime::at_once;
use kv_protocol::command::{Program, Reply, random};
use kv_protocol::slots::{FIRST_SHARD, Map, Ownership, Routes, ShardId, Standing};
use kv_protocol::wire::shards::Description;
use kv_store::acl::record;
use kv_store::keyspace::USERS;
use kv_store::redis::DATABASE_RULES;

use super::{FOLLOWS, Resharder, unavailable};

/// Time for an answer to an inquiry.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// A cluster that is to become a shard, or is one.
pub(crate) struct Candidate {
    pub(crate) description: Description,
    /// The peer port of its leader.
    leader: String,
    pub(crate) warnings: Vec<String>,
}

impl Candidate {
    /// A cluster that is no shard yet counts as active.
    pub(crate) fn standing(&self) -> Standing {
        self.description.ownership.as_ref().map(|own| own.standing).unwrap_or_default()
    }
}

fn refuse<T>(message: impl Into<String>) -> Result<T, Status> {
    Err(Status::invalid_argument(message.into()))
}

fn not_ready(problem: String) -> Status {
    Status::not_executed(Code::Unavailable, problem)
}

impl Resharder {
    /// Asks the cluster at some peer ports whether it can be a shard of `cluster`.
    pub(super) fn candidate(&self, addresses: &[String], cluster: u64) -> Result<Candidate, Status> {
        let problem = |problem: String| {
            if addresses.len() == 1 && problem.contains(kv_protocol::wire::ASK_A_DATA_NODE) {
                return Status::invalid_argument(
                    "this is the address of a witness. Give that of a data node",
                );
            }
            not_ready(format!("the new shard does not answer: {problem}"))
        };
        let description = self.leaders.describe_nodes(addresses, |_| true).map_err(problem)?;
        let leader = description.leader_address().map(str::to_owned);
        let leader = leader.ok_or_else(|| not_ready("the new shard has no leader".to_owned()))?;
        let mut new = Candidate { description, leader, warnings: Vec::new() };
        match &new.description.ownership {
            Some(own) if own.cluster != cluster => {
                return refuse("these nodes are a shard of another cluster");
            }
            Some(_) => return Ok(new),
            None => self.compare_passwords(&new)?,
        }
        if new.description.has_source {
            return refuse(FOLLOWS);
        }
        if let keys @ 1.. = new.description.keys {
            return refuse(format!("a new shard must be empty, and this one has {keys} keys"));
        }
        self.compare_archives(&new.description)?;
        // Nodes that cannot read the users would refuse all clients.
        if self.auth.known_users().limits_databases()
            && self.corrector.run_at(&new.leader, command(DATABASE_RULES, [])).map_err(not_ready)?
                != Reply::OK
        {
            return refuse("users are limited to databases, which needs a newer release on all new nodes");
        }
        let ask = |name, argument| {
            self.corrector.run_at(&new.leader, command(name, [Bytes::from_static(argument)]))
        };
        let has_users = matches!(ask("get", USERS).map_err(not_ready)?, Reply::Bulk(it) if record::has_own_users(Some(&it)));
        let has_functions =
            matches!(ask("function", b"list").map_err(not_ready)?, Reply::Array(it) if !it.is_empty());
        for (_, what) in [(has_users, "users"), (has_functions, "functions")].iter().filter(|it| it.0) {
            new.warnings.push(format!("the {what} of the new shard are replaced by those of this cluster"));
        }
        Ok(new)
    }

    /// A member that is down is checked when it runs again, by itself and by the verdict.
    fn compare_archives(&self, new: &Description) -> Result<(), Status> {
        let deadline = self.group.call_deadline(2 * ANSWER_TIME);
        let up = new.members.iter().filter(|member| !new.down.contains(&member.id));
        let channels = up.filter_map(|member| Some((self.peers.pooled_channel(&member.rpc)?, &member.rpc)));
        let answers = at_once(channels, |(channel, address)| self.sharing.admit(&channel, address, deadline));
        answers.into_iter().collect::<Result<(), String>>().or_else(refuse)
    }

    fn compare_passwords(&self, new: &Candidate) -> Result<(), Status> {
        if self.auth.has_conf_password() && !new.description.has_password {
            return refuse(
                "the new shard has no password, and would open the keys of all shards: give it that of this cluster",
            );
        }
        let channel =
            self.peers.pooled_channel(&new.leader).ok_or_else(|| unavailable("its leader has no address"))?;
        match drift::has_same_password(&self.auth, &channel, self.group.call_deadline(ANSWER_TIME)) {
            Ok(true) => Ok(()),
            Ok(false) => refuse("the new shard has another password: give it that of this cluster"),
            Err(error) => Err(not_ready(error.to_string())),
        }
    }

    /// Gives a cluster the next id, first in its own log and then in `map`. Of a shard, it records
    /// the addresses and cancels the removal.
    pub(crate) fn add(
        &self,
        map: &mut Map,
        new: &Candidate,
        own: &Ownership,
        dry_run: bool,
    ) -> Result<(), Status> {
        let addresses = new.description.addresses();
        let listed =
            map.shards.iter().find(|(_, it)| it.nodes.iter().any(|address| addresses.contains(address)));
        let listed = listed.map(|(id, _)| *id);
        // An earlier attempt may have made it a shard since it was described.
        let joined =
            self.leaders.describe_nodes(std::slice::from_ref(&new.leader), |_| true).map_err(unavailable)?;
        let is_shard = |it: &Ownership| it.copied > 0 || it.shard == FIRST_SHARD || listed == Some(it.shard);
        match (joined.ownership.filter(is_shard), listed) {
            (Some(known), _) if map.has_dropped(known.shard) => refuse(was_dropped(known.shard)),
            (Some(known), _) if map.shards.contains_key(&known.shard) => {
                if listed != Some(known.shard) {
                    self.require_silence(map, known.shard, own, &addresses)?;
                }
                map.keep(known.shard);
                map.shards.entry(known.shard).and_modify(|shard| shard.nodes = addresses);
                Ok(())
            }
            (_, Some(id)) => refuse(format!(
                "shard {id} has these addresses, and these nodes do not have its data: \
                 if it is lost, use kvctl shard replace"
            )),
            _ if !own.is_active() => Err(not_ready("this shard waits for a repair".to_owned())),
            _ => {
                let id =
                    map.add(new.description.name.clone(), addresses).map_err(Status::invalid_argument)?;
                require_own_name(map, id, new)?;
                if dry_run {
                    Ok(())
                } else {
                    self.join(new, command("shardjoin", [word(own.cluster), word(id)]))
                }
            }
        }
    }

    /// Has a fenced incarnation wait for the audit again. That needs no shard 0: it may be shard 0.
    /// Returns its ID.
    pub(super) fn readmit(&self, routes: &Routes, new: &Candidate, dry_run: bool) -> Result<ShardId, Status> {
        let fenced = new.description.ownership.as_ref().expect("it is fenced");
        let id = fenced.shard;
        if routes.map.has_dropped(id) {
            return refuse(was_dropped(id));
        }
        let moved = routes.map.shards.get(&id).map(|shard| fenced.slots.without(&shard.slots));
        if let Some(moved) = moved.filter(|moved| !moved.is_empty()) {
            return refuse(format!(
                "slots {moved} have left shard {id}, so these nodes would drop their keys of them. Move the slots back \
                 first, or save the keys with `kvserver backup` and use `kvctl restore FILE --slots SLOTS`"
            ));
        }
        self.require_silence(&routes.map, id, &routes.own, &new.description.addresses())?;
        if !dry_run {
            self.corrector.suspend(&new.leader, fenced).map_err(unavailable)?;
        }
        Ok(id)
    }

    /// Gives an empty cluster the id of a lost shard, and this shard's copy of the map. With that
    /// it finds the others, and the audit does the rest.
    pub(crate) fn replace(
        &self,
        routes: &Routes,
        id: ShardId,
        new: &Candidate,
        dry_run: bool,
    ) -> Result<(), Status> {
        let Routes { own, map } = routes;
        if !map.shards.contains_key(&id) || map.has_dropped(id) {
            return refuse(format!("there is no shard {id}"));
        }
        match &new.description.ownership {
            Some(it) if it.shard != id || it.standing == Standing::Fenced || it.incarnation == 0 => {
                return refuse(format!(
                    "these nodes have the data of shard {}: use kvctl shard add",
                    it.shard
                ));
            }
            Some(it) if it.copied > 0 => return Ok(()),
            _ => require_own_name(map, id, new)?,
        }
        self.require_silence(map, id, own, &new.description.addresses())?;
        if dry_run {
            return Ok(());
        }
        self.join(new, command("shardreplace", [word(own.cluster), word(id), word(random::nonzero())]))?;
        if own.shard == FIRST_SHARD {
            // It hands out no copy while it is recovered itself, but it asks where the map says.
            return self.corrector.relocate(id, &new.description.addresses()).map_err(unavailable);
        }
        let here = self.topology.description();
        let here = here.leader_address().ok_or_else(|| unavailable("this shard has no leader"))?;
        self.corrector.copy_at(here, &new.leader).map_err(unavailable)
    }

    /// Checks the precondition that a shard is gone: no node answers with its data, except at
    /// `addresses`.
    pub(super) fn require_silence(
        &self,
        map: &Map,
        id: ShardId,
        own: &Ownership,
        addresses: &[String],
    ) -> Result<(), Status> {
        let known = self.inquiries.addresses(map);
        let asked = known.iter().filter(|(shard, address)| *shard == id && !addresses.contains(address));
        let answers =
            self.inquiries.inquire_at(asked, own, Inquiry::default(), self.group.call_deadline(ANSWER_TIME));
        let has_data = |it: &Ownership| it.shard == id && !map.has_dropped(id) && !map.disowns(it);
        let living: Vec<_> =
            answers.into_iter().filter(|(_, it)| it.own.as_ref().is_some_and(has_data)).collect();
        match (living.iter().find_map(|(_, it)| it.leader.as_ref()), living.len()) {
            (_, 0) => Ok(()),
            (Some(leader), _) => refuse(format!(
                "shard {id} is not lost: its leader answers at {leader}. kvctl shard remove without --force moves its keys"
            )),
            (None, count) => refuse(format!(
                "shard {id} is not lost: its data is on {count} of its nodes. Start the others, or use kvserver recover. \
                 To discard the data, stop all its nodes first"
            )),
        }
    }

    /// Has the new shard execute the command that makes it a shard.
    pub(crate) fn join(&self, new: &Candidate, program: Program) -> Result<(), Status> {
        let reply = self.corrector.run_at(&new.leader, program).map_err(unavailable)?;
        let Reply::Error(error) = reply else { return Ok(()) };
        refuse(format!("the cluster cannot be added: {}", error.trim_start_matches("ERR ")))
    }
}

/// Sentinel clients and the members themselves distinguish clusters by their names.
fn require_own_name(map: &Map, id: ShardId, new: &Candidate) -> Result<(), Status> {
    let name = &new.description.name;
    match map.shards.iter().find(|(other, shard)| **other != id && shard.name == *name) {
        None => Ok(()),
        Some((other, _)) => refuse(format!(
            "shard {other} has the name {name:?}, too: start the new shard with empty data directories \
             and another `cluster` in its configuration file"
        )),
    }
}

fn was_dropped(id: ShardId) -> String {
    format!(
        "the cluster cannot be added: it was shard {id}, which is removed. Empty its data directories first"
    )
}
