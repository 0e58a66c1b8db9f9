//! A panic in a command's function is an error for its client. Any other panic ends the node.

use std::any::Any;
use std::cell::{Cell, OnceCell};
use std::panic::{self, AssertUnwindSafe};
use std::rc::Rc;

use fiber_runtime::fiber_local;
use fiber_runtime::sim::is_simulated;

fiber_local! {
    /// Not a thread-local, because a long command lets other fibers run.
    static IS_IN_COMMAND: Rc<Cell<bool>> = Rc::default();
}

thread_local! {
    /// See [`uncontained`].
    static IS_FATAL: Cell<bool> = const { Cell::new(false) };
}

/// Contains many commands of one fiber, with one lookup of its flag.
#[derive(Default)]
pub struct Container(OnceCell<Rc<Cell<bool>>>);

impl Container {
    /// Returns the flag for [`contain_with`].
    #[inline]
    pub fn flag(&self) -> Rc<Cell<bool>> {
        Rc::clone(self.0.get_or_init(|| IS_IN_COMMAND.with(Rc::clone)))
    }
}

/// Runs a command's function. Returns `None` if it panics; the caller then undoes its changes.
#[inline]
pub fn contain<T>(function: impl FnOnce() -> T) -> Option<T> {
    IS_IN_COMMAND.with(|flag| contain_with(flag, function))
}

#[inline(always)]
pub fn contain_with<T>(is_in_command: &Cell<bool>, function: impl FnOnce() -> T) -> Option<T> {
    let outer = is_in_command.replace(true);
    let result = panic::catch_unwind(AssertUnwindSafe(function));
    is_in_command.set(outer);
    match result {
        Ok(value) => Some(value),
        Err(payload) if message(&*payload).is_some() && !is_simulated() && !IS_FATAL.get() => None,
        Err(payload) => panic::resume_unwind(payload),
    }
}

/// Runs a part of a command whose panic cannot be undone, and so ends the node. It must not wait.
#[inline(always)]
pub(crate) fn uncontained<T>(function: impl FnOnce() -> T) -> T {
    IS_FATAL.set(true);
    let result = function();
    IS_FATAL.set(false);
    result
}

/// For a panic hook: whether [`contain`] will catch this panic.
pub fn is_contained(payload: &(dyn Any + Send)) -> bool {
    IS_IN_COMMAND.try_with(|flag| flag.get()) == Ok(true) && message(payload).is_some() && !IS_FATAL.get()
}

/// The text of a panic. A cancellation has none.
pub fn message(payload: &(dyn Any + Send)) -> Option<&str> {
    payload.downcast_ref::<String>().map(String::as_str).or(payload.downcast_ref().copied())
}

/// A fault on purpose: once a test has set this word, a command with it panics when its function
/// has done its work.
#[cfg(feature = "sim")]
pub static FATAL_WORD: std::sync::OnceLock<&[u8]> = std::sync::OnceLock::new();

#[cfg(feature = "sim")]
#[inline]
pub fn provoke<W: AsRef<[u8]>>(words: impl IntoIterator<Item = W>) {
    if let Some(fatal) = FATAL_WORD.get() {
        assert!(words.into_iter().all(|word| word.as_ref() != *fatal), "provoked by a test");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_panic_within_an_uncontained_part_gets_through() {
        let fail = || panic!("on purpose");
        assert_eq!(contain(|| uncontained(|| fail)()), None::<()>);
        assert!(panic::catch_unwind(|| contain(|| uncontained(fail))).is_err());
    }
}
