//! How fibers are kept from using the same state of `rayon` for their thread.
//!
//! A thread outside of a pool gives rayon a job with the address of a latch that is in its
//! thread-locals, then wakes a thread of the pool, and then waits for the latch. Other threads set
//! it, so its bytes cannot be exchanged, and two fibers of a thread must not use it at once. So a
//! fiber has to keep its worker from the job to the end of the wait. Nothing in memory shows that a
//! fiber is between those two points. But waking a thread takes a lock, and the functions that do
//! so can be recognised by their symbols.
//!
//! A thread of a pool that drives a worker (`use_caller`) has one place to sleep, and expects that
//! its jobs are nested. So its fibers sleep as the thread would. rayon yields before it sleeps, and
//! these yields must not lead to other fibers either. Yields inside the jobs may.

use std::io;
use std::ops::Range;

use super::Map;
use super::elf::{Symbol, SymbolTable, is_named};
use super::functions::functions;

/// A pointer to the pool's record of the thread; null outside of a pool.
const POOL_THREAD: &str = "rayon_core::registry::WORKER_THREAD_STATE";

/// A part of the symbols of the functions that wait for locks of a pool, those of the module
/// `rayon_core::sleep`. It is the same in both ways in which rustc makes symbols.
const SLEEPING: &[u8] = b"10rayon_core5sleep";

/// A part of the symbol of the function that looks for work, and yields before it sleeps.
const SEARCHING: &[u8] = b"15wait_until_cold";

/// The functions and the thread-local, in a program that has `rayon`.
pub(super) struct Rayon {
    /// Addresses of functions in the running program.
    sleeping: Vec<Range<usize>>,
    searching: Vec<Range<usize>>,
    /// The offset of [`POOL_THREAD`].
    pool_thread: usize,
}

impl Rayon {
    /// `base` is the difference between addresses in memory and in the file.
    pub(super) fn find(symbols: &[Symbol], table: &SymbolTable, base: usize) -> io::Result<Option<Rayon>> {
        let Some(symbol) = symbols.iter().find(|symbol| is_named(&symbol.name, POOL_THREAD)) else {
            return Ok(None);
        };
        Ok(Some(Rayon {
            sleeping: functions(table, SLEEPING, base)?,
            searching: functions(table, SEARCHING, base)?,
            pool_thread: symbol.offset,
        }))
    }
}

/// The addresses of the functions in which `rayon` waits for a thread of a pool, or to be woken. A
/// fiber must not leave its worker in them.
pub(crate) fn rayon_sleep_functions() -> &'static [Range<usize>] {
    Map::get().and_then(|map| map.rayon.as_ref()).map_or(&[], |rayon| &rayon.sleeping)
}

/// The addresses of the functions in which a thread of a pool yields while it looks for work. None
/// on other threads.
pub(crate) fn rayon_search_functions() -> &'static [Range<usize>] {
    let Some((map, rayon)) = Map::get().and_then(|map| Some((map, map.rayon.as_ref()?))) else { return &[] };
    let pool_thread = map.block().wrapping_add(rayon.pool_thread).cast::<*const ()>();
    // SAFETY: a pointer in this thread's block, which only this thread writes, through a `Cell`.
    if unsafe { pool_thread.read_volatile() }.is_null() { &[] } else { &rayon.searching }
}
