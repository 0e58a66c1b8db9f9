//! The audit: compares the map with the [`Ownership`] of all shards, and says what to do next.
//! Moves keep each slot with one owner only while no log goes back and no shard is lost.
//!
//! ```text
//!   decide the open move ──► Revise the map ──► all permits expire ──► Align the shards concerned
//! ```
//!
//! Both shards of a move copy the map before they begin. So the newest copy lacks at most the end
//! of one move, and a shard 0 whose own log has gone back continues from that copy.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::BreachKind::{self, Differs, Empty, Fenced, Recovered, Silent, Twins};
use super::{Breach, Decision, FIRST_SHARD, Map, Move, Ownership, Phase, Rank, ShardId, Slots, Standing};

/// How many move numbers a repair skips. Lost logs may have used some, and may come back.
const NUMBER_GAP: u64 = 1000;

/// What the leader of a shard has answered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderReport {
    pub own: Ownership,
    /// The rank of the shard's copy of the slot map.
    pub rank: Rank,
    /// The key `cluster` of its configuration file.
    pub name: String,
    /// The peer ports of the leader, and of all members.
    pub leader: String,
    pub nodes: Vec<String>,
}

impl LeaderReport {
    /// Whether both speak for one cluster. Copies of its directories have its incarnation, too.
    pub fn is_same(&self, other: &LeaderReport) -> bool {
        (self.own.shard, self.own.incarnation) == (other.own.shard, other.own.incarnation)
            && self.nodes.iter().any(|node| other.nodes.contains(node))
    }
}

/// What the leader of shard 0 has gathered while its map did not change.
#[derive(Debug, Default)]
pub struct Facts {
    pub map: Map,
    /// One for each cluster that has answered. The first is the auditor itself.
    pub reports: Vec<LeaderReport>,
    /// The shards at whose addresses the leader of a cluster without shards has answered.
    pub emptied: BTreeSet<ShardId>,
}

#[derive(Debug, Default)]
pub struct Verdict<'a> {
    /// Without those of [`Map::breaches`].
    pub breaches: Vec<Breach>,
    pub actions: Vec<Action<'a>>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Action<'a> {
    /// The log of the auditor has gone back, so it is treated as recovered.
    Suspend(&'a LeaderReport),
    Fence(&'a LeaderReport),
    /// Records the addresses of a shard.
    Relocate(&'a LeaderReport),
    /// Has the target of the open move decide it.
    Decide(&'a LeaderReport, Move),
    /// Replaces the map, unless it has changed.
    Revise(Box<Map>),
    /// Carries out the [`Repair`](super::map::Repair) of a shard.
    Align(&'a LeaderReport),
}

/// For each shard, the incarnation that counts, or else the only one that waits for that.
type Chosen<'a> = BTreeMap<ShardId, &'a LeaderReport>;

impl Facts {
    /// The shard from which a recovered shard 0 copies the shared keys before it judges. An equal
    /// copy counts, because an earlier attempt may have got only a part.
    pub fn donor(&self) -> Option<&LeaderReport> {
        let auditor = &self.reports[0];
        let age = |it: &LeaderReport| (it.rank, it.own.copied);
        let newest = self.copies().max_by_key(|it| age(it))?;
        (!self.map.recognises(&auditor.own) && age(newest) >= age(auditor)).then_some(newest)
    }

    fn copies(&self) -> impl Iterator<Item = &LeaderReport> {
        self.reports.iter().filter(|it| it.own.shard != FIRST_SHARD && it.own.standing != Standing::Fenced)
    }

    pub fn judge(&self) -> Verdict<'_> {
        let map = &self.map;
        let auditor = &self.reports[0];
        let is_admitted = map.recognises(&auditor.own);
        let mut verdict = Verdict::default();
        if self.is_map_behind(is_admitted) {
            verdict.note(if is_admitted { Differs } else { Recovered }, FIRST_SHARD);
            verdict.actions.extend(is_admitted.then_some(Action::Suspend(auditor)));
            return verdict;
        }
        let chosen = self.choose(&mut verdict);
        let rivals = self.reports.iter().filter(|it| {
            map.disowns(&it.own) || chosen.get(&it.own.shard).is_some_and(|chosen| chosen != it)
        });
        for rival in rivals {
            verdict.note(Fenced, rival.own.shard);
            if rival == auditor {
                return Verdict { actions: vec![Action::Fence(auditor)], ..verdict };
            }
            if is_admitted && rival.own.standing != Standing::Fenced {
                verdict.actions.push(Action::Fence(rival));
            }
        }
        let open = self.open_move(&chosen);
        let unsound = self.examine(&chosen, open, &mut verdict);
        let is_asked = map
            .shards
            .values()
            .any(|shard| shard.is_given_up || shard.repair.as_ref().is_some_and(|repair| repair.number == 0));
        if is_asked || !unsound.is_empty() {
            self.begin_repair(&chosen, open, unsound, &mut verdict);
        }
        if is_admitted {
            self.continue_repairs(&chosen, &mut verdict);
        }
        verdict
    }

    /// Whether another shard knows more than the auditor.
    fn is_map_behind(&self, is_admitted: bool) -> bool {
        let map = &self.map;
        let begun = map.moving.as_ref().map_or(map.finished, |open| open.number);
        let is_ahead = |own: &Ownership| is_admitted && map.recognises(own) && own.number() > begun;
        map.shards.is_empty() || self.copies().any(|it| it.rank > map.rank() || is_ahead(&it.own))
    }

    fn staying(&self) -> impl Iterator<Item = ShardId> {
        self.map.shards.keys().copied().filter(|id| !self.map.has_dropped(*id))
    }

    fn choose(&self, verdict: &mut Verdict<'_>) -> Chosen<'_> {
        let mut chosen = Chosen::new();
        for id in self.staying() {
            let all = self.reports.iter().filter(|it| it.own.shard == id);
            let waiting: Vec<_> = all.clone().filter(|it| it.own.is_suspended()).collect();
            let recognised = all
                .filter(|it| self.map.recognises(&it.own))
                .max_by_key(|it| (it.own.gained, self.map.shards[&id].nodes.contains(&it.leader)));
            match (recognised, &waiting[..]) {
                (Some(report), _) | (None, &[report]) => drop(chosen.insert(id, report)),
                (None, []) if self.emptied.contains(&id) => verdict.note(Empty, id),
                (None, []) => {}
                (None, _) => verdict.note(Twins, id),
            }
        }
        chosen
    }

    /// The move after the finished one. A copy of the map may lack it.
    fn open_move<'a>(&'a self, chosen: &Chosen<'a>) -> Option<&'a Move> {
        let mut last_moves = chosen.values().filter_map(|it| it.own.last.as_ref()).map(|(last, _)| last);
        last_moves.find(|last| last.number == self.map.finished + 1).or(self.map.moving.as_ref())
    }

    /// Returns the shards that need a new repair.
    fn examine(
        &self,
        chosen: &Chosen<'_>,
        open: Option<&Move>,
        verdict: &mut Verdict<'_>,
    ) -> BTreeSet<ShardId> {
        let mut unsound = BTreeSet::new();
        for (id, LeaderReport { own, .. }) in chosen {
            let breach = match &self.map.shards[id] {
                shard if shard.repair.is_some() && self.map.recognises(own) => None,
                shard if own.is_suspended() => Some((Recovered, shard.slots.clone())),
                _ => self.difference(own, chosen, open).map(|slots| (Differs, slots)),
            };
            if let Some((kind, slots)) = breach {
                verdict.breaches.push(Breach::new(kind, *id, slots));
                unsound.insert(*id);
            }
        }
        unsound
    }

    /// If an active shard has missed a step, returns the slots about which it is wrong.
    fn difference(&self, own: &Ownership, chosen: &Chosen<'_>, open: Option<&Move>) -> Option<Slots> {
        let shard = &self.map.shards[&own.shard];
        let held = shard.held();
        let mut wrong = own.slots.without(&held).with(&held.without(&own.slots));
        let is_busy = self.map.unclean == Some(own.shard) || shard.withdrawn.is_some();
        let mut has_leftovers = !is_busy && (own.is_moving() || own.foreign.is_some());
        if let Some(open) = open {
            if own.number() == open.number {
                wrong = wrong.without(&open.slots);
                has_leftovers = false;
            }
            let behind = match phases(open, chosen) {
                [Some(Phase::Frozen | Phase::Released), Some(Phase::Owned)] => None,
                [_, Some(Phase::Owned)] => Some(open.from),
                [Some(Phase::Released), _] => Some(open.to),
                _ => None,
            };
            if behind == Some(own.shard) {
                wrong = wrong.with(&open.slots);
            }
        }
        (has_leftovers || !wrong.is_empty()).then_some(wrong)
    }

    fn begin_repair<'a>(
        &self,
        chosen: &Chosen<'a>,
        open: Option<&Move>,
        unsound: BTreeSet<ShardId>,
        verdict: &mut Verdict<'a>,
    ) {
        let auditor = &self.reports[0];
        // Any shard may have a newer map than a recovered shard 0.
        let is_needed = |id| !self.map.recognises(&auditor.own) || open.is_some_and(|open| open.to == id);
        let missing: Vec<_> =
            self.staying().filter(|id| is_needed(*id) && !chosen.contains_key(id)).collect();
        let undecided = open.filter(|open| chosen.get(&open.to).is_some_and(|it| it.own.may_yet_own(open)));
        if !missing.is_empty() {
            missing.into_iter().for_each(|id| verdict.note(Silent, id));
        } else if let Some(open) = undecided {
            verdict.actions.push(Action::Decide(chosen[&open.to], open.clone()));
        } else {
            verdict.actions.push(Action::Revise(Box::new(self.revised(chosen, open, unsound))));
        }
    }

    /// Returns a map without an open move and without the shards that were given up, in which all
    /// shards concerned have a repair.
    fn revised(&self, chosen: &Chosen<'_>, open: Option<&Move>, mut unsound: BTreeSet<ShardId>) -> Map {
        let mut map = self.map.clone();
        unsound.extend(map.unclean);
        if let Some(open) = open {
            let is_owned =
                matches!(phases(open, chosen), [Some(Phase::Released), _] | [_, Some(Phase::Owned)]);
            map.finish(open, &if is_owned { Decision::Owned(Default::default()) } else { Decision::Aborted });
            if !is_owned && may_have_served(open, chosen) {
                map.note_rollback(open);
            }
            unsound.extend([open.from, open.to]);
        }
        for id in self.map.shards.keys().filter(|id| self.map.has_dropped(**id)) {
            let slots = map.shards.remove(id).expect("it is listed").slots;
            for successor in map.shards.values_mut().filter(|it| !it.goal.within(&slots).is_empty()) {
                successor.open_empty(&successor.goal.within(&slots));
            }
            map.note_loss(*id, slots);
        }
        for (id, report) in chosen.iter().filter(|(_, it)| !self.map.recognises(&it.own)) {
            let shard = map.shards.get_mut(id).expect("it stays");
            shard.incarnation = report.own.incarnation;
            shard.name.clone_from(&report.name);
            shard.nodes.clone_from(&report.nodes);
            if report.own.standing == Standing::Replacement {
                let slots = shard.slots.clone();
                shard.open_empty(&slots);
                map.note_loss(*id, slots);
            }
        }
        map.finished =
            self.reports.iter().map(|it| it.own.number()).fold(map.finished, u64::max) + NUMBER_GAP;
        for (_, shard) in map.shards.iter_mut().filter(|(id, it)| it.repair.is_some() || unsound.contains(id))
        {
            shard.repair.get_or_insert_default().number = map.finished;
            shard.withdrawn = None;
        }
        Map { unclean: None, problem: String::new(), ..map }
    }

    fn continue_repairs<'a>(&self, chosen: &Chosen<'a>, verdict: &mut Verdict<'a>) {
        for id in self.staying() {
            let shard = &self.map.shards[&id];
            match chosen.get(&id) {
                Some(it) if !self.map.recognises(&it.own) => {}
                Some(it) if !shard.nodes.contains(&it.leader) => verdict.actions.push(Action::Relocate(it)),
                _ if shard.repair.as_ref().is_none_or(|repair| repair.number == 0) => {}
                Some(it) => verdict.actions.push(Action::Align(it)),
                None => verdict.note(Silent, id),
            }
        }
    }
}

impl Verdict<'_> {
    fn note(&mut self, kind: BreachKind, shard: ShardId) {
        self.breaches.push(Breach::new(kind, shard, Slots::default()));
    }
}

/// The phases of the source and the target of a move, if they have answered and know of it.
fn phases(open: &Move, chosen: &Chosen<'_>) -> [Option<Phase>; 2] {
    [open.from, open.to].map(|id| {
        let (last, phase) = chosen.get(&id)?.own.last.as_ref()?;
        (last.number == open.number).then_some(*phase)
    })
}

/// Whether the target has lost its log or a part of it, and the source may have transferred the
/// slots.
fn may_have_served(open: &Move, chosen: &Chosen<'_>) -> bool {
    let is_whole = |id| chosen.get(&id).is_some_and(|it| it.own.is_active());
    let has_not_frozen =
        is_whole(open.from) && matches!(phases(open, chosen)[0], None | Some(Phase::Exporting));
    !is_whole(open.to) && !has_not_frozen
}
