//! A state machine that keeps a command holds no memory but that of the command.

use super::*;
use crate::core::{Config, Core, Effect, Event, Restored};

/// Short commands share a run. Long ones share a frame, or a batch of the log.
const LENGTHS: [usize; 7] = [8, 8, 8, 500, 600, 20_000, 20_000];

/// Commands that are parts of one buffer.
fn commands() -> Vec<Bytes> {
    let mut frame = Bytes::from(vec![1; 50_000]);
    LENGTHS.iter().map(|length| frame.split_to(*length)).collect()
}

/// The memory that a command holds. `None` if it shares that.
fn held(command: Bytes) -> Option<usize> {
    command.try_into_mut().ok().map(|own| own.capacity())
}

#[track_caller]
fn assert_holds_only_commands(shown: &Spin<Lines>) {
    let lines = shown.lock(|lines| lines.clone());
    let is_own = Vec::from_iter(lines.iter().map(|(_, command)| command.is_unique()));
    assert_eq!(is_own, [true; LENGTHS.len()]);
}

#[test]
fn kept_commands_share_no_memory_on_any_node_or_after_a_restart() {
    simulate(1, plain, |mut cluster| {
        let check = |cluster: &Cluster, node: usize| {
            let shown = &cluster.machines[node].process.as_ref().unwrap().shown;
            cluster.wait("the commands", |_| shown.lock(|it| it.len() == LENGTHS.len()).then_some(()));
            assert_holds_only_commands(shown);
        };
        cluster.replica(cluster.leader()).propose(commands(), soon()).unwrap();
        (0..3).for_each(|node| check(&cluster, node));

        cluster.crash(0);
        let disk = Arc::new(cluster.machines[0].disk.fork());
        let stopped = Stopped::open_on(disk, "/data".as_ref()).unwrap();
        let mut ledger = Ledger::default();
        stopped.replay(&mut ledger, Index::MAX).unwrap();
        assert_holds_only_commands(&ledger.shown);

        cluster.start(0);
        check(&cluster, 0);
        cluster.end();
    });
}

#[test]
fn the_core_hands_out_commands_that_hold_only_their_bytes() {
    let mut core = Core::new(Config::new(NodeId(0), vec![NodeId(0)]), Restored::default()).unwrap();
    let mut applied = Vec::new();
    for event in [Event::Campaign, Event::Propose { tag: 1, commands: commands() }] {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            core.step(event);
            for effect in core.take_effects() {
                match effect {
                    Effect::Persist { ticket, .. } => events.push(Event::Persisted { ticket }),
                    Effect::Apply { entries } => applied.extend(entries.into_iter().map(|entry| entry.data)),
                    _ => {}
                }
            }
        }
    }
    applied.retain(|command| !command.is_empty());
    assert_eq!(Vec::from_iter(applied.into_iter().map(held)), LENGTHS.map(Some));
}
