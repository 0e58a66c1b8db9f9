//! The table `redis` of scripts.
//!
//! Its functions last as long as the virtual machine, and [`Commands`] only for one script. `mlua`
//! lends such a value only to a scoped function. So `redis.call` leaves its request in [`Link`],
//! and calls the scoped function of the running script, which leaves the answer there.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;
use kv_protocol::command::Reply;
use kv_protocol::command::since::COMPATIBLE_REDIS;
use mlua::{Function, Lua, MultiValue, Table, Value};

use super::message::Message;
use super::values::{c_string, from_reply, named, number, trim_line_ends};
use super::{Commands, digest, meter, numbers};

/// Connects the table `redis` with the running script.
#[derive(Default)]
pub(super) struct Link {
    /// Set by `redis.setresp`.
    pub(super) is_resp3: Cell<bool>,
    /// The scoped function that calls [`Link::serve`].
    pub(super) server: RefCell<Option<Function>>,
    request: Cell<Option<(Request, Vec<Bytes>)>>,
    answer: Cell<Option<Reply>>,
}

#[derive(Clone, Copy)]
enum Request {
    Execute,
    CheckRights,
}

impl Link {
    /// Answers the request that waits.
    pub(super) fn serve(&self, commands: &mut dyn Commands) -> mlua::Result<()> {
        self.answer.set(self.request.take().map(|(request, words)| match request {
            Request::Execute => commands.call(&words),
            Request::CheckRights => match commands.permits(&words) {
                Some(is_permitted) => Reply::Boolean(is_permitted),
                None => Reply::Error("ERR Invalid command passed to redis.acl_check_cmd()".into()),
            },
        }));
        commands.stopped().map_or(Ok(()), |stop| Err(meter::stop(stop)))
    }

    fn ask(&self, request: Request, arguments: &[Value]) -> mlua::Result<Reply> {
        match words_of(arguments) {
            Ok(words) => self.request.set(Some((request, words))),
            Err(text) => return Ok(Reply::Error(text.into())),
        }
        meter::check()?;
        self.server.borrow().as_ref().map_or(Ok(()), |server| server.call(()))?;
        self.answer.take().ok_or_else(|| refusal("no script is running"))
    }

    /// As [`Link::ask`], but an error reply is raised.
    fn demand(&self, request: Request, arguments: &[Value]) -> mlua::Result<Reply> {
        match self.ask(request, arguments)? {
            Reply::Error(text) => Err(Message::of_command(text)),
            reply => Ok(reply),
        }
    }
}

/// The words of a command from the arguments of `redis.call`.
fn words_of(values: &[Value]) -> Result<Vec<Bytes>, &'static str> {
    if values.is_empty() {
        return Err("ERR Please specify at least one argument for this redis lib call");
    }
    let mut words = Vec::with_capacity(values.len());
    let mut room = meter::MAX_BYTES;
    for value in values {
        words.push(match value {
            Value::String(text) => {
                let text = text.as_bytes();
                room = room.checked_sub(text.len()).ok_or("ERR the command is too long")?;
                meter::room(meter::MAX_BYTES - room).map_err(|_| "ERR the script was stopped")?;
                Bytes::copy_from_slice(&text)
            }
            Value::Integer(number) => numbers::text(*number as f64).into(),
            Value::Number(number) => numbers::text(*number).into(),
            _ => return Err("ERR Lua redis lib command arguments must be strings or integers"),
        });
    }
    Ok(words)
}

/// An error with the code `ERR`, and without a location in the script.
pub(super) fn refusal(text: &str) -> mlua::Error {
    Message::of_command(format!("ERR {text}"))
}

type Api = fn(&Lua, &Link, &[Value]) -> mlua::Result<Value>;

const FUNCTIONS: &[(&str, Api)] = &[
    ("call", |lua, link, words| from_reply(lua, &link.demand(Request::Execute, words)?, link.is_resp3.get())),
    ("pcall", |lua, link, words| from_reply(lua, &link.ask(Request::Execute, words)?, link.is_resp3.get())),
    ("acl_check_cmd", |lua, link, words| from_reply(lua, &link.demand(Request::CheckRights, words)?, true)),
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
pub(super) fn table(lua: &Lua, link: &Rc<Link>) -> mlua::Result<Table> {
    let redis = lua.create_table_from(CONSTANTS.iter().copied())?;
    redis.set("REDIS_VERSION", COMPATIBLE_REDIS)?;
    let parts = COMPATIBLE_REDIS.split('.').map(|part| part.parse::<i64>().unwrap_or(0));
    redis.set("REDIS_VERSION_NUM", parts.fold(0, |number, part| number << 8 | part))?;
    for (name, function) in FUNCTIONS {
        let link = Rc::clone(link);
        let call =
            move |lua: &Lua, mut arguments: MultiValue| function(lua, &link, arguments.make_contiguous());
        redis.set(*name, lua.create_function(call)?)?;
    }
    Ok(redis)
}

fn error_reply(lua: &Lua, _: &Link, arguments: &[Value]) -> mlua::Result<Value> {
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

fn sha1hex(lua: &Lua, _: &Link, arguments: &[Value]) -> mlua::Result<Value> {
    let [value] = arguments else { return Err(refusal("wrong number of arguments")) };
    // Other values than strings and numbers are empty strings to Redis.
    let text = lua.coerce_string(value.clone())?.map(|text| text.as_bytes());
    let text = text.as_deref().unwrap_or_default();
    meter::spend(text.len())?;
    meter::string(lua, digest(text).as_bytes())
}

fn log(lua: &Lua, _: &Link, arguments: &[Value]) -> mlua::Result<Value> {
    let [level, _, ..] = arguments else {
        return Err(refusal("redis.log() requires two arguments or more."));
    };
    let level = number(lua, level).ok_or_else(|| refusal("First argument must be a number (log level)."))?;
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
        _ => return Err(refusal("Invalid debug level.")),
    }
    Ok(Value::Nil)
}

fn setresp(lua: &Lua, link: &Link, arguments: &[Value]) -> mlua::Result<Value> {
    let [version] = arguments else { return Err(refusal("redis.setresp() requires one argument.")) };
    match number(lua, version).map(numbers::truncated) {
        Some(version @ (2 | 3)) => link.is_resp3.set(version == 3),
        _ => return Err(refusal("RESP version must be 2 or 3.")),
    }
    Ok(Value::Nil)
}

/// Checks its argument only: the log holds all effects of a script.
fn set_repl(lua: &Lua, _: &Link, arguments: &[Value]) -> mlua::Result<Value> {
    let [flags] = arguments else { return Err(refusal("redis.set_repl() requires two arguments.")) };
    match number(lua, flags).map_or(0, numbers::truncated) {
        0..=3 => Ok(Value::Nil),
        _ => Err(refusal("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")),
    }
}
