//! What values may be: numbers, durations, sizes, switches. Letter case does not matter in units
//! and words.

use std::any::Any;
use std::path::PathBuf;
use std::time::Duration;

/// A number between `least` and `most`.
pub(crate) fn number(least: u64, most: u64) -> impl Fn(&str) -> Result<u64, String> {
    move |text| {
        let value: u64 = text.parse().map_err(|_| format!("{text:?} is not a whole number"))?;
        if (least..=most).contains(&value) {
            Ok(value)
        } else {
            Err(format!("{value} is not between {least} and {most}"))
        }
    }
}

/// As [`number`], for counts.
pub(crate) fn count(least: usize, most: usize) -> impl Fn(&str) -> Result<usize, String> {
    move |text| {
        let value = number(least as u64, most as u64)(text)?;
        usize::try_from(value).map_err(|_| format!("{value} does not fit this machine"))
    }
}

/// Milliseconds between `least` and `most`, plain or with `ms`, `s`, `min`, `h` or `d`.
pub(crate) fn milliseconds(least: u64, most: u64) -> impl Fn(&str) -> Result<Duration, String> {
    move |text| {
        let units = [("ms", 1), ("s", 1_000), ("min", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
        let (digits, unit) = split_unit(text, &units);
        let value = digits.parse::<u64>().ok().and_then(|value| value.checked_mul(unit));
        let value = value.ok_or_else(|| format!("{text:?} is not a whole number"))?;
        number(least, most)(&value.to_string()).map(Duration::from_millis)
    }
}

/// Bytes between `least` and `most`, plain or with a unit. `MB` is `MiB`, as in Redis and
/// PostgreSQL; `M` is none, for it means one thing here and another there.
pub(crate) fn bytes(least: usize, most: usize) -> impl Fn(&str) -> Result<usize, String> {
    move |text| {
        let units = [
            ("KiB", 1 << 10),
            ("MiB", 1 << 20),
            ("GiB", 1 << 30),
            ("KB", 1 << 10),
            ("MB", 1 << 20),
            ("GB", 1 << 30),
        ];
        let not_a_size = || match split_unit(text, &[("K", 3), ("M", 6), ("G", 9)]) {
            (digits, zeros @ 3..) if digits.parse::<u64>().is_ok() => {
                let unit = text[text.len() - 1..].to_uppercase();
                let zeros = "0".repeat(zeros as usize);
                format!("{text:?} is ambiguous: write {digits}{unit}iB, or {digits}{zeros} as Redis reads it")
            }
            _ => format!("{text:?} is not a size such as 4096, 64KiB or 8MiB"),
        };
        let (digits, unit) = split_unit(text, &units);
        let value: u64 = digits.parse().map_err(|_| not_a_size())?;
        let value = value.checked_mul(unit).and_then(|value| usize::try_from(value).ok());
        let value = value.ok_or_else(not_a_size)?;
        if (least..=most).contains(&value) {
            Ok(value)
        } else {
            Err(format!("{value} bytes is not between {least} and {most}"))
        }
    }
}

/// The digits of a number with a unit, and the unit's factor: 1 if it has none of `units`.
fn split_unit<'a>(text: &'a str, units: &[(&str, u64)]) -> (&'a str, u64) {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let found = units.iter().find(|(unit, _)| unit.eq_ignore_ascii_case(&text[digits.len()..]));
    found.map_or((text, 1), |(_, factor)| (digits.trim_end(), *factor))
}

/// `on` or `off`, or another pair of words for them.
pub(crate) fn switch(text: &str) -> Result<bool, String> {
    match text.to_lowercase().as_str() {
        "true" | "yes" | "1" | "enabled" => Ok(true),
        "false" | "no" | "0" | "disabled" => Ok(false),
        _ => choice(text),
    }
}

/// A type whose values are words.
pub(crate) trait Worded: Copy + PartialEq + 'static {
    /// The words that conf files may use.
    const WORDS: &'static [(&'static str, Self)];
}

/// One of the words of a type.
pub(crate) fn choice<T: Worded>(text: &str) -> Result<T, String> {
    one_of(T::WORDS)(text)
}

/// One of the named values.
fn one_of<T: Copy>(choices: &[(&'static str, T)]) -> impl Fn(&str) -> Result<T, String> {
    move |text| {
        let found = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
        found.map(|(_, value)| *value).ok_or_else(|| {
            let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
            format!("{text:?} is not one of: {}", names.join(", "))
        })
    }
}

/// The name of a zone, or none.
pub(crate) fn zone(text: &str) -> Result<Option<String>, String> {
    let is_name =
        text.len() <= 63 && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it));
    if !is_name {
        return Err(format!(
            "{text:?} is not a name of up to 63 letters, digits, '-', '_' and '.', such as eu-west-1a"
        ));
    }
    Ok(Some(text.to_ascii_lowercase()).filter(|text| !text.is_empty() && text != "none"))
}

/// Returns the value of a key if it is a path.
pub(crate) fn as_path(value: &mut dyn Any) -> Option<&mut PathBuf> {
    match value.is::<PathBuf>() {
        true => value.downcast_mut(),
        false => value.downcast_mut::<Option<PathBuf>>()?.as_mut(),
    }
}
