//! Finds the functions by whose frames the runtime recognises what a fiber is doing, and the
//! static in which `std` notes an exit.

use std::ops::{Deref, Range};
use std::ptr;
use std::sync::OnceLock;

use super::functions::{FUNCTION_TYPE, STATIC_TYPE};
use super::{ANCHOR, elf};
use crate::engine::fiber::plain_calls::disabled;
use crate::engine::stack::frames;

/// A function of `std` or of another library.
#[derive(Clone, Copy)]
pub(crate) enum Function {
    /// `thread::scope`.
    ThreadScope,
    /// `LocalKey::try_with`, which every use of a thread-local calls.
    Borrower,
    /// The caller of the initialiser of a thread-local.
    Initialiser,
    /// The caller of the initialiser of a `Once`, a `OnceLock` or a `LazyLock`.
    Once,
    /// The caller of the initialiser of a cell of the crate `once_cell`.
    OnceCell,
}

/// The addresses of all copies of a function, in ascending order.
pub(crate) struct Addresses(Vec<Range<usize>>);

impl Function {
    /// Returns where the function is, as far as the compiler has not inlined it. The first call
    /// reads the symbols of the program.
    pub(crate) fn addresses(self) -> &'static Addresses {
        static FOUND: [OnceLock<Addresses>; 5] = [const { OnceLock::new() }; 5];

        let find = || {
            let mut found = symbols(FUNCTION_TYPE, self.part_of_symbol());
            found.sort_unstable_by_key(|function| function.start);
            Addresses(found)
        };
        disabled(|| FOUND[self as usize].get_or_init(find))
    }

    fn part_of_symbol(self) -> &'static [u8] {
        match self {
            Function::ThreadScope => b"3std6thread6scoped5scope",
            Function::Borrower => b"8try_with",
            Function::Initialiser => b"16get_or_init_slow",
            Function::Once => b"4Once4call",
            Function::OnceCell => b"18initialize_or_wait",
        }
    }
}

/// Returns the address of the static in which `std` notes the thread that exits, if the program has
/// its symbol.
pub(crate) fn exiting_thread() -> Option<usize> {
    match &disabled(|| symbols(STATIC_TYPE, b"18unique_thread_exit17EXITING_THREAD_ID"))[..] {
        [only] if only.len() == size_of::<usize>() => Some(only.start),
        _ => None,
    }
}

fn symbols(wanted: u8, part: &[u8]) -> Vec<Range<usize>> {
    let module = elf::module_of(ANCHOR.with(|anchor| ptr::from_ref(anchor).addr()));
    module.ok().and_then(|it| it.addresses(wanted, part)).unwrap_or_default()
}

impl Addresses {
    /// Returns the copy that contains `address`.
    pub(crate) fn find(&self, address: usize) -> Option<&Range<usize>> {
        let after = self.0.partition_point(|function| function.start <= address);
        self.0[..after].last().filter(|function| function.contains(&address))
    }

    /// Returns the innermost copy that the calling fiber is in.
    pub(crate) fn entered(&self) -> Option<&Range<usize>> {
        let mut entered = None;
        frames::walk(|frame| {
            entered = self.find(frame.ip().addr());
            entered.is_none()
        });
        entered
    }
}

impl Deref for Addresses {
    type Target = [Range<usize>];

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}
