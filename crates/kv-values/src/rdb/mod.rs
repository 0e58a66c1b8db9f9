//! RDB, the file format of Redis: its reader, its writer, and the payloads of `DUMP` and
//! `FUNCTION DUMP`.
//!
//! ```text
//!   "REDIS" version (4 digits), or "VALKEY" version (3 digits)
//!   records, each after a byte that says what it is:
//!     250 | name | value                 a remark, such as the version of the writer
//!     245 | code                         a library of functions
//!     254 | number                       the database of the next keys
//!     252 | time (8 bytes, ms)           when the next key expires; 253 has seconds in 4 bytes
//!     type | key | value                 a key
//!   255 | checksum of all before (8 bytes, 0 for none; since version 5)
//!
//!   string   length | bytes, or an integer of 1, 2 or 4 bytes, or compressed with LZF
//!   length   1, 2, 5 or 9 bytes; the two highest bits of the first say how many
//! ```
//!
//! The reader takes every version, and refuses a record that it does not know: a new version adds
//! records. Redis and Valkey give the types from 22 on and the record 243
//! different meanings, so the first word of the file decides. Arrays and the values of modules
//! are skipped and named.

mod checksum;

mod lzf;

mod source;

mod sink;

mod read;

mod values;

mod compact;

mod streams;

mod target;

mod write;

pub mod functions;

pub mod payload;

#[cfg(test)]
mod tests;

use checksum::checksum;
use lzf::expand;
pub use read::Part;
pub use source::{RdbError, Reader};
pub use streams::is_disputed;
pub use target::Target;
pub use values::Found;
pub use write::{Report, Writer};

/// The bytes that begin a record.
mod mark {
    /// Redis Enterprise writes it before a key.
    pub(crate) const LAST_USE: u8 = 107;
    /// Only Redis gives the opcode this meaning.
    pub(crate) const KEY_METADATA: u8 = 243;
    /// Only Valkey gives the opcode this meaning.
    pub(crate) const SLOT_IMPORT: u8 = 243;
    pub(crate) const SLOT: u8 = 244;
    pub(crate) const LIBRARY: u8 = 245;
    pub(crate) const EARLY_LIBRARY: u8 = 246;
    pub(crate) const MODULE: u8 = 247;
    pub(crate) const IDLE: u8 = 248;
    pub(crate) const FREQUENCY: u8 = 249;
    pub(crate) const REMARK: u8 = 250;
    pub(crate) const SIZES: u8 = 251;
    pub(crate) const ENDS_AT_MS: u8 = 252;
    pub(crate) const ENDS_AT: u8 = 253;
    pub(crate) const DATABASE: u8 = 254;
    pub(crate) const END: u8 = 255;
}
