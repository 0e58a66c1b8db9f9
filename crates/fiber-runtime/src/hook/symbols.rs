//! The list of the libc symbols that are defined, by family.
//!
//! Each family has a file or folder beside this one. Its `symbols.rs` defines the functions that
//! libc has, and its other files do the work. A definition first asks whether the caller is in a
//! fiber; if not, it makes the plain system call. A new symbol is listed in the `SYMBOLS` of its
//! family and described in `symbols.md`; a test compares the two.
//!
//! Outside simulations, functions that never wait need no hook. After `shutdown` the kernel wakes
//! the waiters as it does for threads: receives end with 0, sends with `EPIPE`, and `accept` with
//! `EINVAL`. The runtime asks the kernel about a new descriptor at its first wait, and forgets the
//! answer when the descriptor is closed. It keeps no copy of what `getsockopt` returns.

use super::self_test::Probe;

/// A symbol that is defined here.
pub(super) struct Symbol {
    /// The symbol's name, by which the linker finds it.
    pub(super) name: &'static str,
    /// The function's address. A reference to it takes the definition into the program.
    pub(super) address: *const (),
}

impl Symbol {
    pub(super) const fn new(name: &'static str, address: *const ()) -> Self {
        Symbol { name, address }
    }
}

// SAFETY: the addresses are of functions, which every thread may call.
unsafe impl Sync for Symbol {}

/// Every symbol that is defined, by kind.
pub(super) static TABLE: &[&[Symbol]] = &[
    super::socket::symbols::SYMBOLS,
    super::stream::symbols::SYMBOLS,
    super::readiness::symbols::SYMBOLS,
    super::descriptor::SYMBOLS,
    super::closing::SYMBOLS,
    super::time::symbols::SYMBOLS,
    super::futex::symbols::SYMBOLS,
    #[cfg(not(target_feature = "crt-static"))]
    super::condition::symbols::SYMBOLS,
    #[cfg(not(target_feature = "crt-static"))]
    super::mutex::symbols::SYMBOLS,
    super::process::symbols::SYMBOLS,
    super::lock::symbols::SYMBOLS,
    #[cfg(not(target_feature = "crt-static"))]
    super::name::symbols::SYMBOLS,
    super::destructor::SYMBOLS,
    #[cfg(not(target_feature = "crt-static"))]
    super::exit::SYMBOLS,
    super::transfer::symbols::SYMBOLS,
];

/// Whether the call is a fiber's. If not, a self test that is running learns that the call arrived
/// here.
#[inline]
pub(super) fn in_fiber(probe: Probe) -> bool {
    super::is_cooperative() || {
        probe.arrived();
        false
    }
}
