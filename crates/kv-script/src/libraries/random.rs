//! `math.random` and `math.randomseed`, with the generator of Redis.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{Lua, Table, Value};

use super::{Arguments, Result};
use crate::numbers::{Random, truncated};

/// The generators of a virtual machine.
pub(super) struct Generators {
    /// Serves all scripts that set no seed.
    common: Cell<Random>,
    /// Serves the running script after `math.randomseed`, so its seed does not reach the next one.
    pub(super) seeded: Cell<Option<Random>>,
}

impl Default for Generators {
    fn default() -> Generators {
        let seed = fiber_runtime::random();
        Generators { common: Cell::new(Random::new(seed as i32)), seeded: Cell::new(None) }
    }
}

/// Adds the functions to `library`.
pub(super) fn add(lua: &Lua, library: &Table, generators: &Rc<Generators>) -> mlua::Result<()> {
    let own = Rc::clone(generators);
    super::add(lua, library, "random", move |call| random(call, &own))?;
    let own = Rc::clone(generators);
    super::add(lua, library, "randomseed", move |call| {
        own.seeded.set(Some(Random::new(truncated(call.number(1)?) as i32)));
        Ok(Vec::new())
    })
}

fn random(call: &Arguments<'_>, Generators { common, seeded }: &Generators) -> Result {
    let mut generator = seeded.get().unwrap_or(common.get());
    let number = generator.next();
    if seeded.get().is_some() {
        seeded.set(Some(generator))
    } else {
        common.set(generator)
    }
    let (low, high) = match call.len() {
        0 => return Ok(vec![Value::Number(number)]),
        1 => (1.0, call.number(1)?.trunc()),
        2 => (call.number(1)?.trunc(), call.number(2)?.trunc()),
        _ => return Err("wrong number of arguments".into()),
    };
    if low > high {
        return Err(call.bad(call.len(), "interval is empty"));
    }
    Ok(vec![Value::Number((number * (high - low + 1.0)).floor() + low)])
}
