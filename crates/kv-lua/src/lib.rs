//! Lua 5.1.5 with guards for untrusted scripts, and the calls that every script makes between Rust
//! and Lua, on Lua's C API. `mlua` owns the virtual machine and does all the rest.
//!
//! `build.rs` compiles Lua. `FAULTS.md` lists its published faults, with their guards and tests.
//! Only a build script can set C flags for every build, and its macros put the time limit into
//! Lua's C loops without a copy of the sources. So no function needs a bound that Redis lacks.
//!
//! ```text
//!   Runner::run ─► enter ─► script ─► redis.call ─► serve ─► Host::answer
//!        └─► Value                                    └─► replies::push
//! ```
//!
//! # Soundness
//! Lua raises an error with `longjmp`, and each call of its API that allocates may raise one. So
//! there are two kinds of functions here:
//!
//! - A *raising* function runs below `lua_pcall` and may use the whole API. It owns no value with a
//!   destructor, cannot panic, and calls no code of this crate's user.
//! - Any other function uses only the calls that raise nothing. If Lua has called it, it catches
//!   panics. `lua_checkstack` is such a call in the Lua that `mlua` builds.
//!
//! A C function begins with 20 free slots on its stack. A comment mentions room only where that is
//! not enough.
//!
//! **This crate is internal**, and any release may change it.

mod runner;

mod gateway;

mod replies;

mod reader;

mod errors;

mod pace;

mod shape;

mod stack;

pub use errors::{Ending, function, protected_call};
pub use gateway::{Argument, Gateway, Host, Request};
pub use pace::{Meter, limit};
pub use reader::{Field, Table, Value};
pub use replies::Answer;
pub use runner::{Job, Outcome, Runner};
