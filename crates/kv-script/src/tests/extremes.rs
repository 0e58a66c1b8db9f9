//! Runs `extremes.lua` in this process, where sanitizers can see Lua's heap.
//!
//! The test takes a sample of the cases, and all of them with `MOON_THOROUGH=1`. The module
//! `lua_limits` of the system tests runs all of them on a server.

use std::time::Duration;

use super::stops::eval_for;
use super::*;

const SCRIPT: &str = include_str!("extremes.lua");

fn list(mode: &str) -> Vec<Reply> {
    match eval_for(Duration::MAX, SCRIPT, &[mode]) {
        Some(Reply::Array(replies)) => replies,
        reply => panic!("{mode}: {reply:?}"),
    }
}

/// Returns each function with each value, or one of `sample` such pairs. `kind` is the position of
/// the number of values in the reply to `counts`.
fn cases(kind: usize, sample: usize) -> Vec<(String, String)> {
    let Reply::Integer(count) = list("counts")[kind] else { panic!("no count") };
    let names = list("names");
    assert!(names.len() > 120, "{names:?}");
    let pairs = names.iter().flat_map(|name| {
        let Reply::Bulk(name) = name else { panic!("{name:?}") };
        (1..=count).map(|value| (String::from_utf8_lossy(name).into_owned(), value.to_string()))
    });
    let is_thorough = std::env::var_os("MOON_THOROUGH").is_some_and(|value| value == "1");
    pairs.step_by(if is_thorough { 1 } else { sample }).collect()
}

#[test]
fn every_function_survives_extreme_arguments() {
    let Reply::Integer(values) = list("counts")[0] else { panic!("no count") };
    let ends_within = |milliseconds, words: &[&str]| {
        let reply = eval_for(Duration::from_millis(milliseconds), SCRIPT, words);
        assert!(matches!(reply, None | Some(Reply::Integer(1..))), "{words:?}: {reply:?}");
        reply.is_some()
    };
    for (name, first) in cases(0, 127) {
        // One slow call must not hide those after it.
        if !ends_within(200, &["extremes", &name, &first]) {
            for second in 1..=values {
                ends_within(20, &["extremes", &name, &first, &second.to_string()]);
            }
        }
    }
}

#[test]
fn every_function_is_stopped_with_large_arguments() {
    for (name, large) in cases(1, 43) {
        let reply = eval_for(Duration::from_millis(5), SCRIPT, &["endless", &name, &large]);
        assert_eq!(reply, None, "{name} with the large value {large}");
    }
}
