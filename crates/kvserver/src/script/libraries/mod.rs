//! The libraries that scripts of Redis find beside those of Lua.

mod bits;

mod json;

mod message_pack;

mod patterns;

mod structs;

use mlua::{Lua, LuaString, MultiValue, Table, Value};

use super::message::Message;

/// Why a function has no result: a message for the script, or an error of the virtual machine.
pub(super) enum Failure {
    Text(String),
    Lua(mlua::Error),
}

impl From<mlua::Error> for Failure {
    fn from(error: mlua::Error) -> Failure {
        Failure::Lua(error)
    }
}

impl From<String> for Failure {
    fn from(text: String) -> Failure {
        Failure::Text(text)
    }
}

impl From<&str> for Failure {
    fn from(text: &str) -> Failure {
        Failure::Text(text.to_owned())
    }
}

type Result<T = Vec<Value>> = std::result::Result<T, Failure>;

/// The arguments of a call, counted from 1.
struct Arguments<'a> {
    lua: &'a Lua,
    /// The function that was called.
    name: &'static str,
    values: &'a MultiValue,
}

impl Arguments<'_> {
    fn len(&self) -> usize {
        self.values.len()
    }

    fn get(&self, place: usize) -> Value {
        self.values.get(place - 1).cloned().unwrap_or(Value::Nil)
    }

    /// The error for an argument that the function cannot use.
    fn bad(&self, place: usize, reason: &str) -> Failure {
        format!("bad argument #{place} to '{}' ({reason})", self.name).into()
    }

    fn wrong_type(&self, place: usize, expected: &str) -> Failure {
        let found = match self.values.get(place - 1) {
            Some(Value::Integer(_)) => "number",
            Some(value) => value.type_name(),
            None => "no value",
        };
        self.bad(place, &format!("{expected} expected, got {found}"))
    }

    fn number(&self, place: usize) -> Result<f64> {
        self.lua.coerce_number(self.get(place))?.ok_or_else(|| self.wrong_type(place, "number"))
    }

    /// A number as an integer; `default` if there is none.
    fn integer_or(&self, place: usize, default: i64) -> Result<i64> {
        if matches!(self.get(place), Value::Nil) { Ok(default) } else { Ok(self.number(place)? as i64) }
    }

    fn string(&self, place: usize) -> Result<LuaString> {
        match self.get(place) {
            value @ (Value::String(_) | Value::Integer(_) | Value::Number(_)) => {
                Ok(self.lua.coerce_string(value)?.expect("numbers have a text"))
            }
            _ => Err(self.wrong_type(place, "string")),
        }
    }
}

type Function = fn(&Arguments<'_>) -> Result;

/// The libraries by their names.
pub(super) fn all(lua: &Lua) -> mlua::Result<Table> {
    let libraries = lua.create_table()?;
    for (name, functions) in [("bit", bits::ALL), ("cmsgpack", message_pack::ALL), ("struct", structs::ALL)] {
        libraries.set(name, library(lua, functions)?)?;
    }
    libraries.set("cjson", json::module(lua)?)?;
    let message_pack: Table = libraries.get("cmsgpack")?;
    message_pack.set("_NAME", "cmsgpack")?;
    Ok(libraries)
}

/// Called before each script: it finds the libraries as the first one did.
pub(super) fn reset() {
    json::reset();
}

/// What `prelude.lua` puts in place of some functions of `string`.
pub(super) fn patterns(lua: &Lua) -> mlua::Result<Table> {
    library(lua, patterns::ALL)
}

fn library(lua: &Lua, functions: &[(&'static str, Function)]) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    for (name, function) in functions {
        let (name, function) = (*name, *function);
        library.set(name, lua.create_function(move |lua, values| call(lua, name, function, &values))?)?;
    }
    Ok(library)
}

fn call(lua: &Lua, name: &'static str, function: Function, values: &MultiValue) -> mlua::Result<MultiValue> {
    function(&Arguments { lua, name, values }).map(MultiValue::from_vec).map_err(|failure| match failure {
        Failure::Text(text) => Message::located(lua, &text),
        Failure::Lua(error) => error,
    })
}
