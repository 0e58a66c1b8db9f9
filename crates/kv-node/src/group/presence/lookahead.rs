//! `Lookahead`: checks the sockets of the next clients of a queue together with the first one.
//!
//! The result holds for one batch of the executor, because all its pushes have arrived before. It
//! also expires after [`Sockets::MAX_CHECK_AGE`]: a script may take long, and an entry cannot be
//! given back once its consumer group has read further.

use std::time::Instant;

use super::{RequestIds, Sockets};

#[derive(Default)]
pub(super) struct Lookahead {
    /// The clients that were checked ahead, and are not served yet.
    present: RequestIds,
    /// When `present` expires.
    expires: Option<Instant>,
    /// The number of clients that this batch has asked about.
    asked: usize,
    /// The number of clients that the last batch with any has asked about.
    expected: usize,
    /// A client has left, and would spoil further checks of this batch.
    is_off: bool,
}

impl Lookahead {
    pub(super) fn begin_batch(&mut self) {
        if self.asked > 0 {
            *self = Lookahead { expected: self.asked, ..Lookahead::default() };
        }
    }

    /// Returns whether a client has left. `queue` has the clients that may be served next.
    pub(super) fn check(
        &mut self,
        request_id: u64,
        queue: impl Iterator<Item = u64>,
        now: Instant,
        has_any_left: impl Fn(&[u64]) -> bool,
    ) -> bool {
        self.asked += 1;
        if self.present.is_empty() || self.expires <= Some(now) {
            self.present.clear();
            self.expires = Some(now + Sockets::MAX_CHECK_AGE);
        }
        if let Some(index) = self.present.iter().position(|it| *it == request_id) {
            self.present.swap_remove(index);
            return false;
        }
        let next = queue.filter(|other| *other != request_id).take(self.room());
        let checked: RequestIds = [request_id].into_iter().chain(next).collect();
        if has_any_left(&checked) {
            self.is_off = true;
            return checked.len() == 1 || has_any_left(&[request_id]);
        }
        self.present.extend_from_slice_copy(&checked[1..]);
        false
    }

    /// The number of clients that may be checked ahead now.
    fn room(&self) -> usize {
        // A batch serves about as many as the last one. Beyond that, the guess doubles.
        let to_come = if self.is_off { 0 } else { self.expected.abs_diff(self.asked) };
        to_come.min(Sockets::MAX_CHECKED - 1).saturating_sub(self.present.len())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Serves `clients` in one batch. Returns the number of sockets in each check.
    fn serve(lookahead: &mut Lookahead, clients: impl Iterator<Item = u64>, gone: Option<u64>) -> Vec<usize> {
        let checks = RefCell::new(Vec::new());
        let now = Instant::now();
        lookahead.begin_batch();
        for client in clients {
            let has_left = lookahead.check(client, client.., now, |some| {
                checks.borrow_mut().push(some.len());
                gone.is_some_and(|gone| some.contains(&gone))
            });
            assert_eq!(has_left, Some(client) == gone, "client {client}");
        }
        checks.take()
    }

    #[test]
    fn a_batch_checks_as_many_clients_at_once_as_the_last_one_has_served() {
        let mut lookahead = Lookahead::default();
        let checks = [10, 10, 0, 1, 1].map(|count| serve(&mut lookahead, 0..count, None));
        assert_eq!(checks, [&[2, 4, 8][..], &[10], &[], &[10], &[1]]);
    }

    #[test]
    fn a_client_that_leaves_between_two_batches_is_noticed_and_spoils_one_check() {
        let mut lookahead = Lookahead { expected: 10, ..Lookahead::default() };
        assert_eq!(serve(&mut lookahead, 0..4, None), [10]);
        assert_eq!(serve(&mut lookahead, 4..8, Some(6)), [4, 1, 1, 1, 1]);
    }

    #[test]
    fn a_client_that_leaves_during_a_long_operation_of_the_batch_is_noticed() {
        let mut lookahead = Lookahead { expected: 10, ..Lookahead::default() };
        let began = Instant::now();
        assert!(!lookahead.check(0, 0.., began, |_| false));
        assert!(lookahead.check(1, 1.., began + Sockets::MAX_CHECK_AGE, |some| some.contains(&1)));
    }

    #[test]
    fn pushes_to_many_queues_check_few_sockets_in_vain() {
        let checks = serve(&mut Lookahead::default(), (0..10_000).step_by(100), None);
        assert_eq!(checks.iter().sum::<usize>(), 100 + Sockets::MAX_CHECKED - 1);
    }
}
