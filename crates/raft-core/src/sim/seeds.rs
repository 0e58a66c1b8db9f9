//! Chooses the seeds of a test, and prints how to repeat a failing one.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// The factor by which `MOON_LONG=1` multiplies the number of seeds.
const LONG: u64 = 10;

/// Runs `run` for the seeds `0..count` and returns how many there were.
///
/// Environment variables change the seeds: `MOON_SEED=n` runs that seed alone, `MOON_SEEDS=n` runs
/// `0..n`, `MOON_LONG=1` runs ten times as many, and `MOON_FIRST=n` begins there.
///
/// # Panics
/// If `run` fails or panics, after printing how to run that seed again.
pub fn for_each_seed(count: u64, run: impl FnMut(u64) -> Result<(), String>) -> u64 {
    let seeds = choose(count, |name| std::env::var(name).ok());
    let runs = seeds.end - seeds.start;
    run_all(seeds, run);
    runs
}

/// Returns the seeds that the environment asks for, or `0..count`.
fn choose(count: u64, variable: impl Fn(&str) -> Option<String>) -> Range<u64> {
    let number = |name: &str| -> Option<u64> {
        let text = variable(name)?;
        Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
    };
    if let Some(seed) = number("MOON_SEED") {
        return seed..seed + 1;
    }
    let usual = if number("MOON_LONG").unwrap_or(0) > 0 { count * LONG } else { count };
    let first = number("MOON_FIRST").unwrap_or(0);
    first..first + number("MOON_SEEDS").unwrap_or(usual)
}

fn run_all(seeds: Range<u64>, mut run: impl FnMut(u64) -> Result<(), String>) {
    for seed in seeds {
        let again = format!("seed {seed} failed; MOON_SEED={seed} runs it again");
        match catch_unwind(AssertUnwindSafe(|| run(seed))) {
            Ok(Ok(())) => {}
            Ok(Err(found)) => panic!("{again}\n{found}"),
            Err(panic) => {
                eprintln!("{again}");
                resume_unwind(panic);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_chooses_the_seeds() {
        let choose = |variables: &[(&str, &str)]| {
            choose(20, |name| {
                let found = variables.iter().find(|(known, _)| *known == name);
                found.map(|(_, value)| (*value).to_owned())
            })
        };
        assert_eq!(choose(&[]), 0..20);
        assert_eq!(choose(&[("MOON_LONG", "1")]), 0..200);
        assert_eq!(choose(&[("MOON_LONG", "0")]), 0..20);
        assert_eq!(choose(&[("MOON_LONG", "1"), ("MOON_SEEDS", "3"), ("MOON_FIRST", "5")]), 5..8);
        assert_eq!(choose(&[("MOON_SEED", "7"), ("MOON_SEEDS", "3")]), 7..8);
    }

    #[test]
    fn failing_seed_is_named() {
        let failing = |seed| if seed == 3 { Err("broken".to_owned()) } else { Ok(()) };
        let panic = catch_unwind(|| run_all(0..10, failing)).unwrap_err();
        let text = panic.downcast_ref::<String>().unwrap();
        assert!(text.contains("MOON_SEED=3") && text.contains("broken"), "{text}");
    }
}
