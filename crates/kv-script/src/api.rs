//! The table `redis` of scripts.

use std::cell::Cell;
use std::rc::Rc;

use kv_lua::{Answer, Argument, Gateway, Host, Request};
use kv_protocol::command::Reply;
use kv_protocol::command::since::COMPATIBLE_REDIS;
use mlua::{IntoLua, Lua, MultiValue, Table, Value};
use smallvec::SmallVec;

use crate::message::{self, Result, ScriptError};
use crate::values::{c_string, number, trim_line_ends};
use crate::{Commands, digest, meter, numbers};

/// Borrowed words. Only a long list needs an allocation.
pub(crate) type WordList<'a> = SmallVec<&'a [u8], 16>;

/// What a script sets through the table.
#[derive(Default)]
pub(crate) struct Settings {
    /// Set by `redis.setresp`.
    pub(crate) is_resp3: Cell<bool>,
}

/// Connects `redis.call` and its relatives with the commands of the running script.
pub(crate) struct Link<'a> {
    pub(crate) commands: &'a mut dyn Commands,
    pub(crate) settings: &'a Settings,
    /// A buffer for the arguments that are numbers.
    pub(crate) digits: &'a mut Vec<u8>,
}

impl Host for Link<'_> {
    fn answer(&mut self, request: Request, arguments: &[Argument<'_>]) -> mlua::Result<Answer> {
        let is_resp3 = request == Request::CheckRights || self.settings.is_resp3.get();
        let reply = self.reply(request, arguments)?;
        let is_raised = matches!(reply, Reply::Error(_)) && request != Request::ProtectedCall;
        Ok(Answer { reply, is_resp3, is_raised })
    }
}

impl Link<'_> {
    fn reply(&mut self, request: Request, arguments: &[Argument<'_>]) -> mlua::Result<Reply> {
        let mut words = WordList::new();
        if let Err(text) = put_words(&mut words, arguments, self.digits) {
            return Ok(Reply::Error(text.into()));
        }
        meter::check_killed()?;
        let reply = match request {
            Request::Call | Request::ProtectedCall => self.commands.call(&words),
            Request::CheckRights => match self.commands.permits(&words) {
                Some(is_permitted) => Reply::Boolean(is_permitted),
                None => Reply::Error("ERR Invalid command passed to redis.acl_check_cmd()".into()),
            },
        };
        match self.commands.stopped() {
            Some(stop) => Err(meter::stop(stop)),
            None => Ok(reply),
        }
    }
}

/// Makes the words of a command from the arguments of `redis.call`.
fn put_words<'a>(
    words: &mut WordList<'a>,
    arguments: &[Argument<'a>],
    digits: &'a mut Vec<u8>,
) -> std::result::Result<(), &'static str> {
    if arguments.is_empty() {
        return Err("ERR Please specify at least one argument for this redis lib call");
    }
    digits.clear();
    let mut room = meter::MAX_BYTES;
    for argument in arguments {
        match argument {
            Argument::String(text) => {
                room = room.checked_sub(text.len()).ok_or("ERR the command is too long")?;
                meter::room(meter::MAX_BYTES - room).map_err(|_| "ERR the script was stopped")?;
            }
            Argument::Number(number) => {
                numbers::put_argument(digits, *number);
                digits.push(b' ');
            }
            Argument::Other => return Err("ERR Lua redis lib command arguments must be strings or integers"),
        }
    }
    let mut numbers = digits.split(|byte| *byte == b' ');
    for argument in arguments {
        words.push(match argument {
            Argument::String(text) => text,
            _ => numbers.next().expect("each other argument is a number"),
        });
    }
    Ok(())
}

/// A table with one field.
fn named(lua: &Lua, name: &str, value: impl IntoLua) -> Result<Value> {
    Ok(Value::Table(lua.create_table_from([(name, value)])?))
}

/// An error with the code `ERR`, and without a location in the script.
pub(crate) fn refusal(text: &str) -> ScriptError {
    ScriptError::Coded(format!("ERR {text}"))
}

const REQUESTS: [(&str, Request); 3] =
    [("call", Request::Call), ("pcall", Request::ProtectedCall), ("acl_check_cmd", Request::CheckRights)];

type Api = fn(&Lua, &Settings, &[Value]) -> Result<Value>;

const FUNCTIONS: &[(&str, Api)] = &[
    ("error_reply", error_reply),
    ("status_reply", |lua, _, arguments| match arguments {
        [text @ Value::String(_)] => named(lua, "ok", text),
        _ => named(lua, "err", WRONG_ARGUMENTS),
    }),
    ("sha1hex", sha1hex),
    ("log", log),
    ("setresp", setresp),
    ("set_repl", set_repl),
    ("replicate_commands", |_, _, _| Ok(Value::Boolean(true))),
    ("breakpoint", |_, _, _| Ok(Value::Boolean(false))),
    ("debug", |_, _, _| Ok(Value::Nil)),
];

const CONSTANTS: &[(&str, i64)] = &[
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

const WRONG_ARGUMENTS: &str = "ERR wrong number or type of arguments";

/// Returns the table `redis`.
pub(crate) fn table(lua: &Lua, gateway: &Gateway, settings: &Rc<Settings>) -> mlua::Result<Table> {
    let redis = lua.create_table_from(CONSTANTS.iter().copied())?;
    redis.set("REDIS_VERSION", COMPATIBLE_REDIS)?;
    let parts = COMPATIBLE_REDIS.split('.').map(|part| part.parse::<i64>().unwrap_or(0));
    redis.set("REDIS_VERSION_NUM", parts.fold(0, |number, part| number << 8 | part))?;
    for (name, request) in REQUESTS {
        redis.set(name, gateway.function(request)?)?;
    }
    for (name, function) in FUNCTIONS {
        let settings = Rc::clone(settings);
        let call = move |lua: &Lua, mut arguments: MultiValue| {
            Ok(vec![function(lua, &settings, arguments.make_contiguous())?])
        };
        redis.set(*name, message::function(lua, call)?)?;
    }
    Ok(redis)
}

fn error_reply(lua: &Lua, _: &Settings, arguments: &[Value]) -> Result<Value> {
    let [Value::String(text)] = arguments else { return named(lua, "err", WRONG_ARGUMENTS) };
    let text = text.as_bytes();
    meter::spend(text.len())?;
    let text = c_string(text.strip_prefix(b"-").unwrap_or(&text));
    let (code, message) = match text.iter().position(|byte| *byte == b' ') {
        Some(space) => text.split_at(space + 1),
        None => (&b"ERR "[..], text),
    };
    named(lua, "err", lua.create_string([code, trim_line_ends(message)].concat())?)
}

fn sha1hex(lua: &Lua, _: &Settings, arguments: &[Value]) -> Result<Value> {
    let [value] = arguments else { return Err(refusal("wrong number of arguments")) };
    // Other values than strings and numbers are empty strings to Redis.
    let text = lua.coerce_string(value.clone())?.map(|text| text.as_bytes());
    let text = text.as_deref().unwrap_or_default();
    meter::spend(text.len())?;
    Ok(meter::string(lua, digest(text).as_bytes())?)
}

fn log(lua: &Lua, _: &Settings, arguments: &[Value]) -> Result<Value> {
    let [level, _, ..] = arguments else {
        return Err(refusal("redis.log() requires two arguments or more."));
    };
    let level = number(lua, level).ok_or_else(|| refusal("First argument must be a number (log level)."))?;
    // A line cannot be taken back if the script runs again.
    meter::end_trial()?;
    let mut parts = Vec::new();
    let mut bytes = 0;
    for part in &arguments[1..] {
        let Some(part) = lua.coerce_string(part.clone())? else { continue };
        bytes += part.as_bytes().len();
        meter::room(bytes)?;
        parts.push(part.to_string_lossy());
    }
    meter::spend(bytes)?;
    let text = parts.join(" ");
    match numbers::truncated(level) {
        0 | 1 => tracing::debug!(target: "kvserver::script::api", text, "from a script"),
        2 => tracing::info!(target: "kvserver::script::api", text, "from a script"),
        3 => tracing::warn!(target: "kvserver::script::api", text, "from a script"),
        _ => return Err(refusal("Invalid log level.")),
    }
    Ok(Value::Nil)
}

fn setresp(lua: &Lua, settings: &Settings, arguments: &[Value]) -> Result<Value> {
    let [version] = arguments else { return Err(refusal("redis.setresp() requires one argument.")) };
    match number(lua, version).map(numbers::truncated) {
        Some(version @ (2 | 3)) => settings.is_resp3.set(version == 3),
        _ => return Err(refusal("RESP version must be 2 or 3.")),
    }
    Ok(Value::Nil)
}

/// Checks its argument only: the log holds all effects of a script.
fn set_repl(lua: &Lua, _: &Settings, arguments: &[Value]) -> Result<Value> {
    let [flags] = arguments else { return Err(refusal("redis.set_repl() requires two arguments.")) };
    match number(lua, flags).map_or(0, numbers::truncated) {
        0..=3 => Ok(Value::Nil),
        _ => Err(refusal("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")),
    }
}
