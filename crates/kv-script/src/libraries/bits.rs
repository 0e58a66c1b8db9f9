//! `bit`: operations on the bits of 32-bit integers.

use mlua::Value;

use super::{Arguments, Function, Result};

pub(super) const ALL: &[(&str, Function)] = &[
    ("tobit", |call| one(call, |number| number)),
    ("bnot", |call| one(call, |number| !number)),
    ("bswap", |call| one(call, i32::swap_bytes)),
    ("band", |call| fold(call, |one, other| one & other)),
    ("bor", |call| fold(call, |one, other| one | other)),
    ("bxor", |call| fold(call, |one, other| one ^ other)),
    ("lshift", |call| shift(call, |number, by| number << by)),
    ("rshift", |call| shift(call, |number, by| ((number as u32) >> by) as i32)),
    ("arshift", |call| shift(call, |number, by| number >> by)),
    ("rol", |call| shift(call, i32::rotate_left)),
    ("ror", |call| shift(call, i32::rotate_right)),
    ("tohex", tohex),
];

/// The lower 32 bits of a number, rounded to the nearest integer, of two to the even one.
fn bits(call: &Arguments<'_>, index: usize) -> Result<i32> {
    if let Value::Integer(number) = call.get(index) {
        return Ok(*number as i32);
    }
    let number = call.number(index)?.round_ties_even();
    Ok(if number.is_finite() { number.rem_euclid(4_294_967_296.0) as u32 as i32 } else { 0 })
}

fn integer(number: i32) -> Result {
    Ok(vec![Value::Integer(number.into())])
}

fn one(call: &Arguments<'_>, change: impl Fn(i32) -> i32) -> Result {
    integer(change(bits(call, 1)?))
}

fn fold(call: &Arguments<'_>, join: impl Fn(i32, i32) -> i32) -> Result {
    let first = bits(call, 1)?;
    integer(
        (2..=call.len())
            .try_fold(first, |sum, index| Ok::<_, super::ScriptError>(join(sum, bits(call, index)?)))?,
    )
}

fn shift(call: &Arguments<'_>, change: impl Fn(i32, u32) -> i32) -> Result {
    integer(change(bits(call, 1)?, bits(call, 2)? as u32 & 31))
}

fn tohex(call: &Arguments<'_>) -> Result {
    let number = bits(call, 1)? as u32;
    let digits = if call.len() < 2 { 8 } else { bits(call, 2)? };
    let count = digits.unsigned_abs().min(8) as usize;
    let text = if digits < 0 { format!("{number:08X}") } else { format!("{number:08x}") };
    call.returns(&text.as_bytes()[8 - count..])
}
