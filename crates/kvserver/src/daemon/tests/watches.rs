//! Watches in a cluster: no change is missed or reported twice, and no client holds up the writes.

use std::ops::ControlFlow;

use fiber_rpc::{Channel, ChannelConfig};
use fiber_runtime::sync::Mutex;
use kv_client::{Watch, WatchError};
use kv_protocol::command::{Change, Event};
use kv_protocol::wire::proto::{KvWatchClient, WatchRequest};

use super::*;

/// The revision and the value of a key that was set.
fn number(change: &Change) -> (u64, u64) {
    let Event::Set { value, .. } = &change.event else { panic!("{change:?}") };
    (change.revision, std::str::from_utf8(value).unwrap().parse().unwrap())
}

#[test]
fn a_watch_goes_on_at_another_node_when_its_own_one_stops() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[("read_mode", "lease")]);
        let clerk = Clerk::new(cluster.endpoints(), ClerkConfig::default()).unwrap();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let has_begun = Arc::new(AtomicBool::new(false));
        let watching = clerk.clone();
        let seen_there = Arc::clone(&seen);
        let begun = Arc::clone(&has_begun);
        const LAST: u64 = 60;
        let reader = clerk.clone();
        let watch = fiber_runtime::spawn(move || {
            watching.watch(Watch::prefix("n"), |changes, _| {
                if let Some((_, reported)) = changes.last().map(number) {
                    let read = reader.get("n").unwrap().expect("the key is never removed");
                    let read: u64 = std::str::from_utf8(&read).unwrap().parse().unwrap();
                    assert!(read >= reported, "the leader reads {read} after {reported}");
                }
                let mut seen = seen_there.lock();
                seen.extend(changes.iter().map(number));
                begun.store(true, Ordering::SeqCst);
                let is_over = seen.last().is_some_and(|(_, number)| *number == LAST);
                if is_over { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })
        });
        wait("the watch", || has_begun.load(Ordering::SeqCst).then_some(()));
        let mut written = Vec::new();
        for number in 1..=LAST {
            // Each node stops once, so the one of the watch does.
            match number {
                10 | 30 | 50 => cluster.stop(number as usize / 20),
                20 | 40 => cluster.restart(number as usize / 20 - 1),
                _ => {}
            }
            clerk.put("other", "x").unwrap();
            written.push((clerk.put("n", number.to_string()).unwrap(), number));
        }
        assert_eq!(watch.join().unwrap(), Ok(()));
        assert_eq!(*seen.lock(), written);
    });
}

#[test]
fn a_client_that_does_not_read_holds_up_nothing_and_learns_what_it_has_missed() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[("watch_history_bytes", "300KiB")]);
        let clerk = Clerk::new(cluster.endpoints(), ClerkConfig::default()).unwrap();
        let first = clerk.put("k", "0").unwrap();
        let channel = Channel::new(cluster.endpoints()[0], ChannelConfig::lan());
        let request = WatchRequest { key: Bytes::from("k"), is_prefix: false, from: first, skip: 0 };
        let client = KvWatchClient::new(channel);
        let mut parts = client.watch(&request, time::now() + TIMEOUT).unwrap();
        for number in 1..=100 {
            let value = format!("{number:060000}");
            clerk.put("k", value).unwrap();
        }
        let mut seen = 0;
        let oldest = loop {
            let part = parts.recv().unwrap().expect("it is told what it has missed");
            for change in part.changes.into_iter().filter_map(kv_protocol::wire::change) {
                assert_eq!(number(&change).1, seen, "no change is missing before the end");
                seen += 1;
            }
            if part.oldest > 0 {
                break part.oldest;
            }
        };
        assert!((2..50).contains(&seen), "{seen} changes were under way");

        let from = |revision| {
            let mut seen = Vec::new();
            let result = clerk.watch(Watch::key("k").from(revision), |changes, _| {
                seen.extend(changes.iter().map(number));
                if seen.last().is_some_and(|last| last.1 == 100) {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            });
            result.map(|()| seen)
        };
        assert_eq!(from(first), Err(WatchError::Compacted { from: first, oldest }));
        let kept = from(oldest).unwrap();
        assert!((1..10).contains(&kept.len()) && kept[0].0 >= oldest, "{kept:?}");
    });
}
