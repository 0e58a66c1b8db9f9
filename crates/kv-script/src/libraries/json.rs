//! `cjson`: JSON with the rules of lua-cjson. This file has its functions.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{Lua, Table, Value};

use super::json_settings::{MAX_DEPTH, PRECISION, Settings};
use super::{Arguments, Result, json_reader, json_writer};

/// The highest value that Redis accepts for other settings.
const MAX_SETTING: usize = i32::MAX as usize;

/// The values of a setting that is a switch, by their numbers.
const SWITCH: &[&str] = &["off", "on"];

/// What an argument of a function sets.
#[derive(Clone, Copy)]
enum Setting {
    /// One of the names; a boolean stands for the first or the second.
    Choice(Field, &'static [&'static str]),
    /// An integer from the first number to the second. Values above the third count as the third.
    Integer(Field, usize, usize, usize),
}

type Field = fn(&mut Settings) -> &mut usize;

/// The functions that change settings, with their arguments.
const SETTERS: &[(&str, &[Setting])] = &[
    ("encode_max_depth", &[Setting::Integer(|all| &mut all.encode_depth, 1, MAX_SETTING, MAX_DEPTH)]),
    ("decode_max_depth", &[Setting::Integer(|all| &mut all.decode_depth, 1, MAX_SETTING, MAX_DEPTH)]),
    ("encode_number_precision", &[Setting::Integer(|all| &mut all.precision, 1, PRECISION, PRECISION)]),
    ("encode_invalid_numbers", &[Setting::Choice(|all| &mut all.encode_invalid, &["off", "on", "null"])]),
    ("decode_invalid_numbers", &[Setting::Choice(|all| &mut all.decode_invalid, SWITCH)]),
    ("encode_keep_buffer", &[Setting::Choice(|all| &mut all.keep_buffer, SWITCH)]),
    (
        "encode_sparse_array",
        &[
            Setting::Choice(|all| &mut all.sparse_convert, SWITCH),
            Setting::Integer(|all| &mut all.sparse_ratio, 0, MAX_SETTING, MAX_SETTING),
            Setting::Integer(|all| &mut all.sparse_safe, 0, MAX_SETTING, MAX_SETTING),
        ],
    ),
];

/// Returns a table `cjson` with these settings.
pub(super) fn module(lua: &Lua, settings: &Rc<Cell<Settings>>) -> mlua::Result<Table> {
    let module = lua.create_table()?;
    type Codec = fn(&Arguments<'_>, &Settings) -> Result;
    for (name, codec) in [("encode", json_writer::encode as Codec), ("decode", json_reader::decode)] {
        let own = Rc::clone(settings);
        super::add(lua, &module, name, move |call| {
            if call.len() == 1 { codec(call, &own.get()) } else { Err(call.bad(1, "expected 1 argument")) }
        })?;
    }
    for (name, arguments) in SETTERS {
        let own = Rc::clone(settings);
        super::add(lua, &module, name, move |call| set(call, arguments, &own))?;
    }
    super::add(lua, &module, "new", new)?;
    module.set("null", Value::NULL)?;
    module.set("_NAME", "cjson")?;
    module.set("_VERSION", "2.1.0")?;
    Ok(module)
}

fn new(call: &Arguments<'_>) -> Result {
    Ok(vec![Value::Table(module(call.lua, &Rc::default())?)])
}

/// Changes the settings whose argument is not nil, and returns their values.
fn set(call: &Arguments<'_>, arguments: &[Setting], settings: &Cell<Settings>) -> Result {
    if call.len() > arguments.len() {
        return Err(call.bad(arguments.len() + 1, "found too many arguments"));
    }
    let one = |(index, setting): (usize, &Setting)| {
        let mut all = settings.get();
        let (Setting::Choice(field, _) | Setting::Integer(field, ..)) = setting;
        let value = match (*setting, call.get(index)) {
            (_, Value::Nil) => *field(&mut all),
            (Setting::Choice(..), Value::Boolean(is_on)) => usize::from(*is_on),
            (Setting::Choice(_, names), _) => {
                let given = String::from_utf8_lossy(&call.string(index)?).into_owned();
                let found = names.iter().position(|name| *name == given);
                found.ok_or_else(|| call.bad(index, &format!("invalid option '{given}'")))?
            }
            (Setting::Integer(_, least, most, limit), _) => {
                let given = usize::try_from(call.number(index)? as i64).ok();
                let wrong = || call.bad(1, &format!("expected integer between {least} and {most}"));
                given.filter(|given| (least..=most).contains(given)).ok_or_else(wrong)?.min(limit)
            }
        };
        *field(&mut all) = value;
        settings.set(all);
        Ok(match setting {
            Setting::Choice(..) if value < 2 => Value::Boolean(value == 1),
            Setting::Choice(_, names) => Value::String(call.lua.create_string(names[value])?),
            Setting::Integer(..) => Value::Integer(value as i64),
        })
    };
    (1..).zip(arguments).map(one).collect()
}
