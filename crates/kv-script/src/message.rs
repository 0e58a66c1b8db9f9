//! Errors that functions of Rust raise in scripts.

use kv_lua::Ending;
use mlua::{FromLuaMulti, Function, Lua, Value};

use crate::meter;

/// Errors begin with this text if they were raised in `prelude.lua`.
pub(crate) const IN_PRELUDE: &str = "prelude:";

/// Why a function has no result.
pub(crate) enum ScriptError {
    /// A message, which the script gets after the location of its call.
    Text(String),
    /// A message with a code such as `ERR`, which the script gets in the field `err` of a table.
    Coded(String),
    /// An error of the virtual machine or of the meter.
    Lua(mlua::Error),
}

impl From<mlua::Error> for ScriptError {
    fn from(error: mlua::Error) -> ScriptError {
        ScriptError::Lua(error)
    }
}

impl From<String> for ScriptError {
    fn from(text: String) -> ScriptError {
        ScriptError::Text(text)
    }
}

impl From<&str> for ScriptError {
    fn from(text: &str) -> ScriptError {
        ScriptError::Text(text.to_owned())
    }
}

impl ScriptError {
    /// Returns the value that the script catches.
    #[cold]
    fn into_value(self, lua: &Lua) -> mlua::Result<Value> {
        match self {
            ScriptError::Text(text) => meter::string(lua, (position(lua, false) + &text).as_bytes()),
            ScriptError::Coded(text) => lua.create_table_from([("err", text)]).map(Value::Table),
            ScriptError::Lua(error) => meter::string(lua, error.to_string().as_bytes()),
        }
    }
}

/// The results of a function, or its error.
pub(crate) type Result<T = Vec<Value>> = std::result::Result<T, ScriptError>;

/// Creates a function for scripts.
pub(crate) fn function<A: FromLuaMulti>(
    lua: &Lua,
    body: impl Fn(&Lua, A) -> Result + 'static,
) -> mlua::Result<Function> {
    kv_lua::function(lua, move |lua, arguments| match body(lua, arguments) {
        Ok(results) => Ok(Ending::Returns(results)),
        Err(error) => error.into_value(lua).map(Ending::Raises),
    })
}

/// Returns what a script sees of an error that it has caught: the text of an error of `mlua`, and
/// its own location in place of one in `prelude.lua`.
pub(crate) fn shown(lua: &Lua, caught: Value) -> mlua::Result<Value> {
    match &caught {
        Value::Error(error) => {
            let mut error = &**error;
            while let mlua::Error::CallbackError { cause, .. } | mlua::Error::WithContext { cause, .. } =
                error
            {
                error = cause;
            }
            meter::string(lua, error.to_string().as_bytes())
        }
        Value::String(text) if let Some(rest) = text.to_string_lossy().strip_prefix(IN_PRELUDE) => {
            let text = position(lua, true) + rest.split_once(": ").map_or(rest, |(_, text)| text);
            meter::string(lua, text.as_bytes())
        }
        _ => Ok(caught),
    }
}

/// The location of the nearest caller outside `prelude.lua`, as errors begin with it.
/// `is_in_prelude` says that the error was raised there.
fn position(lua: &Lua, mut is_in_prelude: bool) -> String {
    let location = (1..8).find_map(|level| {
        lua.inspect_stack(level, |debug| {
            let source = debug.source().short_src.unwrap_or_default();
            let line = debug.current_line().map(|line| format!("{source}:{line}: "));
            // A function of C that the prelude calls has no location either.
            let is_skipped = source == "prelude" || is_in_prelude && line.is_none();
            is_in_prelude |= is_skipped;
            (!is_skipped).then(|| line.unwrap_or_default())
        })?
    });
    location.unwrap_or_default()
}
