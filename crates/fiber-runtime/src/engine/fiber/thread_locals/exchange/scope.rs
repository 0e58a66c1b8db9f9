//! Finds `std::thread::scope`. A simulation treats a wait inside it as a wait for its threads.

use std::ops::Range;
use std::ptr;
use std::sync::OnceLock;

use super::{ANCHOR, elf};
use crate::engine::fiber::plain_calls::disabled;

/// A part of the symbols of `std::thread::scope`.
const SCOPE: &[u8] = b"3std6thread6scoped5scope";

/// Returns the addresses of `std::thread::scope`, where the compiler has not inlined it.
pub(crate) fn thread_scope_functions() -> &'static [Range<usize>] {
    static FOUND: OnceLock<Vec<Range<usize>>> = OnceLock::new();

    let find = || elf::module_of(ANCHOR.with(|anchor| ptr::from_ref(anchor).addr())).ok()?.functions(SCOPE);
    disabled(|| FOUND.get_or_init(|| find().unwrap_or_default()))
}
