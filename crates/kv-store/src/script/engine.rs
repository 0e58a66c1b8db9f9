//! A virtual machine of Lua with the world of Redis' scripts (`prelude.lua`).

use std::rc::Rc;

use bytes::Bytes;
use kv_protocol::command::Reply;
use mlua::chunk::ChunkMode;
use mlua::{Function, HookTriggers, Lua, LuaOptions, LuaString, StdLib, Table, Value, VmState};
use rustc_hash::FxHashMap;

use super::api::{self, Link};
use super::message::Message;
use super::values::{self, c_string, into_reply};
use super::{Code, Commands, Invocation, ScriptLimits, libraries, meter, registry};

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
    link: Rc<Link>,
    state: libraries::State,
}

impl Engine {
    pub(super) fn new() -> mlua::Result<Engine> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::new().catch_rust_panics(false))?;
        let (link, state) = Default::default();
        let native = native(&lua, &link, &state)?;
        let prelude = lua.load(include_str!("prelude.lua")).set_name("=prelude");
        let (run, load, world) = prelude.call::<(Function, Function, Table)>(native)?;
        let triggers = HookTriggers::new().every_nth_instruction(CHECK_INSTRUCTIONS);
        lua.set_global_hook(triggers, |lua, _| meter::check_machine(lua).map(|()| VmState::Continue))?;
        lua.set_memory_limit(meter::MEMORY_BYTES)?;
        Ok(Engine {
            lua,
            run,
            load,
            world,
            compiled: FxHashMap::default(),
            libraries: FxHashMap::default(),
            link,
            state,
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
    fn library(&mut self, digest: &str, code: &Bytes, limits: &ScriptLimits) -> Result<Table, String> {
        if let Some(functions) = self.libraries.get(digest) {
            return Ok(functions.clone());
        }
        let body = compile(&self.lua, body(code), "@user_function", &self.world)
            .map_err(|error| format!("ERR Error compiling function: {}", one_line(&error)))?;
        meter::begin(&self.lua, limits);
        self.state.reset();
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
        limits: &ScriptLimits,
    ) -> Result<Vec<super::Function>, String> {
        let functions = self.library(digest, code, limits)?;
        let described = |pair: mlua::Result<(String, Table)>| {
            let (_, function) = pair?;
            let flags = function.raw_get("flags")?;
            let description = function.raw_get("description")?;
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
        limits: &ScriptLimits,
        commands: &mut dyn Commands,
    ) -> Result<Reply, String> {
        let Invocation { name, code, keys, arguments } = invocation;
        let (body, is_function) = match code {
            Code::Script { digest, text } => (self.compile(digest, text)?, false),
            Code::Function { digest, text, name } => {
                let functions = self.library(digest, text, limits)?;
                let found = functions.raw_get::<Table>(name.to_ascii_lowercase());
                let callback = found.and_then(|found| found.raw_get("callback"));
                (callback.map_err(|_| "ERR Function not found".to_owned())?, true)
            }
        };
        meter::begin(&self.lua, limits);
        self.state.reset();
        let lua = &self.lua;
        let link = &*self.link;
        link.is_resp3.set(false);
        let result = lua.scope(|scope| {
            let bytes = keys.iter().chain(*arguments).map(|word| word.len() + meter::VALUE_BYTES);
            let reservation = meter::reserve(lua, bytes.sum::<usize>() + 4 * meter::VALUE_BYTES);
            link.server.replace(Some(scope.create_function_mut(|_, ()| link.serve(commands))?));
            let list = |words: &[Bytes]| values::list(lua, words, |word| lua.create_string(word));
            let keys = list(keys)?;
            let arguments = list(arguments)?;
            drop(reservation);
            let (is_done, result): (bool, Value) = self.run.call((body, is_function, keys, arguments))?;
            if is_done { into_reply(lua, &result, link.is_resp3.get()) } else { Ok(describe(&result, name)) }
        });
        link.server.take();
        result.map_err(|error| format!("ERR {} script: {name}", one_line(&error.to_string())))
    }
}

/// An error is one line of the protocol.
fn one_line(text: &str) -> String {
    text.replace(['\r', '\n'], " ")
}

/// The part of a text that Lua compiles: not the line that names the engine.
fn body(text: &[u8]) -> &[u8] {
    let header = if text.starts_with(b"#!") { text.iter().position(|byte| *byte == b'\n') } else { None };
    &text[header.unwrap_or(0)..]
}

/// The reply for an error that has ended a script.
fn describe(error: &Value, name: &str) -> Reply {
    let Value::Table(table) = error else {
        // The memory or the stack was not enough to describe it.
        let text = error.to_string().unwrap_or_default();
        return values::error(format!("ERR {text} script: {name}").as_bytes());
    };
    let field = |name: &str| table.raw_get::<LuaString>(name).map(|text| c_string(&text.as_bytes()).to_vec());
    let location = field("place").map(|location| [b", on ", &location[..], b"."].concat());
    let parts = [
        &field("text").unwrap_or_default()[..],
        b" script: ",
        name.as_bytes(),
        &location.unwrap_or_default(),
    ];
    values::error(values::trim_line_ends(&parts.concat()))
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
fn native(lua: &Lua, link: &Rc<Link>, state: &libraries::State) -> mlua::Result<Table> {
    let native = lua.create_table()?;
    native.set("is_stopped", lua.create_function(|_, ()| Ok(meter::check().is_err()))?)?;
    native.set("text", lua.create_function(|lua, caught: Value| Message::of(lua, &caught))?)?;
    native.set("place", lua.create_function(|lua, ()| Ok(location(lua)))?)?;
    let compile_text = |lua: &Lua, (text, name, world): (LuaString, LuaString, Table)| {
        Ok(compile(lua, &text.as_bytes(), &name.to_string_lossy(), &world))
    };
    native.set("compile", lua.create_function(compile_text)?)?;
    native.set("register", lua.create_function(registry::register)?)?;
    native.set("libraries", libraries::all(lua, state)?)?;
    native.set("replacements", libraries::replacements(lua, state)?)?;
    native.set("redis", api::table(lua, link)?)?;
    Ok(native)
}

/// The location in a script that is executed, such as `@user_script:1`.
fn location(lua: &Lua) -> Option<String> {
    // Longer stacks are not searched: the script calls itself.
    (0..200).find_map(|level| {
        lua.inspect_stack(level, |debug| {
            let source = debug.source().source?.into_owned();
            let line = debug.current_line().filter(|_| source.starts_with('@'))?;
            Some(format!("{source}:{line}"))
        })?
    })
}
