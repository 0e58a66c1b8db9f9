//! A script that is late ends soon, whatever it is doing.

use std::cell::Cell;
use std::time::{Duration, Instant};

use super::*;

/// CPU time that a script may take after its deadline. Without their guards, the scripts below
/// take several times as long.
const OVERRUN: Duration = Duration::from_secs(4);

thread_local! {
    /// The CPU time of this thread at which the script is late, once it has called `PING`.
    static DEADLINE: Cell<Option<Duration>> = const { Cell::new(None) };
}

fn cpu_time() -> Duration {
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    Duration::from_nanos(statistics.split(' ').next().unwrap().parse().unwrap())
}

const HOUR: Duration = Duration::from_secs(3600);

/// Jumps past the time limit at [`DEADLINE`], so the load of the machine has no effect.
fn now() -> Instant {
    thread_local! {
        static NEXT_LOOK: Cell<Instant> = Cell::new(Instant::now());
    }
    let now = Instant::now();
    // Reading the CPU time takes longer than the steps between two checks.
    if now < NEXT_LOOK.get() {
        return now;
    }
    NEXT_LOOK.set(now + Duration::from_millis(1));
    if DEADLINE.get().is_some_and(|deadline| cpu_time() >= deadline) { now + 2 * HOUR } else { now }
}

/// Sets [`DEADLINE`] so far ahead at the first `PING`.
struct Countdown(Duration);

impl Commands for Countdown {
    fn call(&mut self, words: &[&[u8]]) -> Reply {
        if words == [b"ping"] && DEADLINE.get().is_none() {
            DEADLINE.set(Some(cpu_time() + self.0));
        }
        Reply::OK
    }

    fn permits(&self, _: &[&[u8]]) -> Option<bool> {
        Some(true)
    }

    fn stopped(&self) -> Option<Stop> {
        None
    }
}

/// Runs `body` with limits that end at `deadline`, or at one that `body` sets. Returns `None` if
/// its script was stopped.
fn until<T>(deadline: Option<Duration>, what: &str, body: impl FnOnce(&ScriptLimits) -> T) -> Option<T> {
    begin_program();
    DEADLINE.set(deadline);
    let result = body(&ScriptLimits { clock: Clock::new(now, Duration::default), ..limits(HOUR) });
    let overrun = DEADLINE.get().map(|deadline| cpu_time().saturating_sub(deadline));
    assert!(overrun < Some(OVERRUN), "{what} has run for {overrun:?} after its deadline");
    assert!(matches!(stopped(), None | Some(Stop::Late)), "{what}: {:?}", stopped());
    stopped().is_none().then_some(result)
}

/// Runs a script that is late when it has used `time` after its `PING`. Returns `None` if it was
/// stopped.
pub(super) fn eval_for(time: Duration, text: &str, arguments: &[&str]) -> Option<Reply> {
    let what = if arguments.is_empty() { text.to_owned() } else { arguments.join(" ") };
    let arguments: Vec<_> = arguments.iter().map(|word| word.as_bytes()).collect();
    let code = Code::Script { digest: &digest(text.as_bytes()), text: text.as_bytes() };
    let invocation = Invocation { name: "test", code, keys: &[], arguments: &arguments };
    until(None, &what, |limits| run(limits, &invocation, &mut Countdown(time)))
}

fn assert_stopped(setup: &str, endless: &[&str]) {
    for endless in endless {
        let text = format!("{setup} redis.call('ping') {endless}");
        assert_eq!(eval_for(Duration::from_millis(20), &text, &[]), None, "{endless}");
    }
}

#[test]
fn an_insertion_far_below_a_list_is_stopped() {
    assert_stopped("", &["table.insert({1, 2, 3}, -2e9, 0)", "table.insert({}, 2^31, 0)"]);
}

#[test]
fn loops_over_a_sparse_table_are_stopped() {
    let fields: Vec<_> = (0..30).map(|power| format!("[2^{power}] = 1")).collect();
    assert_stopped(
        &format!("local t = {{{}}} assert(#t == 2^29)", fields.join(",")),
        &[
            "table.insert(t, 1, 0) table.insert(t, 1, 0)",
            "table.remove(t, 1) table.remove(t, 1)",
            "table.foreachi(t, math.randomseed)",
            "table.sort(t, rawequal)",
        ],
    );
}

#[test]
fn c_functions_that_call_c_functions_are_stopped() {
    assert_stopped(
        "local t, text = {}, ('x'):rep(2^23) for n = 1, 5000 do t[n] = text end",
        &["table.sort(t, string.upper)", "table.sort(t)"],
    );
}

#[test]
fn instructions_on_long_strings_are_stopped() {
    assert_stopped(
        "local zeros = ('\\0'):rep(2^25)",
        &[
            &format!("while true do {} end", "local _ = zeros < zeros ".repeat(100)),
            "coroutine.wrap(function() while true do local _ = zeros <= zeros end end)()",
            "local upper = string.upper while true do upper(zeros) end",
        ],
    );
}

#[test]
fn a_long_string_from_a_coroutine_slows_the_pace_of_its_caller() {
    let make = "local zeros = coroutine.wrap(function() return ('\\0'):rep(2^25) end)()";
    assert_stopped("", &[&format!("{make} while true do local _ = zeros < zeros end")]);
}

#[test]
fn conversions_of_many_long_numbers_are_stopped() {
    assert_stopped(
        "local t, digits = {}, ('0'):rep(2^23) for n = 1, 7000 do t[n] = digits end",
        &[
            "math.max(unpack(t))",
            "string.char(unpack(t))",
            "string.format(('%d'):rep(7000), unpack(t))",
            "bit.bor(unpack(t))",
            "struct.pack(('b'):rep(7000), unpack(t))",
        ],
    );
}

#[test]
fn a_tree_of_short_coroutines_is_stopped() {
    let tree = "local function grow(depth) for _ = 1, depth > 0 and 5 or 0 do coroutine.wrap(grow)(depth - 1) end end";
    assert_stopped(tree, &["grow(11)"]);
}

#[test]
fn patterns_with_a_long_set_are_stopped() {
    assert_stopped(
        "local text, set = ('x'):rep(2^16), '[' .. ('y'):rep(2^20) .. 'x]'",
        &["text:find(set .. '*z')", "text:find(set .. 'z')", "text:find('%f' .. set .. 'z')"],
    );
}

#[test]
fn walks_through_an_emptied_table_are_stopped() {
    assert_stopped(
        "local empty, t = {}, {}
         for n = 1, 2^21 do empty[n] = true end
         for n = 1, 2^21 do empty[n] = nil end
         for n = 1, 10000 do t[n] = {map = empty} end",
        &["cjson.encode(t)", "cmsgpack.pack(t)", "return t", "while true do next(empty) end"],
    );
}

#[test]
fn catching_the_stop_does_not_keep_a_script_going() {
    assert_stopped(
        "local function spin() while true do end end",
        &[
            "while true do pcall(spin) end",
            "while true do xpcall(spin, spin) end",
            "while true do xpcall(error, spin) end",
            "while true do coroutine.resume(coroutine.create(spin)) end",
            "while true do xpcall(function() table.insert({}, -2e9, 0) end, spin) end",
        ],
    );
}

#[test]
fn the_compiler_is_stopped() {
    let chain = format!("local a return a{}", " and a".repeat(200_000));
    let soon = || Some(cpu_time() + Duration::from_millis(20));
    assert!(until(soon(), "a script", |limits| check(limits, "chain", chain.as_bytes())).is_none());
    assert!(until(soon(), "a library", |limits| load(limits, "chain", chain.as_bytes())).is_none());
    assert_stopped("local chain = 'local a return a' .. (' and a'):rep(200000)", &["loadstring(chain)"]);
}

#[test]
fn the_deadline_of_an_earlier_script_does_not_stop_the_compiler() {
    eval_within(Duration::ZERO, "return 1");
    let long = "do end ".repeat(1000);
    assert_eq!(until(None, "a script", |limits| check(limits, "long", long.as_bytes())), Some(Ok(())));
}

#[test]
fn numbers_that_collide_in_a_grown_table_take_linear_time() {
    // Lua adds the halves of a number, and divides the sum by one less than the size of the table.
    let script = "
        local t, divisor = {}, 2^18 - 1
        redis.call('ping')
        for n = 0, 2^17 do
            local high = 0x40000000 + math.floor(n / 8192)
            local low = (n % 8192 * divisor - high) % 2^32
            t[struct.unpack('<d', struct.pack('<I4I4', low, high))] = true
        end
        return 1";
    assert_eq!(eval_for(Duration::from_secs(20), script, &[]), Some(Reply::Integer(1)));
}

#[test]
fn the_resizes_of_a_full_table_are_stopped() {
    // The halves of all these numbers have the same sum.
    let setup = "local t, keys = {}, {}
        for n = 0, 2^13 do keys[n] = struct.unpack('<d', struct.pack('<I4I4', 2^20 - n, 0x40000000 + n)) end
        for n = 1, 2^13 do t[keys[n]] = true end
        local a, b = keys[0], keys[1]";
    let swaps = "t[b] = nil t[a] = true t[a] = nil t[b] = true ".repeat(100);
    assert_stopped(setup, &[&format!("while true do {swaps} end")]);
}

#[test]
fn the_compiler_is_stopped_among_numbers() {
    let setup = "local numbers = {}
        for n = 1, 5000 do
          numbers[n] = ('%.17g,'):format((struct.unpack('<d', struct.pack('<I4I4', 2^20 - n, 0x40000000 + n))))
        end
        local text = 'return {' .. table.concat(numbers):rep(400) .. '}'";
    assert_stopped(setup, &["loadstring(text)"]);
}

#[test]
fn a_long_mode_does_not_slow_the_collector() {
    let script = "local weak, t = {__mode = ('x'):rep(2^24)}, {}
        for n = 1, 20000 do t[n] = {} end
        redis.call('ping')
        for n = 1, 20000 do setmetatable(t[n], weak) end
        collectgarbage()
        return 1";
    assert_eq!(eval_for(Duration::from_secs(2), script, &[]), Some(Reply::Integer(1)));
}

/// Answers each command with these strings.
struct Strings(Vec<Reply>);

impl Commands for Strings {
    fn call(&mut self, _: &[&[u8]]) -> Reply {
        Reply::Array(self.0.clone())
    }

    fn permits(&self, _: &[&[u8]]) -> Option<bool> {
        Some(true)
    }

    fn stopped(&self) -> Option<Stop> {
        None
    }
}

/// Passes strings to a script, as `ARGV` and then as a reply. Returns the two counts, each unless
/// the script has used more than `time`.
fn count(strings: &[String], time: Duration) -> [Option<Reply>; 2] {
    let words: Vec<_> = strings.iter().map(String::as_bytes).collect();
    let mut commands = Strings(words.iter().map(|word| Reply::Bulk(word.to_vec().into())).collect());
    [("return #ARGV", &words[..]), ("return #redis.call('strings')", &[])].map(|(text, arguments)| {
        let code = Code::Script { digest: text, text: text.as_bytes() };
        let invocation = Invocation { name: "test", code, keys: &[], arguments };
        until(Some(cpu_time() + time), text, |limits| run(limits, &invocation, &mut commands))
    })
}

#[test]
fn records_that_differ_in_a_few_bytes_do_not_collide() {
    let records: Vec<_> = (0..40_000).map(|id| format!("{}{id:06}x", "x".repeat(600))).collect();
    assert_eq!(count(&records, Duration::from_secs(3)), [const { Some(Reply::Integer(40_000)) }; 2]);
}

#[test]
fn strings_that_collide_are_stopped() {
    // The hash of 4,100 bytes takes every second one, from the last.
    let spaced = |id: usize| format!("{id:06}").chars().flat_map(|digit| [digit, 'x']).collect::<String>();
    let strings: Vec<_> = (0..15_000).map(|id| "x".repeat(4088) + &spaced(id)).collect();
    assert_eq!(count(&strings, Duration::from_millis(200)), [None, None]);
}
