//! Executes the commands in log entries of releases before 0.3.0. Stored logs and archives still
//! have such entries.

mod bits;
mod commands;
mod keys;
mod programs;
mod strings;

pub(crate) use programs::execute;
