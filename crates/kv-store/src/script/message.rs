//! Errors that functions of Rust raise in scripts.

use std::fmt;

use mlua::{Lua, Value};

/// The text of an error.
#[derive(Clone, Debug)]
pub(super) struct Message {
    text: String,
    /// Whether the text begins with a code, such as `ERR`.
    has_code: bool,
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Message {}

impl Message {
    /// The error of a command, with its code.
    pub(super) fn of_command(text: impl Into<String>) -> mlua::Error {
        mlua::Error::external(Message { text: text.into(), has_code: true })
    }

    /// The error of a function, behind the location in the script that has called it.
    pub(super) fn located(lua: &Lua, text: &str) -> mlua::Error {
        let text = position(lua) + text;
        mlua::Error::external(Message { text, has_code: false })
    }

    /// The text of an error that a script has caught, and whether it begins with a code.
    pub(super) fn of(lua: &Lua, caught: &Value) -> mlua::Result<(Value, bool)> {
        let (text, has_code) = match caught {
            Value::Error(error) => {
                let mut error = &**error;
                while let mlua::Error::CallbackError { cause, .. } | mlua::Error::WithContext { cause, .. } =
                    error
                {
                    error = cause;
                }
                match error.downcast_ref::<Message>() {
                    Some(message) => (message.text.clone(), message.has_code),
                    None => (error.to_string(), false),
                }
            }
            // A function of Lua names its caller, which may be a wrapper in `prelude.lua`.
            Value::String(text) if let Some(rest) = text.to_string_lossy().strip_prefix("prelude:") => {
                (position(lua) + rest.split_once(": ").map_or(rest, |(_, text)| text), false)
            }
            _ => return Ok((caught.clone(), false)),
        };
        Ok((Value::String(lua.create_string(text)?), has_code))
    }
}

/// The location of the nearest caller outside `prelude.lua`, as errors begin with it.
fn position(lua: &Lua) -> String {
    let mut is_in_prelude = false;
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
