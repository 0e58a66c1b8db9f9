//! What one script can do to the next, and where a script ends.

mod errors;
mod extremes;
mod faults;
mod stops;
mod trials;

use std::time::Duration;

use super::*;

/// Answers each command with its first and its last word. `panic` panics.
struct Echo;

impl Commands for Echo {
    fn call(&mut self, words: &[&[u8]]) -> Reply {
        assert_ne!(words[0], b"panic");
        Reply::Bulk([words[0], words[words.len() - 1]].concat().into())
    }

    fn permits(&self, _: &[&[u8]]) -> Option<bool> {
        Some(true)
    }

    fn stopped(&self) -> Option<Stop> {
        None
    }
}

fn limits(time: Duration) -> ScriptLimits {
    ScriptLimits {
        clock: Clock::new(Instant::now, Duration::default),
        until: Instant::now() + time,
        killed: Arc::default(),
        budget: Arc::default(),
        is_reader: false,
        is_trial: false,
    }
}

fn eval_within(time: Duration, text: &str) -> Reply {
    begin_program();
    let code = Code::Script { digest: &digest(text.as_bytes()), text: text.as_bytes() };
    run(&limits(time), &Invocation { name: "test", code, keys: &[], arguments: &[] }, &mut Echo)
}

/// All scripts of a test run in the same virtual machine.
fn eval(text: &str) -> Reply {
    eval_within(Duration::from_secs(600), text)
}

/// Defines `tables` and `functions`: all that a script can reach from its globals.
const REACHABLE: &str = "
    local tables, functions, seen, lines = {}, {}, {}, {}
    local function visit(value, path)
        lines[#lines + 1] = path .. '=' .. tostring(value)
        if type(value) == 'function' then functions[#functions + 1] = value end
        if type(value) ~= 'table' or seen[value] or value == KEYS or value == ARGV then return end
        seen[value], tables[#tables + 1] = true, value
        lines[#lines + 1] = path .. '#' .. #value .. ',' .. table.maxn(value)
        for key, inner in pairs(value) do
            if key ~= 'KEYS' and key ~= 'ARGV' then visit(inner, path .. '.' .. tostring(key)) end
        end
        visit(getmetatable(value), path .. '^')
    end
    visit(_G, '_G')
    visit(getmetatable(''), 'strings')
";

#[test]
fn a_function_does_not_see_the_words_of_an_earlier_script() {
    assert_eq!(eval("return #KEYS + #ARGV"), Reply::Integer(0));
    let text = b"redis.register_function('f', function() \
        return {(pcall(function() return KEYS end)), (pcall(function() return ARGV end))} end)";
    let code = Code::Function { digest: "library", text, name: "f" };
    let invocation = Invocation { name: "f", code, keys: &[], arguments: &[] };
    let reply = run(&limits(Duration::from_secs(600)), &invocation, &mut Echo);
    assert_eq!(reply, Reply::Array(vec![Reply::Null; 2]));
}

/// Runs a script that has `words` as its keys and as its arguments.
fn eval_with(words: &[&[u8]], text: &str) -> Reply {
    begin_program();
    let code = Code::Script { digest: &digest(text.as_bytes()), text: text.as_bytes() };
    let invocation = Invocation { name: "test", code, keys: words, arguments: words };
    run(&limits(Duration::from_secs(600)), &invocation, &mut Echo)
}

#[test]
fn a_script_sees_nothing_of_what_an_earlier_one_has_done_to_its_words() {
    const DESCRIBE: &str = "local text = ''
        for _, list in ipairs{KEYS, ARGV} do
            text = text .. #list .. tostring(getmetatable(list))
            for key, value in pairs(list) do text = text .. tostring(key) .. tostring(value) end
        end
        return text";
    let changes = [
        "",
        "list[1] = nil",
        "list[1] = ARGV",
        "list[0] = 'x'",
        "list.name = 'x'",
        "list[100] = 'x'",
        "table.insert(list, 'x')",
        "table.remove(list)",
        "setmetatable(list, {})",
        "list[1] = nil list.name = 'x' list[1] = 'y'",
    ];
    for change in changes {
        for before in 0..=4 {
            for after in 0..=4 {
                let script = format!("for _, list in ipairs{{KEYS, ARGV}} do {change} end");
                assert_eq!(eval_with(&vec![&b"old"[..]; before], &script), Reply::Null);
                let elements: String = (1..=after).map(|index| format!("{index}new")).collect();
                let expected = Reply::Bulk(format!("{after}nil{elements}").repeat(2).into());
                assert_eq!(eval_with(&vec![&b"new"[..]; after], DESCRIBE), expected, "{before}: {change}");
            }
        }
    }
}

#[test]
fn scripts_with_as_many_words_need_no_new_tables() {
    let addresses = |word| eval_with(&[word; 3], "return {tostring(KEYS), tostring(ARGV)}");
    assert_eq!(addresses(&b"one"[..]), addresses(b"other"));
}

#[test]
fn no_function_lets_a_script_change_a_shared_table() {
    let describe = format!("{REACHABLE} return table.concat(lines, ' ')");
    let before = eval(&describe);
    assert!(matches!(&before, Reply::Bulk(text) if text.len() > 3000), "{before:?}");
    // Passes each table to each function, and writes to each table that comes back.
    let changes = "
        local function spoil(...)
            for n = 1, select('#', ...) do
                local result = select(n, ...)
                if type(result) == 'table' then pcall(rawset, result, 'spoilt', 1) end
            end
        end
        for _, call in ipairs(functions) do
            for _, shared in ipairs(tables) do
                spoil(pcall(call, shared))
                spoil(pcall(call, shared, spoil))
                spoil(pcall(call, shared, {}))
                spoil(pcall(call, shared, 1, 'x'))
            end
        end
        return 1";
    assert_eq!(eval(&format!("{REACHABLE}{changes}")), Reply::Integer(1));
    assert_eq!(eval(&describe), before);
}

#[test]
fn settings_and_seeds_end_with_their_script() {
    let show = "return {cjson.encode(1 / 3), pcall(cjson.encode, {[30] = 1}) or 'sparse', false}";
    let defaults = eval(show);
    let set = "cjson.encode_number_precision(2) cjson.encode_sparse_array(true) redis.setresp(3)";
    let changed = [Reply::Bulk("0.33".into()), Reply::Boolean(true), Reply::Boolean(false)];
    assert_eq!(eval(&format!("{set} {show}")), Reply::Array(changed.into()));
    assert_eq!(eval(show), defaults);

    let draw = "return {math.random(2^30), math.random(2^30)}";
    let seeded = eval(&format!("math.randomseed(5) {draw}"));
    assert_eq!(eval(&format!("math.randomseed(5) {draw}")), seeded);
    eval("math.randomseed(5)");
    assert_ne!(eval(draw), seeded);
}

#[test]
fn functions_of_rust_keep_to_the_memory_limit() {
    // Less than 6 MiB are left, and each result needs 8 MiB or more.
    let fill = r"
        local text, piece, filling = ('x'):rep(2^23), ('y'):rep(2^20), {}
        local json, packed = '[' .. ('[],'):rep(2^18) .. '1]', '\221\0\4\0\0' .. ('\144'):rep(2^18)
        collectgarbage()
        while collectgarbage('count') < 250 * 1024 do filling[#filling + 1] = piece:sub(#filling + 2) end";
    let strings = "
        local calls = {{cjson.encode, text}, {cmsgpack.pack, text}, {struct.pack, 's', text}, {redis.call, 'echo', text}}
        for n, call in ipairs(calls) do calls[n] = select(2, pcall(unpack(call))):match('not enough memory') end
        return calls";
    assert_eq!(
        eval(&format!("{fill}{strings}")),
        Reply::Array(vec![Reply::Bulk("not enough memory".into()); 4])
    );
    // A decoder leaves no memory with which the script could handle the error.
    for call in ["cjson.decode(json)", "cmsgpack.unpack(packed)"] {
        let reply = eval(&format!("{fill} {call} return 1"));
        assert!(
            matches!(&reply, Reply::Error(text) if text.contains("not enough memory")),
            "{call}: {reply:?}"
        );
    }
}

#[test]
fn the_memory_limit_holds_after_a_function_of_rust_has_failed() {
    let reply =
        eval("pcall(cjson.decode, '[1,') local text = 'x' for n = 1, 29 do text = text .. text end return 1");
    assert!(matches!(&reply, Reply::Error(text) if text.contains("not enough memory")), "{reply:?}");
}

#[test]
fn encoders_are_stopped_within_one_call() {
    // Each level multiplies the work by five.
    let nested = "local t = {} for n = 1, 15 do t = {t, t, t, t, [n % 2 == 0 and 5 or 'x'] = t} end";
    for call in ["cjson.encode(t)", "cmsgpack.pack(t)"] {
        eval("return 1");
        eval_within(Duration::from_millis(20), &format!("{nested} return {call}"));
        assert_eq!(stopped(), Some(Stop::Late), "{call}");
    }
}

#[test]
fn json_is_nested_up_to_its_limit() {
    let round_trip = |depth| {
        eval(&format!(
            "local text = ('{{\"a\":'):rep({depth}) .. '1' .. ('}}'):rep({depth})
             return cjson.encode(cjson.decode(text)) == text"
        ))
    };
    assert_eq!(round_trip(128), Reply::Integer(1));
    assert!(matches!(round_trip(129), Reply::Error(text) if text.contains("too many nested")));
}

#[test]
fn an_error_table_without_a_text_is_reported() {
    assert_eq!(eval("error({})"), Reply::Error("ERR unknown error script: test, on @user_script:1.".into()));
}

#[test]
fn a_command_takes_thousands_of_arguments() {
    let script = "local t = {} for n = 1, 7000 do t[n] = 'k' .. n end return redis.pcall('del', unpack(t))";
    assert_eq!(eval(script), Reply::Bulk("delk7000".into()));
}

#[test]
fn each_number_becomes_its_own_word() {
    assert_eq!(eval("return redis.call(-1.5, 'a b', 7, '', 1e100)"), Reply::Bulk("-1.51e+100".into()));
}

#[test]
fn a_coroutine_calls_commands() {
    let script =
        "local step = coroutine.wrap(function() coroutine.yield(redis.call('a', 1)) redis.call() end)
        return {step(), (pcall(step)), redis.call('b', 2)}";
    assert_eq!(eval(script), Reply::Array(vec![Reply::text("a1"), Reply::Null, Reply::text("b2")]));
}

#[test]
fn no_script_catches_a_panic() {
    for script in [
        "redis.call('panic')",
        "pcall(redis.pcall, 'panic')",
        "xpcall(function() redis.call('panic') end, function() end)",
        "coroutine.resume(coroutine.create(function() redis.call('panic') end))",
        // The deepest call has no stack to raise the panic.
        "local function deeper() pcall(deeper) redis.call('panic') end deeper()",
    ] {
        eval(script);
        assert_eq!(stopped(), Some(Stop::Values), "{script}");
        assert_eq!(eval("return redis.call('a', 'b')"), Reply::text("ab"));
    }
}

#[test]
fn a_result_is_read_up_to_its_deepest_level() {
    let mut expected = Reply::Error("ERR reached lua stack limit".into());
    for _ in 0..24 {
        expected = Reply::Map(vec![(Reply::text("key"), expected)]);
    }
    assert_eq!(eval("local t = {ok = 1} t.map = {key = t} return t"), expected);
}

/// Answers each request with a copy of a reply.
struct Constant(Reply);

impl kv_lua::Host for Constant {
    fn answer(&mut self, _: kv_lua::Request, _: &[kv_lua::Argument<'_>]) -> mlua::Result<kv_lua::Answer> {
        Ok(kv_lua::Answer { reply: self.0.clone(), is_resp3: true, is_raised: false })
    }
}

#[test]
fn memory_may_end_at_any_allocation_between_rust_and_lua() {
    use kv_lua::{Gateway, Job, Outcome, Request, Runner};
    let lua = mlua::Lua::new();
    let gateway = Gateway::new(&lua).unwrap();
    let call = gateway.function(Request::Call).unwrap();
    lua.globals().set("call", &call).unwrap();
    let describe = lua.load("return ...").into_function().unwrap();
    let mut runner = Runner::new(gateway, &lua.globals(), &describe).unwrap();
    let body = lua.load("return function() return call(KEYS[1], ARGV[1]) end").eval().unwrap();
    let job = Job { body: &body, is_function: false, keys: &[b"key"], arguments: &[b"", b"argument"] };
    let text = bytes::Bytes::from(b"text".to_vec());
    let parts = vec![
        Reply::OK,
        Reply::Double("1.5".into()),
        Reply::Verbatim { format: *b"txt", text: text.clone() },
        Reply::Map(vec![(Reply::text("field"), Reply::Set(vec![Reply::text("member")]))]),
    ];
    let mut host = Constant((0..20).fold(Reply::Array(parts), |inner, _| Reply::Array(vec![inner])));
    let mut outcomes = [0; 3];
    for room in (0..8000).step_by(8) {
        lua.gc_collect().unwrap();
        lua.set_memory_limit(lua.used_memory() + room).unwrap();
        let outcome = runner.run(&job, &mut host, |result| values::into_reply(result, true));
        lua.set_memory_limit(0).unwrap();
        match outcome {
            Err(_) => outcomes[0] += 1,
            Ok(Outcome::Failed(_)) => outcomes[1] += 1,
            Ok(Outcome::Returned(reply)) => {
                assert_eq!(reply, host.0);
                outcomes[2] += 1;
            }
        }
    }
    assert!(!outcomes.contains(&0), "{outcomes:?}");
    drop(host);
    assert!(text.is_unique(), "an error of Lua has skipped the destructor of a reply");
    assert!(call.call::<()>(()).unwrap_err().to_string().contains("no script is running"));
}

#[test]
fn scripts_that_are_no_longer_compiled_free_their_memory() {
    let used = || match eval("collectgarbage() return collectgarbage('count')") {
        Reply::Integer(kib) => kib,
        reply => panic!("{reply:?}"),
    };
    let before = used();
    for number in 0..1010 {
        assert_eq!(eval(&format!("return {number}")), Reply::Integer(number));
    }
    assert!(used() < before + 100, "{} KiB after {before}", used());
}
