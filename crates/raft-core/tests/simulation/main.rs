//! Thousands of faulty runs, each from one seed: of [bare cores](cores), of [whole
//! replicas](replicas), and of replicas in [zones].
//!
//! `MOON_SEED=n` runs that seed alone, `MOON_SEEDS=n` runs `n` seeds, and `MOON_LONG=1` ten times
//! the usual number.
#![allow(clippy::unwrap_used, reason = "a test says what it expects by unwrapping it")]

mod cores;
mod replicas;
mod zones;
