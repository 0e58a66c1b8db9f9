//! The rule of the watchdog: whether work waits, at which stage, and whether it moves.

use raft_core::core::Index;

/// A stage on the way of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Executor,
    /// A script runs beyond its time limit, in the executor or beside it.
    Script,
    Log,
    Replication,
    Apply,
    Replies,
}

/// What the executor does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Executor {
    #[default]
    Idle,
    /// It has jobs that it cannot begin, or its last jobs have timed out.
    Waits,
    Executes,
}

/// One look at a node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Facts {
    pub(super) leads: bool,
    pub(super) last: Index,
    pub(super) persisted: Index,
    pub(super) commit: Index,
    pub(super) applied: Index,
    /// The node loads, and gets on with that.
    pub(super) loads: bool,
    pub(super) executor: Executor,
    pub(super) has_overdue_script: bool,
    /// The last entry of the oldest batch without replies.
    pub(super) awaited: Option<Index>,
    /// Grows with each batch that is answered.
    pub(super) answers: u64,
}

/// Counts the looks in a row at which work has waited and nothing was answered.
#[derive(Default)]
pub(super) struct Watch {
    before: Facts,
    looks: u32,
}

impl Watch {
    /// Returns the stage at which the oldest work waits, and for how many earlier looks nothing has
    /// moved. `None` if no work waits.
    pub(super) fn look(&mut self, facts: Facts) -> Option<(Stage, u32)> {
        let before = std::mem::replace(&mut self.before, facts);
        let stage = stage(&facts);
        let stands =
            stage.is_some_and(|stage| !has_moved(stage, &before, &facts)) && self::stage(&before).is_some();
        self.looks = if stands { self.looks.saturating_add(1) } else { 0 };
        stage.map(|stage| (stage, self.looks))
    }
}

/// Follows the oldest work along its way, to the first stage that it has not passed.
fn stage(facts: &Facts) -> Option<Stage> {
    let Facts { leads, last, persisted, commit, applied, executor, awaited, .. } = *facts;
    let oldest = awaited.map_or(last, |awaited| awaited.min(last));
    if facts.has_overdue_script {
        Some(Stage::Script)
    } else if executor == Executor::Executes && awaited.is_none() {
        Some(Stage::Executor)
    } else if persisted < oldest {
        Some(Stage::Log)
    } else if applied < oldest.min(commit) {
        (!facts.loads).then_some(Stage::Apply)
    } else if leads && commit < oldest {
        Some(Stage::Replication)
    } else if let Some(awaited) = awaited {
        // A deposed leader waits until it hears of a later term.
        (leads || applied >= awaited).then_some(Stage::Replies)
    } else {
        (executor == Executor::Waits).then_some(Stage::Executor)
    }
}

/// Clients see answers. Only where no client waits do applied entries count.
fn has_moved(stage: Stage, before: &Facts, now: &Facts) -> bool {
    let has_clients = now.leads && (now.awaited.is_some() || now.executor != Executor::Idle);
    match stage {
        Stage::Script => false,
        Stage::Log if now.loads => now.persisted != before.persisted,
        Stage::Log | Stage::Replication | Stage::Apply if !has_clients => now.applied != before.applied,
        _ => now.answers != before.answers,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Facts = Facts {
        leads: true,
        last: 9,
        persisted: 9,
        commit: 9,
        applied: 9,
        loads: false,
        executor: Executor::Idle,
        has_overdue_script: false,
        awaited: None,
        answers: 0,
    };

    #[test]
    fn the_oldest_work_names_the_stage() {
        let busy =
            Facts { last: 20, persisted: 18, commit: 16, applied: 14, executor: Executor::Executes, ..IDLE };
        for (facts, expected) in [
            (IDLE, None),
            (busy, Some(Stage::Executor)),
            (Facts { awaited: Some(19), ..busy }, Some(Stage::Log)),
            (Facts { awaited: Some(17), applied: 16, ..busy }, Some(Stage::Replication)),
            (Facts { awaited: Some(15), ..busy }, Some(Stage::Apply)),
            (Facts { awaited: Some(14), ..busy }, Some(Stage::Replies)),
            (Facts { awaited: Some(500), ..IDLE }, Some(Stage::Replies)),
            (Facts { awaited: Some(9), commit: 8, applied: 8, leads: false, ..IDLE }, None),
            (Facts { executor: Executor::Waits, ..IDLE }, Some(Stage::Executor)),
            (Facts { has_overdue_script: true, ..IDLE }, Some(Stage::Script)),
            (Facts { applied: 2, leads: false, ..IDLE }, Some(Stage::Apply)),
            (Facts { applied: 2, loads: true, ..IDLE }, None),
        ] {
            assert_eq!(stage(&facts), expected, "{facts:?}");
        }
    }

    #[test]
    fn applied_entries_are_no_progress_while_a_client_waits() {
        let mut watch = Watch::default();
        let mut look = |applied, answers| {
            let facts =
                Facts { last: applied, persisted: applied, commit: applied, applied, answers, ..IDLE };
            watch.look(Facts { awaited: Some(5), ..facts }).map(|(_, looks)| looks)
        };
        assert_eq!(
            [look(10, 0), look(11, 0), look(12, 0), look(12, 1), look(12, 1)],
            [0, 1, 2, 0, 1].map(Some)
        );
        assert_eq!(watch.look(IDLE), None);
    }

    #[test]
    fn a_follower_that_lags_and_moves_is_not_stalled() {
        let mut watch = Watch::default();
        let mut look = |applied| watch.look(Facts { leads: false, applied, ..IDLE });
        assert_eq!([look(1), look(2), look(2), look(3)], [0, 0, 1, 0].map(|it| Some((Stage::Apply, it))));
    }
}
