//! The events of the dashboard. One node reports each of them: the leader what happens to members,
//! and each node what happens to itself.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Event {
    pub(super) time_ms: u64,
    /// The node that reports it.
    pub(super) node: u64,
    pub(super) is_warning: bool,
    pub(super) text: String,
}

impl Event {
    pub(super) fn info(time_ms: u64, node: u64, text: String) -> Event {
        Event { time_ms, node, is_warning: false, text }
    }
}

/// The cluster as a node sees it at one moment.
#[derive(Clone, Debug, Default)]
pub(super) struct Look {
    /// The term, if the node leads.
    pub(super) leads: Option<u64>,
    pub(super) is_cut_off: bool,
    /// Empty until the node knows them.
    pub(super) members: BTreeMap<u64, Standing>,
    pub(super) snapshots_installed: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Standing {
    pub(super) votes: bool,
    pub(super) is_up: bool,
}

/// Returns what node `own` reports between two looks.
pub(super) fn between(before: &Look, now: &Look, time_ms: u64, own: u64) -> Vec<Event> {
    let info = |text| Event::info(time_ms, own, text);
    let warning = |text| Event { is_warning: true, ..info(text) };
    let mut events = Vec::new();
    // A node that starts has lost nothing.
    if now.is_cut_off && !before.is_cut_off && !before.members.is_empty() {
        events.push(warning(format!("Node {own} reaches no leader.")));
    }
    if now.snapshots_installed > before.snapshots_installed {
        events.push(info(format!("Node {own} installed a snapshot from the leader.")));
    }
    let Some(term) = now.leads else { return events };
    if before.leads != now.leads {
        events.push(info(format!("Node {own} became the leader in term {term}.")));
    }
    for (id, member) in now.members.iter().filter(|_| !before.members.is_empty()) {
        let role = if member.votes { "voter" } else { "learner" };
        match before.members.get(id) {
            None => events.push(info(format!("Node {id} was added as a {role}."))),
            Some(earlier) if earlier.votes != member.votes => {
                events.push(info(format!("Node {id} became a {role}.")))
            }
            Some(_) => {}
        }
        match (before.members.get(id).is_none_or(|earlier| earlier.is_up), member.is_up) {
            (true, false) => events.push(warning(format!("Node {id} is down."))),
            (false, true) => events.push(info(format!("Node {id} is up."))),
            _ => {}
        }
    }
    let removed = before.members.keys().filter(|id| !now.members.contains_key(id));
    events.extend(removed.map(|id| info(format!("Node {id} was removed."))));
    events
}

#[cfg(test)]
mod tests {
    use super::*;

    fn look(leads: Option<u64>, members: &[(u64, bool, bool)]) -> Look {
        let members = members.iter().map(|&(id, votes, is_up)| (id, Standing { votes, is_up })).collect();
        Look { leads, members, ..Look::default() }
    }

    fn texts(before: &Look, now: &Look) -> String {
        between(before, now, 0, 0).into_iter().map(|event| event.text).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_the_leader_reports_changes_of_members() {
        let before = [(0, true, true), (1, true, true), (2, false, false), (3, true, true)];
        let now = [(0, true, true), (1, true, false), (2, true, true), (4, false, true)];
        assert_eq!(texts(&look(None, &before), &look(None, &now)), "");
        assert_eq!(
            texts(&look(Some(1), &before), &look(Some(1), &now)),
            "Node 1 is down. Node 2 became a voter. Node 2 is up. Node 4 was added as a learner. Node 3 was removed."
        );
    }

    #[test]
    fn a_node_reports_once_that_it_has_lost_the_leader() {
        let following = look(None, &[(0, true, true)]);
        let cut_off = Look { is_cut_off: true, ..following.clone() };
        let reports = [&following, &cut_off, &Look::default()].map(|before| texts(before, &cut_off));
        assert_eq!(reports, ["Node 0 reaches no leader.", "", ""]);
    }

    #[test]
    fn a_new_leader_repeats_nothing() {
        let members = [(0, true, true), (1, true, false)];
        for before in [look(None, &members), look(Some(1), &members), Look::default()] {
            assert_eq!(texts(&before, &look(Some(2), &members)), "Node 0 became the leader in term 2.");
        }
    }
}
