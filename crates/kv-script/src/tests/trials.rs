//! What ends a trial, and that other fibers run during one.

use std::rc::Rc;

use fiber_runtime::sim::Sim;

use super::*;

thread_local! {
    static NOW: Cell<Instant> = Cell::new(Instant::now());
    /// By how much each reading advances the clock.
    static STEP: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Returns `None` if the trial has ended the script.
fn try_script(text: &str) -> Option<Reply> {
    let clock = Clock::new(|| NOW.replace(NOW.get() + STEP.get()), Duration::default);
    let limits = ScriptLimits { clock, is_trial: true, ..limits(Duration::from_secs(3600)) };
    begin_program();
    let code = Code::Script { digest: &digest(text.as_bytes()), text: text.as_bytes() };
    let reply = run(&limits, &Invocation { name: "test", code, keys: &[], arguments: &[] }, &mut Echo);
    assert!(matches!(stopped(), None | Some(Stop::Late)), "{text}: {:?}", stopped());
    stopped().is_none().then_some(reply)
}

#[test]
fn much_memory_a_long_string_or_a_log_line_ends_a_trial_even_under_pcall() {
    let bodies = [
        "string.rep('x', 1e6)",
        &format!("local text = '{}'", "x".repeat(16 << 10)),
        "redis.call(string.rep('x', 1e4))",
        "local text = 'x' for _ = 1, 14 do text = text .. text end",
        "local list = {} for n = 1, 1e5 do list[n] = n end",
        "redis.log(redis.LOG_DEBUG, 'once')",
    ];
    for body in bodies {
        let text = format!("return (pcall(function() {body} end))");
        assert_eq!(try_script(&text), None, "{body}");
        assert_eq!(eval(&text), Reply::Integer(1), "{body}");
        ENGINE.take();
    }
    assert_eq!(try_script("return #string.rep('x', 16e3)"), Some(Reply::Integer(16_000)));
}

#[test]
fn pauses_of_the_thread_end_no_short_trial() {
    STEP.set(Duration::from_secs(1));
    for _ in 0..2 * trial::MAX_TURNS {
        assert_eq!(try_script("for _ = 1, 500 do end return 1"), Some(Reply::Integer(1)));
    }
}

#[test]
fn each_run_of_the_collector_can_end_a_turn() {
    STEP.set(trial::TURN);
    assert_eq!(try_script("for _ = 1, 10 do collectgarbage() end"), None);
}

#[test]
fn other_fibers_run_between_the_turns_of_an_endless_script() {
    let count_turns = || {
        begin_program();
        STEP.set(trial::TURN / 5);
        let seen = Rc::new(Cell::new(0));
        let turns = Rc::clone(&seen);
        let other = fiber_runtime::spawn_local(move || {
            while stopped().is_none() {
                let before = NOW.get();
                fiber_runtime::yield_now();
                turns.set(turns.get() + u32::from(NOW.get() > before));
            }
        });
        fiber_runtime::yield_last();
        assert_eq!(try_script("while true do end"), None);
        other.join().unwrap();
        seen.get()
    };
    // After a yield the simulator picks any ready fiber, so only some schedules show all turns.
    let counts = (0..100).map(|seed| {
        // SAFETY: no fiber waits while it uses a thread-local.
        let sim = unsafe { Sim::with_seed(seed) };
        sim.hooks(false).stack_size(2 << 20).run(count_turns)
    });
    assert_eq!(counts.max(), Some(trial::MAX_TURNS));
}
