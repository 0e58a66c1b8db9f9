//! Every run ends, and says why.

use fiber_runtime::{FiberBuilder, no_yield, park, yield_now};

use super::*;

fn beat(times: u32) -> fiber_runtime::JoinHandle<()> {
    FiberBuilder::new().name("heart").spawn(move || (0..times).for_each(|_| time::sleep(SECOND)))
}

#[test]
fn a_deadlock_beside_a_heartbeat_fails_with_the_waits() {
    assert_fails(
        crate::common::simulation(1),
        &["deadlock", "'main' (#1) (waits: a channel of std", "'heart'"],
        || {
            beat(u32::MAX).detach();
            wait_for_a_channel();
        },
    );
}

#[test]
fn only_a_far_deadline_counts_as_none() {
    let sleep = |days: u32| {
        beat(u32::MAX).detach();
        time::sleep(days * 86_400 * SECOND);
    };
    crate::common::simulation(1).run(|| sleep(1));
    assert_fails(crate::common::simulation(1), &["deadlock"], || sleep(365));
}

#[test]
fn a_long_join_fails_only_if_the_joined_fiber_is_stuck() {
    crate::common::simulation(1).run(|| beat(51_000).join().unwrap());
    assert_fails(crate::common::simulation(1), &["deadlock", "waits: join"], || {
        beat(u32::MAX).detach();
        spawn(park).join().unwrap();
    });
}

#[test]
fn a_step_limit_allows_a_longer_wait() {
    let sim = crate::common::simulation(1).step_limit(u64::MAX);
    sim.run(|| {
        let (sender, receiver) = mpsc::channel();
        spawn(move || sender.send(beat(51_000).join().is_ok())).detach();
        assert_eq!(receiver.recv(), Ok(true));
    });
}

#[test]
fn a_loop_that_only_yields_fails() {
    for give_way in [yield_now, thread::yield_now] {
        assert_fails(
            crate::common::simulation(1).stall_limit(1000),
            &["not moved for 1000 steps", "'main'"],
            || {
                spawn(move || {
                    loop {
                        give_way()
                    }
                })
                .join()
                .unwrap();
            },
        );
    }
}

#[test]
fn a_limit_names_its_seed() {
    let explorer = crate::common::explorer(5..9).configure(|sim| sim.step_limit(1000));
    let failure = explorer
        .run(|| {
            loop {
                thread::sleep(SECOND)
            }
        })
        .unwrap_err();
    assert!(failure.message.contains("after 1000 steps"), "{failure}");
    assert!(failure.to_string().contains("MOON_SEED=5"), "{failure}");
}

#[test]
fn a_time_limit_ends_only_longer_runs() {
    let sim = || crate::common::simulation(1).time_limit(10 * SECOND);
    sim().run(|| time::sleep(9 * SECOND));
    assert_fails(sim(), &["10s of virtual time", "waits: sleep"], || time::sleep(11 * SECOND));
}

#[test]
fn an_endless_wait_in_no_yield_fails() {
    assert_fails(crate::common::simulation(1), &["'main'", "holds its worker"], || no_yield(park));
}

#[test]
fn a_wait_for_a_real_descriptor_names_the_remedy() {
    assert_fails(crate::common::simulation(1), &["fiber_runtime::net"], || {
        let (reader, _writer) = std::io::pipe().unwrap();
        std::io::read_to_string(reader).unwrap();
    });
}

#[test]
fn the_first_step_that_differs_is_named() {
    let runs = AtomicU64::new(1);
    let unsteady = || {
        yield_now();
        time::sleep(Duration::from_secs(runs.fetch_add(1, SeqCst)));
    };
    let message = crate::common::explorer(0..1).check_determinism().run(unsteady).unwrap_err().message;
    for part in
        ["at step 3", "first run: fiber 'main' (#1) runs at 1", "second run: fiber 'main' (#1) runs at 2"]
    {
        assert!(message.contains(part), "{message}");
    }
}

#[test]
fn a_scope_or_a_set_may_run_long() {
    let work = || (0..51_000).for_each(|_| time::sleep(SECOND));
    crate::common::simulation(1).run(|| fiber_runtime::scope(|scope| drop(scope.spawn(work))));
    crate::common::simulation(1).run(|| {
        let mut set = fiber_runtime::JoinSet::new();
        set.spawn(work);
        assert!(set.join_next().is_some());
    });
    #[cfg(feature = "sim-std")]
    crate::common::simulation(1).threads_as_fibers().run(|| thread::scope(|scope| drop(scope.spawn(work))));
}

#[test]
fn a_wait_for_the_output_of_a_child_names_a_remedy_that_works() {
    use std::process::Command;

    // The child waits for its input until the run has failed.
    let (input, _writer) = std::io::pipe().unwrap();
    assert_fails(crate::common::simulation(1), &["Command::output", "hook::disabled"], || {
        Command::new("cat").stdin(input).output().unwrap();
    });
    let output =
        crate::common::simulation(1).run(|| fiber_runtime::hook::disabled(|| Command::new("echo").output()));
    assert_eq!(output.unwrap().stdout, b"\n");
}
