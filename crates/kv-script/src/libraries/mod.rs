//! The libraries that scripts of Redis find beside those of Lua.

mod bits;

mod json;

mod json_reader;

mod json_settings;

mod json_writer;

mod message_pack;

mod patterns;

mod random;

mod structs;

use std::cell::Cell;
use std::rc::Rc;

use mlua::{BorrowedBytes, IntoLua, Lua, MultiValue, Table, Value};

use crate::message::{self, Result, ScriptError};
use crate::meter;

/// What scripts can change in the libraries of a virtual machine.
#[derive(Default)]
pub(crate) struct State {
    json: Rc<Cell<json_settings::Settings>>,
    random: Rc<random::Generators>,
}

impl State {
    /// Undoes what the last script has set. Redis keeps it for all later scripts.
    pub(crate) fn reset(&self) {
        self.json.take();
        self.random.seeded.take();
    }
}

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

    fn get(&self, index: usize) -> &Value {
        self.values.get(index - 1).unwrap_or(&Value::Nil)
    }

    /// The error for an argument that the function cannot use.
    #[cold]
    fn bad(&self, index: usize, reason: &str) -> ScriptError {
        format!("bad argument #{index} to '{}' ({reason})", self.name).into()
    }

    #[cold]
    fn wrong_type(&self, index: usize, expected: &str) -> ScriptError {
        let found = self.values.get(index - 1).map_or("no value", type_name);
        self.bad(index, &format!("{expected} expected, got {found}"))
    }

    #[inline]
    fn number(&self, index: usize) -> Result<f64> {
        let value = self.get(index);
        if let Value::String(text) = value {
            meter::spend(text.as_bytes().len())?;
        }
        crate::values::number(self.lua, value).ok_or_else(|| self.wrong_type(index, "number"))
    }

    /// A number as an integer; `default` if there is none.
    #[inline]
    fn integer_or(&self, index: usize, default: i64) -> Result<i64> {
        if self.get(index).is_nil() { Ok(default) } else { Ok(self.number(index)? as i64) }
    }

    #[inline(always)]
    fn string(&self, index: usize) -> Result<BorrowedBytes> {
        match self.get(index) {
            Value::String(text) => Ok(text.as_bytes()),
            _ => self.coerced(index),
        }
    }

    #[cold]
    fn coerced(&self, index: usize) -> Result<BorrowedBytes> {
        let text = self.lua.coerce_string(self.get(index).clone())?;
        text.map(|text| text.as_bytes()).ok_or_else(|| self.wrong_type(index, "string"))
    }

    /// The results of a function that returns one string.
    fn returns(&self, bytes: &[u8]) -> Result {
        Ok(vec![meter::string(self.lua, bytes)?])
    }
}

/// The type of a value, as `type` of Lua names it.
fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        _ => value.type_name(),
    }
}

/// A decoded value. A string stays in the input until it is stored, which saves a reference.
enum Decoded<'a> {
    Text(&'a [u8]),
    Value(Value),
}

impl Decoded<'_> {
    fn into_value(self, lua: &Lua) -> mlua::Result<Value> {
        match self {
            Decoded::Text(text) => lua.create_string(text).map(Value::String),
            Decoded::Value(value) => Ok(value),
        }
    }

    /// Stores the value under `key`.
    #[inline]
    fn store(self, lua: &Lua, table: &Table, key: impl IntoLua) -> mlua::Result<()> {
        match self {
            Decoded::Text(text) if let Ok(text) = str::from_utf8(text) => table.raw_set(key, text),
            other => table.raw_set(key, other.into_value(lua)?),
        }
    }

    /// Stores the value under a decoded key.
    #[inline]
    fn store_field(self, lua: &Lua, table: &Table, key: Decoded<'_>) -> mlua::Result<()> {
        match key {
            Decoded::Text(key) if let Ok(key) = str::from_utf8(key) => self.store(lua, table, key),
            key => self.store(lua, table, key.into_value(lua)?),
        }
    }
}

/// Calls `visit` with each key and value of a table, in the order of `next`.
fn for_each_pair<V: mlua::FromLua>(
    table: &Table,
    mut visit: impl FnMut(&Value, &V) -> Result<()>,
) -> Result<()> {
    meter::spend_on_table()?;
    let mut failure = None;
    // `Table::pairs` would make a protected call for each pair.
    let result = table.for_each(|key, value| {
        visit(&key, &value).map_err(|own| {
            failure = Some(own);
            mlua::Error::StackError
        })
    });
    failure.map_or_else(|| Ok(result?), Err)
}

/// The highest key and the number of keys of a table, if all its keys are positive integers.
fn array_shape(table: &Table) -> Result<Option<(i64, i64)>> {
    let mut shape = Some((0, 0));
    // As `bool`, a value needs no reference.
    for_each_pair::<bool>(table, |key, _| {
        shape = shape.zip(array_index(key)).map(|((last, count), index)| (index.max(last), count + 1));
        Ok(meter::spend(16)?)
    })?;
    Ok(shape)
}

fn array_index(key: &Value) -> Option<i64> {
    key.as_integer().filter(|index| *index > 0)
}

type Function = fn(&Arguments<'_>) -> Result;

/// The libraries by their names.
pub(crate) fn all(lua: &Lua, state: &State) -> mlua::Result<Table> {
    let libraries = lua.create_table()?;
    for (name, functions) in [("bit", bits::ALL), ("cmsgpack", message_pack::ALL), ("struct", structs::ALL)] {
        libraries.set(name, library(lua, functions)?)?;
    }
    libraries.set("cjson", json::module(lua, &state.json)?)?;
    let message_pack: Table = libraries.get("cmsgpack")?;
    message_pack.set("_NAME", "cmsgpack")?;
    Ok(libraries)
}

/// What `prelude.lua` puts in place of some functions of `string` and `math`.
pub(crate) fn replacements(lua: &Lua, state: &State) -> mlua::Result<Table> {
    let functions = library(lua, patterns::ALL)?;
    random::add(lua, &functions, &state.random)?;
    Ok(functions)
}

fn library(lua: &Lua, functions: &[(&'static str, Function)]) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    functions.iter().try_for_each(|(name, function)| add(lua, &library, name, *function))?;
    Ok(library)
}

/// Adds a function to a library.
fn add(
    lua: &Lua,
    library: &Table,
    name: &'static str,
    function: impl Fn(&Arguments<'_>) -> Result + 'static,
) -> mlua::Result<()> {
    let call = move |lua: &Lua, values: MultiValue| function(&Arguments { lua, name, values: &values });
    library.set(name, message::function(lua, call)?)
}
