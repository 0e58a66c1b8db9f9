//! Thread-locals of libraries that each fiber has for itself, and the names of those that were
//! found.
//!
//! Each fiber has its own copy of three thread-locals of tokio. Blocking clients that are built on
//! tokio enter a runtime in each call, and tokio records that per thread. Each variable must be
//! proven sound, so each release of tokio needs a new review.

#[cfg(feature = "hook")]
mod exchange;

#[cfg(feature = "hook")]
pub(crate) use exchange::{
    Function, Parking, Private, exiting_thread, found, give_copied_handle, handle_of_thread,
    has_copied_handle, is_private, is_queue_node, keep, keep_copied_handle, queue_lock_functions,
    rayon_search_functions, rayon_sleep_functions, thread_owns_a_lock, with_spare_handle,
};
#[cfg(feature = "sim-std")]
pub(crate) use exchange::{begin_thread, can_begin_thread};

/// Lists the thread-locals of this program's libraries that each fiber has for itself, and those
/// that fibers share.
#[derive(Clone, Debug, Default)]
pub struct PrivateThreadLocals {
    /// Each fiber has its own of these.
    pub private: Vec<String>,
    /// The libraries' thread-locals that the fibers of a worker share, because they have not been
    /// reviewed yet.
    pub shared: Vec<String>,
}

/// Why fibers have no thread-locals of their own.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ThreadLocalsError {
    /// The crate was built without its feature `hook`, or for a C library that gives no way to do
    /// it.
    #[error("fiber-runtime was built without the means to give fibers thread-locals of their own")]
    NotBuilt,
    /// The program or shared object has no symbol table.
    #[error(
        "the program was stripped of its symbols: fibers share the thread-locals of libraries such as tokio"
    )]
    Stripped,
    /// The file that the program was started from cannot be read, or is not an ELF file of this
    /// machine's kind.
    #[error("the program's symbols cannot be read: {reason}")]
    Unreadable {
        /// The path and the error.
        reason: String,
    },
    /// The symbols are not those of the running program: its file was replaced.
    #[error("the symbols on disk are not those of the running program")]
    OtherProgram,
}

/// Which thread-locals of the libraries in this program each fiber has for itself: those of tokio,
/// so that blocking clients that are made of asynchronous ones (`postgres`) can be called by many
/// fibers of a worker at once.
///
/// # Errors
/// Fails if fibers have no such thread-locals. Each such call then keeps the worker to itself, or
/// panics with tokio's "Cannot start a runtime from within a runtime".
pub fn private_thread_locals() -> Result<PrivateThreadLocals, ThreadLocalsError> {
    #[cfg(feature = "hook")]
    return found();
    #[cfg(not(feature = "hook"))]
    Err(ThreadLocalsError::NotBuilt)
}
