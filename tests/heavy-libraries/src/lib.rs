//! What the tests of blocking libraries share: fibers that wait on one worker, and the servers that
//! make them wait.
#![deny(unsafe_code)]

pub mod mariadb;
pub mod mosquitto;
pub mod one_worker;
pub mod runtime;
mod server;
pub mod slow;

/// Any error of a library.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
