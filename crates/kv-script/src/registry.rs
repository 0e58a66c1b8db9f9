//! `redis.register_function`, which a library calls while it is loaded.

use mlua::{Lua, LuaString, Table, Value, Variadic};

use crate::api::refusal;
use crate::message::{Result, ScriptError};

/// The flags of functions, in the order in which Redis lists them.
const FLAGS: [&str; 5] = ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// The arguments of `redis.register_function`.
#[derive(Default)]
struct Registration {
    name: Option<LuaString>,
    callback: Option<mlua::Function>,
    flags: Vec<&'static str>,
    description: Option<LuaString>,
}

/// Adds a function to `functions`, under its name in lower case.
pub(crate) fn register(lua: &Lua, (functions, arguments): (Table, Variadic<Value>)) -> Result {
    let Registration { name, callback, flags, description } = match &arguments[..] {
        [Value::Table(named)] => from_table(lua, named)?,
        [_] => {
            return Err(refusal(
                "calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).",
            ));
        }
        [name, callback] => Registration {
            name: Some(string(lua, name, "first argument")?),
            callback: Some(function(callback, "second argument")?),
            ..Registration::default()
        },
        _ => return Err(refusal("wrong number of arguments to redis.register_function")),
    };
    let name = name.ok_or_else(|| refusal("redis.register_function must get a function name argument"))?;
    let callback = callback.ok_or_else(|| refusal("redis.register_function must get a callback argument"))?;
    crate::check_name(&name.as_bytes()).map_err(|text| ScriptError::Coded(text.to_owned()))?;
    let key = name.to_string_lossy().to_ascii_lowercase();
    if functions.contains_key(key.as_str())? {
        return Err(refusal("Function already exists in the library"));
    }
    let function = lua.create_table()?;
    function.raw_set("name", name)?;
    function.raw_set("callback", callback)?;
    function.raw_set("flags", flags)?;
    function.raw_set("description", description)?;
    functions.raw_set(key, function)?;
    Ok(Vec::new())
}

/// Reads named arguments. Their names and the flags may have any letter case.
fn from_table(lua: &Lua, named: &Table) -> Result<Registration> {
    let mut all = Registration::default();
    for pair in named.pairs::<Value, Value>() {
        let (key, value) = pair?;
        let not_a_name = || refusal("named argument key given to redis.register_function is not a string");
        match &lua.coerce_string(key)?.ok_or_else(not_a_name)?.as_bytes().to_ascii_lowercase()[..] {
            b"function_name" => all.name = Some(string(lua, &value, "function_name argument given")?),
            b"description" => all.description = Some(string(lua, &value, "description argument given")?),
            b"callback" => all.callback = Some(function(&value, "callback argument given")?),
            b"flags" => all.flags = flags(&value)?,
            _ => return Err(refusal("unknown argument given to redis.register_function")),
        }
    }
    Ok(all)
}

fn string(lua: &Lua, value: &Value, what: &str) -> Result<LuaString> {
    let text = lua.coerce_string(value.clone())?;
    text.ok_or_else(|| refusal(&format!("{what} to redis.register_function must be a string")))
}

fn function(value: &Value, what: &str) -> Result<mlua::Function> {
    let function = value.as_function().cloned();
    function.ok_or_else(|| refusal(&format!("{what} to redis.register_function must be a function")))
}

fn flags(value: &Value) -> Result<Vec<&'static str>> {
    let wrong = "flags argument to redis.register_function must be a table representing function flags";
    let mut is_set = [false; FLAGS.len()];
    for flag in value.as_table().ok_or_else(|| refusal(wrong))?.sequence_values::<Value>() {
        let flag = flag?.as_string().map(LuaString::as_bytes);
        let index =
            flag.and_then(|flag| FLAGS.iter().position(|known| flag.eq_ignore_ascii_case(known.as_bytes())));
        is_set[index.ok_or_else(|| refusal("unknown flag given"))?] = true;
    }
    Ok(FLAGS.into_iter().zip(is_set).filter_map(|(flag, is_set)| is_set.then_some(flag)).collect())
}
