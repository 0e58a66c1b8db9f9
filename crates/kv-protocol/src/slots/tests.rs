//! The rules without a cluster. `shards/tests.rs` has them in the simulator.

use std::collections::BTreeSet;

use super::*;

fn slots(text: &str) -> Slots {
    text.parse().unwrap()
}

#[test]
fn key_slots_are_those_of_redis_cluster() {
    // 12739 is the check value of the CRC for "123456789"; the others are from Redis'
    // documentation.
    assert_eq!(slot(b"123456789"), 12_739);
    assert_eq!(slot(b"foo"), 12_182);
    assert_eq!(slot(b"{user1000}.following"), slot(b"{user1000}.followers"));
    assert_eq!(slot(b"foo{}{bar}"), 8_363, "empty braces are no tag");
    assert_ne!(slot(b"foo{{bar}}zap"), slot(b"bar"));
}

#[test]
fn a_set_is_read_as_it_is_written() {
    for text in ["", "0", "16383", "0-16383", "0-63,65,127-128,192-255,16320-16382"] {
        assert_eq!(slots(text).to_string(), text);
        assert_eq!(slots(text).iter().collect::<Slots>(), slots(text));
    }
    assert_eq!(slots(" 7 , 1 - 3,2"), [1, 2, 3, 7].into_iter().collect());
    for wrong in ["16384", "3-1", "-1", "1-", "a", "1-2-3", "1;2"] {
        assert!(wrong.parse::<Slots>().is_err(), "{wrong}");
    }
}

/// Stored records must open in every later release.
#[test]
fn the_stored_forms_never_change() {
    let zeros = "[0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0]";
    let own = format!(
        r#"{{"cluster":9,"shard":1,"slots":"5","last":[{{"number":2,"from":0,"to":1,"slots":"5"}},"Owned"],"gained":2,"foreign":null,"parts":3,"checksum":4,"imported":{zeros},"copied":6}}"#
    );
    assert_eq!(encode(&decode::<Ownership>(own.as_bytes()).unwrap()), own);
    let map = r#"{"version":1,"shards":{"0":{"name":"a","nodes":["h:1"],"slots":"0-16383","goal":"0-16383","is_leaving":false}},"last_id":0,"finished":0,"moving":null,"unclean":null,"problem":""}"#;
    assert_eq!(encode(&decode::<Map>(map.as_bytes()).unwrap()), map);
}

/// Every message that was ever sent may arrive at any later time, any number of times.
#[test]
fn no_order_of_steps_gives_a_slot_two_servers_or_loses_it() {
    let moved = Move { number: 1, from: 0, to: 1, slots: slots("5") };
    let start = [
        Ownership { slots: slots("5-6"), ..Ownership::default() },
        Ownership { shard: 1, ..Ownership::default() },
    ];
    let mut open = vec![(start, false)];
    let mut seen = BTreeSet::new();
    let mut ends = BTreeSet::new();
    while let Some(([source, target], was_frozen)) = open.pop() {
        if !seen.insert((encode(&source), encode(&target), was_frozen)) {
            continue;
        }
        assert!(!(source.serves(5) && target.serves(5)), "{source:?} {target:?}");
        assert!(source.serves(6) && (source.slots.contains(5) || target.slots.contains(5)));
        if !source.is_moving() && target.decision().is_some() {
            ends.insert((source.serves(5), target.serves(5)));
        }
        let was_frozen = was_frozen || source.moving(Phase::Frozen).is_some();
        let mut steps = vec![
            (0, Step::Offer(moved.clone())),
            (0, Step::Freeze { number: 1 }),
            (0, Step::Withdraw(moved.clone())),
            (1, Step::Begin(moved.clone())),
            (1, Step::Part { number: 1, part: 1, checksum: 7 }),
            (1, Step::Abort(moved.clone())),
        ];
        steps.extend(was_frozen.then_some((1, Step::Own { number: 1, parts: 1, checksum: 7, time: 0 })));
        steps.extend(target.decision().map(|decision| (0, Step::End(moved.clone(), decision))));
        steps.extend(target.moving(Phase::Owned).map(|_| (0, Step::Handover { number: 1, time: 9 })));
        for (shard, step) in steps {
            let mut next = [source.clone(), target.clone()];
            if let Ok(after) = next[shard].after(&step) {
                next[shard] = after;
                open.push((next, was_frozen));
            }
        }
    }
    assert_eq!(ends, [(true, false), (false, true)].into());
}

#[test]
fn a_target_refuses_a_gap_and_a_wrong_checksum() {
    let moved = Move { number: 1, from: 0, to: 1, slots: slots("5") };
    let target = Ownership { shard: 1, ..Ownership::default() }.after(&Step::Begin(moved)).unwrap();
    assert!(target.after(&Step::Part { number: 1, part: 2, checksum: 7 }).is_err());
    let target = target.after(&Step::Part { number: 1, part: 1, checksum: 7 }).unwrap();
    assert!(target.after(&Step::Own { number: 1, parts: 2, checksum: 7, time: 0 }).is_err());
    assert!(target.after(&Step::Own { number: 1, parts: 1, checksum: 8, time: 0 }).is_err());
    let target = target.after(&Step::Part { number: 1, part: 2, checksum: 8 }).unwrap();
    let repeated = target.after(&Step::Part { number: 1, part: 1, checksum: 7 });
    assert_eq!(repeated, Ok(target), "a batch of parts is safe to retry");
}

/// Does all tasks, and returns how many slots have moved.
fn reach_goal(map: &mut Map) -> usize {
    let mut moved = 0;
    while let Some(task) = map.task() {
        match task {
            Task::Start(new) => map.moving = Some(new),
            Task::Settle(ended) => {
                moved += ended.slots.len();
                map.finish(&ended, &Decision::Owned(Default::default()));
            }
            Task::Clean(..) => map.unclean = None,
            Task::Discard(_) => unreachable!("no move is withdrawn"),
            Task::Retire(id) => drop(map.shards.remove(&id)),
        }
        assert_eq!(map.shards.values().map(|shard| shard.slots.len()).sum::<usize>(), usize::from(SLOTS));
    }
    moved
}

#[test]
fn growing_and_shrinking_move_no_more_slots_than_they_must() {
    let mut map = Map::first(String::new(), Vec::new());
    for count in 2..=7 {
        map.add(String::new(), Vec::new()).unwrap();
        map.rebalance();
        assert_eq!(reach_goal(&mut map), 16_384 / count);
        assert!(map.shards.values().all(|shard| shard.slots.len().abs_diff(16_384 / count) <= 1));
        map.rebalance();
        assert_eq!(map.task(), None);
    }
    let held = map.shards[&3].slots.len();
    map.remove(3).unwrap();
    assert!(map.assign(&slots("1"), 3).is_err());
    assert_eq!(reach_goal(&mut map), held);
    assert!(map.shards.values().all(|shard| shard.slots.len().abs_diff(16_384 / 6) <= 1));
    assert_eq!((map.remove(3), map.shards.len()), (Ok(()), 6));
    assert!(map.remove(0).is_err() && map.remove(7).is_err());
    assert_eq!(map.add(String::new(), Vec::new()), Ok(7));
}
