//! A virtual machine of Lua with the world of Redis' scripts (`prelude.lua`).

use std::rc::Rc;

use kv_lua::{Gateway, Job, Outcome, Runner};
use kv_protocol::command::Reply;
use kv_values::budget::LARGE_BYTES;
use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, LuaOptions, LuaString, RegistryKey, StdLib, Table, Value};
use rustc_hash::FxHashMap;

use crate::api::{self, Link, Settings};
use crate::values::{self, c_string, into_reply};
use crate::{Code, Commands, Invocation, ScriptLimits, libraries, message, meter, registry};

/// A virtual machine that holds more than this when it is idle is given up.
const KEPT_BYTES: usize = 16 << 20;

/// Scripts that stay compiled.
const KEPT_SCRIPTS: usize = 1000;

/// See the module's documentation.
pub(crate) struct Engine {
    lua: Lua,
    runner: Runner,
    /// `load` of `prelude.lua`.
    load: Function,
    /// The environment of scripts.
    world: Table,
    compiled: Bodies,
    /// By their digests.
    libraries: FxHashMap<String, Library>,
    settings: Rc<Settings>,
    /// See [`Link::digits`].
    digits: Vec<u8>,
    state: libraries::State,
    footprint: meter::Footprint,
}

/// Scripts by their digests, or functions by their names in lower case.
type Bodies = FxHashMap<String, Rc<RegistryKey>>;

struct Library {
    /// What it has registered.
    functions: Table,
    /// The functions that have been called.
    called: Bodies,
}

impl Engine {
    pub(crate) fn new() -> mlua::Result<Engine> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::new().catch_rust_panics(false))?;
        let (settings, state) = Default::default();
        let gateway = Gateway::new(&lua)?;
        let native = native(&lua, &gateway, &settings, &state)?;
        let prelude = lua.load(include_str!("prelude.lua")).set_name("=prelude");
        let (load, describe, globals, world) = prelude.call(native)?;
        let runner = Runner::new(gateway, &globals, &describe)?;
        kv_lua::limit::<meter::Machine>(&lua)?;
        lua.set_memory_limit(meter::MEMORY_BYTES)?;
        Ok(Engine {
            lua,
            runner,
            load,
            world,
            compiled: FxHashMap::default(),
            libraries: FxHashMap::default(),
            settings,
            digits: Vec::new(),
            state,
            footprint: meter::Footprint::default(),
        })
    }

    /// Ends a script, and collects its garbage if that is much. Returns whether the machine can run
    /// further scripts.
    pub(crate) fn end(&mut self) -> bool {
        let mut bytes = self.lua.used_memory();
        let growth = meter::end(bytes);
        if meter::stopped().is_some() {
            return false;
        }
        if growth >= LARGE_BYTES || bytes > KEPT_BYTES {
            let collected = self.runner.forget_words().and_then(|()| self.lua.gc_collect());
            bytes = self.lua.used_memory();
            if collected.is_err() || bytes > KEPT_BYTES {
                return false;
            }
        }
        self.footprint.set(bytes);
        true
    }

    /// Compiles a script, unless it was compiled before.
    ///
    /// # Errors
    /// What the compiler says.
    #[inline]
    pub(crate) fn compile(
        &mut self,
        digest: &str,
        text: &[u8],
        limits: &ScriptLimits,
    ) -> Result<Rc<RegistryKey>, String> {
        self.compiled.get(digest).cloned().map_or_else(|| self.compile_anew(digest, text, limits), Ok)
    }

    #[cold]
    fn compile_anew(
        &mut self,
        digest: &str,
        text: &[u8],
        limits: &ScriptLimits,
    ) -> Result<Rc<RegistryKey>, String> {
        meter::begin(&self.lua, limits);
        let function = compile(&self.lua, body(text), "@user_script", &self.world)
            .and_then(|function| {
                self.lua.create_registry_value(function).map(Rc::new).map_err(|error| error.to_string())
            })
            .map_err(|error| format!("ERR Error compiling script (new function): {}", one_line(&error)))?;
        if self.compiled.len() >= KEPT_SCRIPTS {
            self.compiled.clear();
            self.lua.expire_registry_values();
        }
        self.compiled.insert(digest.to_owned(), function.clone());
        Ok(function)
    }

    /// Loads a library, unless it was loaded before.
    fn library(&mut self, digest: &str, code: &[u8], limits: &ScriptLimits) -> Result<Table, String> {
        if let Some(library) = self.libraries.get(digest) {
            return Ok(library.functions.clone());
        }
        meter::begin(&self.lua, limits);
        let body = compile(&self.lua, body(code), "@user_function", &self.world)
            .map_err(|error| format!("ERR Error compiling function: {}", one_line(&error)))?;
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
            self.lua.expire_registry_values();
        }
        self.libraries
            .insert(digest.to_owned(), Library { functions: result.clone(), called: Bodies::default() });
        Ok(result)
    }

    /// Loads a library and gives its functions, sorted by name.
    pub(crate) fn load(
        &mut self,
        digest: &str,
        code: &[u8],
        limits: &ScriptLimits,
    ) -> Result<Vec<crate::Function>, String> {
        let functions = self.library(digest, code, limits)?;
        let described = |pair: mlua::Result<(String, Table)>| {
            let (_, function) = pair?;
            let flags = function.raw_get("flags")?;
            let description = function.raw_get("description")?;
            Ok(crate::Function { name: function.raw_get("name")?, flags, description })
        };
        let all: mlua::Result<Vec<crate::Function>> = functions.pairs().map(described).collect();
        let mut all = all.map_err(|error| format!("ERR {}", one_line(&error.to_string())))?;
        all.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(all)
    }

    /// Finds a function of a library, which it loads if necessary.
    fn function(
        &mut self,
        digest: &str,
        code: &[u8],
        name: &str,
        limits: &ScriptLimits,
    ) -> Result<Rc<RegistryKey>, String> {
        if let Some(body) = self.libraries.get(digest).and_then(|library| library.called.get(name)) {
            return Ok(Rc::clone(body));
        }
        let found = self.library(digest, code, limits)?.raw_get::<Table>(name);
        let body = found.and_then(|found| found.raw_get("callback"));
        let body = Rc::new(body.map_err(|_| "ERR Function not found")?);
        let library = self.libraries.get_mut(digest).expect("it has just been loaded");
        library.called.insert(name.to_owned(), Rc::clone(&body));
        Ok(body)
    }

    /// Runs a script.
    ///
    /// # Errors
    /// The text of the error, with its code. It has no meaning if the script was
    /// [stopped](meter::stopped).
    pub(crate) fn run(
        &mut self,
        invocation: &Invocation<'_>,
        limits: &ScriptLimits,
        commands: &mut dyn Commands,
    ) -> Result<Reply, String> {
        let Invocation { name, code, keys, arguments } = invocation;
        let (body, is_function) = match code {
            Code::Script { digest, text } => (self.compile(digest, text, limits)?, false),
            Code::Function { digest, text, name } => (self.function(digest, text, name, limits)?, true),
        };
        meter::begin(&self.lua, limits);
        self.state.reset();
        let settings = &*self.settings;
        settings.is_resp3.set(false);

        let job = Job { body: &body, is_function, keys, arguments };
        let mut link = Link { commands, settings, digits: &mut self.digits };
        match self.runner.run(&job, &mut link, |result| into_reply(result, settings.is_resp3.get())) {
            Ok(Outcome::Returned(reply)) => Ok(reply),
            Ok(Outcome::Failed(error)) => Ok(describe(&error, name)),
            Err(error) => Err(format!("ERR {} script: {name}", one_line(&error.to_string()))),
        }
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
fn native(
    lua: &Lua,
    gateway: &Gateway,
    settings: &Rc<Settings>,
    state: &libraries::State,
) -> mlua::Result<Table> {
    let native = lua.create_table()?;
    let shown = lua.create_function(message::shown)?;
    native.set("shown", &shown)?;
    native.set("pcall", kv_lua::protected_call(lua, message::IN_PRELUDE, shown)?)?;
    native.set("place", lua.create_function(|lua, ()| Ok(location(lua)))?)?;
    let compile_text = |lua: &Lua, (text, name, world): (LuaString, LuaString, Table)| {
        Ok(compile(lua, &text.as_bytes(), &name.to_string_lossy(), &world))
    };
    native.set("compile", lua.create_function(compile_text)?)?;
    native.set("register", message::function(lua, registry::register)?)?;
    native.set("libraries", libraries::all(lua, state)?)?;
    native.set("replacements", libraries::replacements(lua, state)?)?;
    native.set("redis", api::table(lua, gateway, settings)?)?;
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
