//! The kernel, reached without libc: raw system calls by inline assembly, and `errno`.
//!
//! The runtime *defines* libc symbols (`recv`, `send`, ...) to make blocking code cooperative, so
//! neither the hooks nor the scheduler below them may call those symbols: they would arrive in the
//! hooks again. Everything here goes straight to the kernel and leaves `errno` alone.
//!
//! - [`raw`] is the one place with the `syscall` / `svc` instruction.
//! - [`calls`] wraps each call once and returns [`std::io::Result`].
//! - [`signals`] sends signals, and [`page`] has the size of a page.
//! - [`thread_blocks`](mod@thread_blocks) knows where the thread-locals of a thread are;
//!   [`thread_end`] has functions called at its end.
//! - [`loader`] knows whether a thread is inside the dynamic loader.
//! - [`memory_owner`] distinguishes a child of `vfork` from its parent.
//! - [`errno`] reads and writes the calling thread's `errno`, for hooks that must keep it exact.

pub(crate) mod calls;
pub(crate) mod errno;
#[cfg(feature = "sim-std")]
pub(crate) mod hash_keys;
#[cfg(feature = "hook")]
pub(crate) mod loader;
#[cfg(feature = "hook")]
mod memory_owner;
mod page;
pub(crate) mod raw;
pub(crate) mod signals;
mod thread_blocks;
pub(crate) mod thread_end;

pub(crate) use calls::*;
#[cfg(feature = "hook")]
pub(crate) use memory_owner::{claim_memory, is_child_in_our_memory};
pub(crate) use page::page_size;
#[cfg(any(feature = "hook", test))]
pub(crate) use raw::syscall6;
#[cfg(feature = "hook")]
pub(crate) use thread_blocks::{is_thread_local, remember_thread_blocks};
pub(crate) use thread_blocks::{peek, thread_blocks};
