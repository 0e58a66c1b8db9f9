//! A virtual machine of Lua with the world of Redis' scripts (`prelude.lua`).

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Function, HookTriggers, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, Value};
use mlua::{Variadic, VmState};
use rustc_hash::FxHashMap;

use super::libraries;
use super::message::Message;
use super::meter;
use super::numbers::{self, Random};
use super::values::{from_reply, into_reply, number, one_line};
use super::{Code, Commands, Invocation, Patience, Session, digest};
use crate::command::Reply;

/// Memory of one virtual machine. A script that needs more gets an error.
const MEMORY_BYTES: usize = 256 << 20;

/// A virtual machine that holds more than this when it is idle is given up.
const KEPT_BYTES: usize = 16 << 20;

/// Scripts that stay compiled.
const KEPT_SCRIPTS: usize = 1000;

/// After so many instructions of Lua the clock is read.
const CHECK_INSTRUCTIONS: u32 = 200;

/// See the module's documentation.
pub(super) struct Engine {
    lua: Lua,
    /// `run` of `prelude.lua`.
    run: Function,
    /// `load` of `prelude.lua`.
    load: Function,
    /// The environment of scripts.
    world: Table,
    compiled: FxHashMap<String, Function>,
    /// The functions of libraries, by the digest of the library.
    libraries: FxHashMap<String, Table>,
    shared: Rc<Shared>,
}

/// What the functions of the virtual machine share.
struct Shared {
    /// Set by `redis.setresp`.
    is_resp3: Cell<bool>,
    random: Cell<Random>,
}

impl Engine {
    pub(super) fn new() -> mlua::Result<Engine> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::new().catch_rust_panics(false))?;
        let seed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
        let shared =
            Rc::new(Shared { is_resp3: Cell::new(false), random: Cell::new(Random::new(seed as i32)) });
        let native = native(&lua, &shared)?;
        let prelude = lua.load(include_str!("prelude.lua")).set_name("=prelude");
        let (run, load, world) = prelude.call::<(Function, Function, Table)>(native)?;
        let triggers = HookTriggers::new().every_nth_instruction(CHECK_INSTRUCTIONS);
        lua.set_global_hook(triggers, |_, _| meter::check().map(|()| VmState::Continue))?;
        lua.set_memory_limit(MEMORY_BYTES)?;
        Ok(Engine {
            lua,
            run,
            load,
            world,
            compiled: FxHashMap::default(),
            libraries: FxHashMap::default(),
            shared,
        })
    }

    /// Whether it can run further scripts.
    pub(super) fn is_sound(&self) -> bool {
        if self.lua.used_memory() <= KEPT_BYTES {
            return true;
        }
        self.lua.gc_collect().is_ok() && self.lua.used_memory() <= KEPT_BYTES
    }

    /// Compiles a script, unless it was compiled before.
    ///
    /// # Errors
    /// What the compiler says.
    pub(super) fn compile(&mut self, digest: &str, text: &Bytes) -> Result<Function, String> {
        if let Some(function) = self.compiled.get(digest) {
            return Ok(function.clone());
        }
        let function = compile(&self.lua, body(text), "@user_script", &self.world)
            .map_err(|error| format!("ERR Error compiling script (new function): {}", one_line(&error)))?;
        if self.compiled.len() >= KEPT_SCRIPTS {
            self.compiled.clear();
        }
        self.compiled.insert(digest.to_owned(), function.clone());
        Ok(function)
    }

    /// Loads a library, unless it was loaded before.
    fn library(&mut self, digest: &str, code: &Bytes, patience: &Patience) -> Result<Table, String> {
        if let Some(functions) = self.libraries.get(digest) {
            return Ok(functions.clone());
        }
        let body = compile(&self.lua, body(code), "@user_function", &self.world)
            .map_err(|error| format!("ERR Error compiling function: {}", one_line(&error)))?;
        meter::begin(patience);
        libraries::reset();
        let result = self.load.call::<(bool, Table)>(body);
        let (is_done, result) = result.map_err(|error| format!("ERR {}", one_line(&error.to_string())))?;
        if !is_done {
            let text = result.raw_get::<LuaString>("text").map(|text| text.to_string_lossy());
            return Err(format!("ERR Error registering functions: {}", one_line(&text.unwrap_or_default())));
        }
        if result.is_empty() {
            return Err("ERR No functions registered".to_owned());
        }
        if self.libraries.len() >= KEPT_SCRIPTS {
            self.libraries.clear();
        }
        self.libraries.insert(digest.to_owned(), result.clone());
        Ok(result)
    }

    /// Loads a library and gives its functions, sorted by name.
    pub(super) fn load(
        &mut self,
        digest: &str,
        code: &Bytes,
        patience: &Patience,
    ) -> Result<Vec<super::Function>, String> {
        let functions = self.library(digest, code, patience)?;
        let described = |pair: mlua::Result<(String, Table)>| {
            let (_, function) = pair?;
            let (flags, description) = (function.raw_get("flags")?, function.raw_get("description")?);
            Ok(super::Function { name: function.raw_get("name")?, flags, description })
        };
        let all: mlua::Result<Vec<super::Function>> = functions.pairs().map(described).collect();
        let mut all = all.map_err(|error| format!("ERR {}", one_line(&error.to_string())))?;
        all.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(all)
    }

    /// Runs a script.
    ///
    /// # Errors
    /// The text of the error, with its code. It has no meaning if the script was
    /// [stopped](meter::stopped).
    pub(super) fn run(
        &mut self,
        invocation: &Invocation<'_>,
        patience: &Patience,
        commands: &mut dyn Commands,
    ) -> Result<Reply, String> {
        let Invocation { name, code, keys, arguments } = invocation;
        let (body, is_function) = match code {
            Code::Script { digest, text } => (self.compile(digest, text)?, false),
            Code::Function { digest, text, name } => {
                let functions = self.library(digest, text, patience)?;
                let found = functions.raw_get::<Table>(name.to_ascii_lowercase());
                let callback = found.and_then(|found| found.raw_get("callback"));
                (callback.map_err(|_| "ERR Function not found".to_owned())?, true)
            }
        };
        let shared = &self.shared;
        meter::begin(patience);
        libraries::reset();
        shared.is_resp3.set(false);
        let result = self.lua.scope(|scope| {
            // Both functions use them, one at a time.
            let commands = RefCell::new(commands);
            let execute = move |lua: &Lua, words: &MultiValue| {
                meter::check()?;
                let mut commands = commands.borrow_mut();
                let reply = words_of(words).and_then(|words| commands.call(words));
                if let Some(stop) = commands.stopped() {
                    return Err(meter::stop(stop));
                }
                match reply {
                    Ok(Reply::Error(text)) => Ok(Err(text.into_owned())),
                    Ok(reply) => from_reply(lua, &reply, shared.is_resp3.get()).map(Ok),
                    Err(text) => Ok(Err(text)),
                }
            };
            let execute = Rc::new(execute);
            let own = Rc::clone(&execute);
            let call = scope.create_function(move |lua, words: MultiValue| {
                own(lua, &words)?.map_err(Message::of_command)
            })?;
            let pcall = scope.create_function(move |lua, words: MultiValue| match execute(lua, &words)? {
                Ok(reply) => Ok(reply),
                Err(text) => from_reply(lua, &Reply::Error(text.into()), false),
            })?;
            let list = |words: &[Bytes]| {
                let list = self.lua.create_table_with_capacity(words.len(), 0)?;
                for (place, word) in words.iter().enumerate() {
                    list.raw_set(place + 1, self.lua.create_string(word)?)?;
                }
                mlua::Result::Ok(list)
            };
            let (is_done, result): (bool, Value) = if is_function {
                let body = body.bind((list(keys)?, list(arguments)?))?;
                self.run.call((call, pcall, body))?
            } else {
                self.run.call((call, pcall, body, list(keys)?, list(arguments)?))?
            };
            if is_done { into_reply(&result) } else { Ok(Reply::Error(describe(&result, name))) }
        });
        result.map_err(|error| format!("ERR {} script: {name}", one_line(&error.to_string())))
    }
}

/// The part of a text that Lua compiles: not the line that names the engine.
fn body(text: &[u8]) -> &[u8] {
    let header = if text.starts_with(b"#!") { text.iter().position(|byte| *byte == b'\n') } else { None };
    &text[header.unwrap_or(0)..]
}

/// The text of an error that has ended a script.
fn describe(error: &Value, name: &str) -> std::borrow::Cow<'static, str> {
    let Value::Table(table) = error else {
        // The memory or the stack was not enough to describe it.
        let text = error.to_string().unwrap_or_default();
        return format!("ERR {} script: {name}", one_line(&text)).into();
    };
    // As in Redis, a text ends with its first zero.
    let shown = |text: &str| one_line(text.split('\0').next().unwrap_or_default());
    let field = |name: &str| table.raw_get::<LuaString>(name).map(|text| shown(&text.to_string_lossy()));
    let text = field("text").unwrap_or_default();
    match field("place") {
        Ok(place) => format!("{text} script: {name}, on {place}.").into(),
        Err(_) => format!("{text} script: {name}").into(),
    }
}

/// The words of a command from the arguments of `redis.call`.
fn words_of(values: &MultiValue) -> Result<Vec<Bytes>, String> {
    if values.is_empty() {
        return Err("ERR Please specify at least one argument for this redis lib call".to_owned());
    }
    let bytes = values.iter().map(|value| value.as_string().map_or(0, |text| text.as_bytes().len()));
    if bytes.sum::<usize>() > meter::MAX_BYTES {
        return Err("ERR the command is too long".to_owned());
    }
    let word = |value: &Value| match value {
        Value::String(text) => Some(Bytes::copy_from_slice(&text.as_bytes())),
        Value::Integer(number) => Some(numbers::text(*number as f64).into()),
        Value::Number(number) => Some(numbers::text(*number).into()),
        _ => None,
    };
    let words: Option<Vec<Bytes>> = values.iter().map(word).collect();
    words.ok_or_else(|| "ERR Lua redis lib command arguments must be strings or integers".to_owned())
}

/// Compiles a text; compiled code is refused, because it can do anything.
fn compile(lua: &Lua, text: &[u8], name: &str, world: &Table) -> Result<Function, String> {
    // The compiler of Lua 5.1 may lose the name of the text to the collector.
    lua.gc_stop();
    let chunk = lua.load(text).set_name(name).set_mode(ChunkMode::Text).set_environment(world.clone());
    let result = chunk.into_function();
    lua.gc_restart();
    result.map_err(|error| match error {
        mlua::Error::SyntaxError { message, .. } => message,
        error => error.to_string(),
    })
}

/// The functions of Rust that `prelude.lua` uses.
fn native(lua: &Lua, shared: &Rc<Shared>) -> mlua::Result<Table> {
    let native = lua.create_table()?;
    native.set("is_stopped", lua.create_function(|_, ()| Ok(meter::check().is_err()))?)?;
    let own = Rc::clone(shared);
    native.set("random", lua.create_function(move |lua, bounds| random(lua, &own, &bounds))?)?;
    let own = Rc::clone(shared);
    let randomseed = move |lua: &Lua, arguments: Variadic<Value>| {
        let seed = arguments.first().map(|seed| lua.coerce_number(seed.clone())).transpose()?.flatten();
        let wrong = || {
            let given = arguments.first().map_or("no value", Value::type_name);
            Message::located(lua, &format!("bad argument #1 to 'randomseed' (number expected, got {given})"))
        };
        own.random.set(Random::new(numbers::truncated(seed.ok_or_else(wrong)?) as i32));
        Ok(())
    };
    native.set("randomseed", lua.create_function(randomseed)?)?;
    native.set("text", lua.create_function(|_, caught: Value| Ok(Message::of(&caught)))?)?;
    native.set("place", lua.create_function(|lua, ()| Ok(place(lua)))?)?;
    let compile_text = |lua: &Lua, (text, name, world): (LuaString, LuaString, Table)| match compile(
        lua,
        &text.as_bytes(),
        &name.to_string_lossy(),
        &world,
    ) {
        Ok(function) => Ok((true, Value::Function(function))),
        Err(message) => Ok((false, Value::String(lua.create_string(message)?))),
    };
    native.set("register", lua.create_function(register)?)?;
    native.set("compile", lua.create_function(compile_text)?)?;
    native.set("libraries", libraries::all(lua)?)?;
    native.set("patterns", libraries::patterns(lua)?)?;
    native.set("redis", redis(lua, shared)?)?;
    Ok(native)
}

/// `math.random`
fn random(lua: &Lua, shared: &Shared, bounds: &Variadic<f64>) -> mlua::Result<f64> {
    let mut random = shared.random.get();
    let number = random.next();
    shared.random.set(random);
    let (low, high, last) = match bounds[..] {
        [] => return Ok(number),
        [high] => (1.0, high.trunc(), 1),
        [low, high, ..] => (low.trunc(), high.trunc(), 2),
    };
    if low > high {
        let text = format!("bad argument #{last} to 'random' (interval is empty)");
        return Err(Message::located(lua, &text));
    }
    Ok((number * (high - low + 1.0)).floor() + low)
}

/// `redis.register_function(name, callback)`, or with a table of named arguments. Names are found
/// in any case of their letters.
fn register(lua: &Lua, (functions, arguments): (Table, Variadic<Value>)) -> mlua::Result<()> {
    let fail = |text: &str| Err(Message::of_command(format!("ERR {text}")));
    let (name, callback, flags, description) = match &arguments[..] {
        [Value::Table(named)] => {
            let [name, callback, flags, description] = ["function_name", "callback", "flags", "description"]
                .map(|name| named.raw_get::<Value>(name));
            let (name, callback, flags, description) = (name?, callback?, flags?, description?);
            if let Some(problem) = problem(named, &name, &callback, &description)? {
                return fail(problem);
            }
            (name, callback, flags, description)
        }
        [_] => {
            return fail(
                "calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).",
            );
        }
        [name, callback] => (name.clone(), callback.clone(), Value::Nil, Value::Nil),
        _ => return fail("wrong number of arguments to redis.register_function"),
    };
    let Some(name) = lua.coerce_string(name)? else {
        return fail("first argument to redis.register_function must be a string");
    };
    let Value::Function(callback) = callback else {
        return fail("second argument to redis.register_function must be a function");
    };
    let is_valid = |name: &[u8]| {
        !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
    };
    if !is_valid(&name.as_bytes()) {
        return fail(
            "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long",
        );
    }
    let key = name.to_string_lossy().to_ascii_lowercase();
    if functions.contains_key(key.as_str())? {
        return fail("Function already exists in the library");
    }
    let flags: Vec<Value> = match flags {
        Value::Nil => Vec::new(),
        Value::Table(flags) => flags.sequence_values().collect::<mlua::Result<_>>()?,
        _ => {
            return fail(
                "flags argument to redis.register_function must be a table representing function flags",
            );
        }
    };
    const FLAGS: [&str; 5] = ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];
    let is_known = |flag: &Value| {
        flag.as_string().is_some_and(|flag| FLAGS.iter().any(|known| known.as_bytes() == &*flag.as_bytes()))
    };
    if !flags.iter().all(is_known) {
        return fail("unknown flag given");
    }
    let function = lua.create_table()?;
    function.raw_set("name", name)?;
    function.raw_set("callback", callback)?;
    function.raw_set("flags", flags)?;
    function.raw_set("description", description)?;
    functions.raw_set(key, function)
}

/// What is wrong with the named arguments of `redis.register_function`, in the words of Redis.
fn problem(
    named: &Table,
    name: &Value,
    callback: &Value,
    description: &Value,
) -> mlua::Result<Option<&'static str>> {
    for pair in named.pairs::<Value, Value>() {
        let (key, _) = pair?;
        let is_known = key.as_string().is_some_and(|key| {
            [&b"function_name"[..], b"callback", b"flags", b"description"].contains(&&*key.as_bytes())
        });
        if !is_known {
            return Ok(Some("unknown argument given to redis.register_function"));
        }
    }
    // Lua takes a number for its text.
    let is_text = |value: &Value| value.is_string() || value.is_integer() || value.is_number();
    Ok(match (name, callback, description) {
        (Value::Nil, ..) => Some("redis.register_function must get a function name argument"),
        (_, Value::Nil, _) => Some("redis.register_function must get a callback argument"),
        (name, ..) if !is_text(name) => {
            Some("function_name argument given to redis.register_function must be a string")
        }
        (_, callback, _) if !callback.is_function() => {
            Some("callback argument given to redis.register_function must be a function")
        }
        (.., description) if !description.is_nil() && !is_text(description) => {
            Some("description argument given to redis.register_function must be a string")
        }
        _ => None,
    })
}

/// A function whose errors have no place in the script.
type Checked = dyn Fn(&Lua, &[Value]) -> Result<Value, String>;

/// The table `redis` without the functions that execute commands, and without those of
/// `prelude.lua`.
fn redis(lua: &Lua, shared: &Rc<Shared>) -> mlua::Result<Table> {
    let constants = lua.create_table()?;
    let numbers = [
        ("LOG_DEBUG", 0),
        ("LOG_VERBOSE", 1),
        ("LOG_NOTICE", 2),
        ("LOG_WARNING", 3),
        ("REPL_NONE", 0),
        ("REPL_AOF", 1),
        ("REPL_SLAVE", 2),
        ("REPL_REPLICA", 2),
        ("REPL_ALL", 3),
    ];
    numbers.into_iter().try_for_each(|(name, number)| constants.set(name, number))?;
    let version = crate::command::since::COMPATIBLE_REDIS;
    constants.set("REDIS_VERSION", version)?;
    let number = version.split('.').fold(0, |number, part| number << 8 | part.parse::<i64>().unwrap_or(0));
    constants.set("REDIS_VERSION_NUM", number)?;
    let own = Rc::clone(shared);
    let functions: [(&str, Box<Checked>); 5] = [
        ("sha1hex", Box::new(sha1hex)),
        ("log", Box::new(log)),
        ("setresp", Box::new(move |_, arguments| setresp(&own, arguments))),
        ("set_repl", Box::new(set_repl)),
        ("acl_check_cmd", Box::new(acl_check_cmd)),
    ];
    for (name, function) in functions {
        let function = move |lua: &Lua, arguments: Variadic<Value>| {
            function(lua, &arguments).map_err(|text| Message::of_command(format!("ERR {text}")))
        };
        constants.set(name, lua.create_function(function)?)?;
    }
    Ok(constants)
}

/// The text of a value, as `tostring` gives it.
fn text(lua: &Lua, value: &Value) -> Vec<u8> {
    match lua.coerce_string(value.clone()) {
        Ok(Some(text)) => text.as_bytes().to_vec(),
        _ => value.to_string().unwrap_or_default().into_bytes(),
    }
}

fn sha1hex(lua: &Lua, arguments: &[Value]) -> Result<Value, String> {
    let [value] = arguments else { return Err("wrong number of arguments".to_owned()) };
    if let Value::String(text) = value {
        meter::spend(text.as_bytes().len()).map_err(|error| error.to_string())?;
    }
    // Other values than strings and numbers are empty strings to Redis.
    let text = lua.coerce_string(value.clone()).map_err(|error| error.to_string())?;
    let hash = text.map_or_else(|| digest(b""), |text| digest(&text.as_bytes()));
    lua.create_string(hash).map(Value::String).map_err(|error| error.to_string())
}

fn log(lua: &Lua, arguments: &[Value]) -> Result<Value, String> {
    let [level, parts @ ..] = arguments else {
        return Err("redis.log() requires two arguments or more.".to_owned());
    };
    if parts.is_empty() {
        return Err("redis.log() requires two arguments or more.".to_owned());
    }
    let level = number(level).ok_or("First argument must be a number (log level).")?;
    let bytes = parts.iter().map(|part| part.as_string().map_or(0, |text| text.as_bytes().len()));
    meter::room(bytes.sum()).map_err(|error| error.to_string())?;
    let parts: Vec<String> =
        parts.iter().map(|part| String::from_utf8_lossy(&text(lua, part)).into_owned()).collect();
    let text = parts.join(" ");
    match level {
        0.0..2.0 => tracing::debug!(text, "from a script"),
        2.0..3.0 => tracing::info!(text, "from a script"),
        3.0 => tracing::warn!(text, "from a script"),
        _ => return Err("Invalid debug level.".to_owned()),
    }
    Ok(Value::Nil)
}

fn setresp(shared: &Shared, arguments: &[Value]) -> Result<Value, String> {
    let [version] = arguments else { return Err("redis.setresp() requires one argument.".to_owned()) };
    match number(version) {
        Some(version @ (2.0 | 3.0)) => shared.is_resp3.set(version == 3.0),
        _ => return Err("RESP version must be 2 or 3.".to_owned()),
    }
    Ok(Value::Nil)
}

fn set_repl(_: &Lua, arguments: &[Value]) -> Result<Value, String> {
    let [flags] = arguments else { return Err("redis.set_repl() requires two arguments.".to_owned()) };
    match number(flags) {
        Some(0.0..=3.0) => Ok(Value::Nil),
        _ => Err("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.".to_owned()),
    }
}

fn acl_check_cmd(lua: &Lua, arguments: &[Value]) -> Result<Value, String> {
    let name = arguments.first().ok_or("Please specify at least one argument for this redis lib call")?;
    if crate::redis::command(&text(lua, name)).is_none() {
        return Err("Invalid command passed to redis.acl_check_cmd()".to_owned());
    }
    let words: Vec<Bytes> = arguments.iter().map(|word| text(lua, word).into()).collect();
    let user = Session::current().and_then(|session| session.user.borrow().clone());
    Ok(Value::Boolean(user.is_none_or(|user| user.check(&&words[..]).is_ok())))
}

/// The place in a script that is executed, such as `@user_script:1`.
fn place(lua: &Lua) -> Option<String> {
    // Longer stacks are not searched: the script calls itself.
    (0..200).find_map(|level| {
        lua.inspect_stack(level, |debug| {
            let source = debug.source().source?.into_owned();
            let line = debug.current_line().filter(|_| source.starts_with('@'))?;
            Some(format!("{source}:{line}"))
        })?
    })
}
