//! `Items`: a queue whose first item lies in the queue itself.
//!
//! A quiet connection queues one frame at a time. An allocation for that frame would be one more
//! miss of the CPU's cache for each call.

use std::collections::VecDeque;

/// Items with their sizes, in order: `first` if there is one, and then `rest`.
pub(crate) struct Items<T> {
    first: Option<(T, usize)>,
    rest: VecDeque<(T, usize)>,
}

impl<T> Items<T> {
    pub(crate) fn new() -> Items<T> {
        Items { first: None, rest: VecDeque::new() }
    }

    pub(super) fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.rest.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub(super) fn push_back(&mut self, item: (T, usize)) {
        if self.is_empty() {
            self.first = Some(item);
        } else {
            self.rest.push_back(item);
        }
    }

    pub(super) fn push_front(&mut self, item: (T, usize)) {
        if let Some(second) = self.first.replace(item) {
            self.rest.push_front(second);
        }
    }

    #[inline]
    pub(crate) fn pop_front(&mut self) -> Option<(T, usize)> {
        if self.first.is_some() { self.first.take() } else { self.rest.pop_front() }
    }
}
