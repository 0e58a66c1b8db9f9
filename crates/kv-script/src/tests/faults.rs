//! The published faults of Lua 5.1.5 and of Redis' libraries. `crates/kv-lua/FAULTS.md` lists them.

use super::*;

fn assert_fails(script: &str, message: &str) {
    let reply = eval(script);
    assert!(matches!(&reply, Reply::Error(text) if text.contains(message)), "{script}: {reply:?}");
    assert_eq!(stopped(), None, "{script}");
}

fn assert_holds(script: &str) {
    assert_eq!(eval(script), Reply::Integer(1), "{script}");
}

#[test]
fn unpack_refuses_a_range_that_overflows() {
    for range in ["0, 2147483647", "-1, 2147483647", "-2^31, 2^31 - 1", "-2^31, 0", "1, 8000"] {
        assert_fails(&format!("return {{unpack({{1, 2, 3}}, {range})}}"), "too many results to unpack");
    }
    assert_holds("return select('#', unpack({}, 2^31 - 2, 2^31 - 1)) == 2");
    assert_holds("return unpack({[-2^31] = 1}, -2^31, -2^31)");
}

#[test]
fn a_vararg_function_with_many_parameters_has_room_on_the_stack() {
    let parameters: Vec<_> = (0..190).map(|number| format!("p{number}")).collect();
    assert_holds(&format!(
        "local function wide({}, ...) return p189 == nil end
         local function at(depth) if depth == 0 then return (wide()) end return (at(depth - 1)) end
         for depth = 0, 200 do assert(coroutine.wrap(at)(depth)) end
         return 1",
        parameters.join(", ")
    ));
}

#[test]
fn the_name_of_a_chunk_outlives_its_compilation() {
    assert_holds(
        "for round = 1, 2000 do
           collectgarbage('step', round % 5)
           local _, message = loadstring('first second', '=chunk' .. round)
           assert(message:find('chunk' .. round .. ':1:', 1, true) == 1, message)
         end
         return 1",
    );
}

#[test]
fn compiled_code_is_refused() {
    assert_holds("return loadstring(string.dump(function() end)) == nil");
    assert_holds(
        "local parts = {string.dump(function() end)}
         return load(function() return table.remove(parts) end) == nil",
    );
    assert_fails("\x1bLua", "Error compiling script");
}

#[test]
fn long_brackets_and_many_lines_are_counted() {
    assert_holds(
        "local bar = ('='):rep(2^22)
         return loadstring('return [' .. bar .. '[x]' .. bar .. ']')() == 'x'",
    );
    assert_holds(
        "local _, message = loadstring(('\\n'):rep(2^22) .. '!', '=text')
         return message:find('^text:4194305:')",
    );
    assert_fails("return loadstring(('='):rep(2^30))", "not enough memory");
}

#[test]
fn no_script_reaches_finalizers_environments_or_the_metatables_of_basic_types() {
    for name in ["newproxy", "getfenv", "setfenv", "debug", "package", "require", "module", "io", "dofile"] {
        assert_fails(&format!("return {name}"), "nonexistent global variable");
    }
    assert_holds(
        "return not (getmetatable('') or getmetatable(1) or getmetatable(nil) or getmetatable(cjson.null))",
    );
    assert_fails("setmetatable(1, {})", "table expected");
    assert_holds(
        "local has_run = false
         setmetatable({}, {__gc = function() has_run = true end})
         collectgarbage()
         return not has_run",
    );
}

#[test]
fn no_script_changes_the_settings_of_the_collector() {
    assert_holds(
        "collectgarbage('stop') collectgarbage('setpause', 2^30) collectgarbage('setstepmul', 1)
         local piece = ('x'):rep(2^20)
         for round = 1, 400 do local garbage = piece .. round end
         return 1",
    );
}

#[test]
fn a_deep_pattern_is_refused() {
    assert_fails("return ('x'):rep(300000):find(('x?'):rep(300000))", "pattern too complex");
}

#[test]
fn a_coroutine_cannot_resume_itself_or_its_caller() {
    assert_holds(
        "local outer
         outer = coroutine.create(function()
           assert(not coroutine.resume(outer, 1, 2))
           assert(not coroutine.wrap(function() return coroutine.resume(outer, 1, 2) end)())
           coroutine.yield(1)
         end)
         return select(2, coroutine.resume(outer))",
    );
}

/// Defines `fill`, which takes all memory of the virtual machine, and `filling`, which holds it.
const FILL: &str = "
    local filling, piece, size = {}, ('x'):rep(2^20), 0
    for n = 1, 1000 do filling[n] = false end
    local function add() filling[size + 1] = piece:sub(size + 2) size = size + 1 end
    local function link() while true do filling[1000] = {filling[1000]} end end
    local function crumbs() for n = 900, 999 do filling[n] = string.char(n - 800) end end
    local function fill() while pcall(add) do end pcall(link) pcall(crumbs) end";

#[test]
fn the_deepest_coroutine_fails_without_memory_for_its_message() {
    eval(&format!(
        "{FILL}
         local resume, yield, chain = coroutine.resume, coroutine.yield, {{}}
         local function warm(depth) if depth > 0 then warm(depth - 1) end end
         local function pass(n) warm(6) yield() if n == 1 then fill() end return resume(chain[n + 1], n + 1) end
         for n = 1, 250 do chain[n] = coroutine.create(pass) resume(chain[n], n) end
         resume(chain[1])"
    ));
    assert_holds("return 1");
}

#[test]
fn a_table_that_could_not_grow_is_still_safe_to_use() {
    assert_holds(&format!(
        "{FILL}
         local t = {{a = 1, b = 1, c = 1, d = 1, [1] = 1, [2] = 1, [3] = 1, [4] = 1}}
         local function grow() t[5] = 1 end
         fill()
         for n = 1, 100 do
           pcall(grow)
           filling[1000] = filling[1000] and filling[1000][1]
           if n % 10 == 0 then pcall(collectgarbage) end
         end
         filling = nil
         collectgarbage()
         for n = 1, 100 do t[n] = n end
         return t.d == 1 and t[100] == 100"
    ));
}

#[test]
fn struct_checks_sizes_and_offsets() {
    assert_fails("struct.pack('>I2147483648', 10)", "integral size overflow");
    assert_fails("struct.pack('c99999999999999999999', 'x')", "integral size overflow");
    assert_fails("struct.pack('i33', 1)", "larger than limit");
    assert_fails("struct.unpack('bc0', '\\255')", "previous size");
    assert_fails("struct.unpack('Lc0', ('\\255'):rep(8))", "too short");
    for offset in ["0", "-1", "-2^63"] {
        assert_fails(&format!("struct.unpack('b', 'x', {offset})"), "offset must be 1 or greater");
    }
    assert_fails("struct.unpack('b', 'x', 2^63)", "too short");
}

#[test]
fn message_pack_checks_counts_and_depths() {
    assert_holds("local t = {} for n = 1, 7000 do t[n] = 1 end return #cmsgpack.pack(unpack(t)) == 7000");
    assert_fails("cmsgpack.unpack(('\\1'):rep(100000))", "too many results");
    assert_fails("cmsgpack.unpack(('\\145'):rep(100000))", "Bad data format");
    assert_fails("cmsgpack.unpack('\\219\\255\\255\\255\\255')", "Missing bytes");
    assert_fails("cmsgpack.unpack_limit('x', 1, -1)", "Invalid request");
}

#[test]
fn encoders_refuse_a_result_that_is_too_long() {
    assert_fails("cjson.encode(('\\0'):rep(60 * 2^20))", "not enough memory");
    assert_fails("local text = ('x'):rep(2^25) cmsgpack.pack(text, text, text)", "not enough memory");
}

#[test]
fn tohex_takes_the_lowest_number_of_digits() {
    assert_eq!(eval("return bit.tohex(65535, -2147483648)"), Reply::text("0000FFFF"));
}

#[test]
fn an_error_is_one_line_of_the_protocol() {
    for script in
        ["error('a\\r\\n+OK')", "return redis.error_reply('a\\r\\n+OK')", "return {err = 'a\\r\\n+OK'}"]
    {
        assert_fails(script, "a  +OK");
    }
}

#[test]
fn the_metatable_of_a_result_or_of_an_error_does_not_run() {
    let trap = "local trap = setmetatable({}, {__index = function() error('has run') end})";
    assert_eq!(eval(&format!("{trap} return trap")), Reply::Array(Vec::new()));
    assert_fails(&format!("{trap} error(trap)"), "unknown error");
}
