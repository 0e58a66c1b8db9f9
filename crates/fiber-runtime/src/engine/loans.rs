//! `Loans` gives each spare worker to at most one [stage](crate::run_stage).
//!
//! A loan expires, and is not given back: its stage may wait for its next batch for ever.

use std::time::{Duration, Instant};

use crate::spin::Spin;

/// The first workers are never lent. A small runtime has none to spare.
const KEPT_WORKERS: usize = 2;

/// How long a loan lasts after a large batch.
const TERM: Duration = Duration::from_secs(1);

/// For each worker, the end of its last loan.
pub(crate) struct Loans(Spin<Box<[Option<Instant>]>>);

/// The right to run on a worker. Its end identifies it, because the next loan ends later.
#[derive(Debug)]
pub(crate) struct Loan {
    pub(crate) worker: usize,
    end: Instant,
}

impl Loan {
    pub(crate) fn lasts(&self, now: Instant) -> bool {
        now < self.end
    }
}

impl Loans {
    pub(crate) fn new(workers: usize) -> Loans {
        Loans(Spin::new(vec![None; workers].into()))
    }

    /// Lends the last free worker to a stage of the worker `own`. The first ones are the busiest.
    pub(crate) fn borrow(&self, own: usize, now: Instant) -> Option<Loan> {
        self.0.lock(|ends| {
            let is_free = |worker: &usize| *worker != own && ends[*worker].is_none_or(|end| end <= now);
            let worker = (KEPT_WORKERS..ends.len()).rfind(is_free)?;
            Some(Loan { worker, end: *ends[worker].insert(now + TERM) })
        })
    }

    /// Extends a loan, also one that has expired. Returns false if another stage has its worker.
    pub(crate) fn extend(&self, loan: &mut Loan, now: Instant) -> bool {
        self.0.lock(|ends| {
            let is_held = ends[loan.worker] == Some(loan.end);
            if is_held {
                loan.end = *ends[loan.worker].insert(now + TERM);
            }
            is_held
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_spare_worker_is_lent_once() {
        let now = Instant::now();
        for (workers, own, expected) in [(1, 0, &[][..]), (2, 0, &[]), (4, 0, &[3, 2]), (5, 3, &[4, 2])] {
            let loans = Loans::new(workers);
            let lent = std::iter::from_fn(|| loans.borrow(own, now)).map(|loan| loan.worker);
            assert_eq!(Vec::from_iter(lent), expected, "{workers} workers");
        }
    }

    #[test]
    fn a_worker_goes_to_another_stage_only_after_its_loan_has_expired() {
        let (loans, start) = (Loans::new(3), Instant::now());
        let mut first = loans.borrow(0, start).unwrap();
        assert!(first.lasts(start + TERM / 2) && !first.lasts(start + TERM));
        assert!(loans.extend(&mut first, start + TERM));
        assert!(loans.borrow(0, start + TERM * 3 / 2).is_none());
        let mut second = loans.borrow(0, start + TERM * 2).unwrap();
        assert!(!loans.extend(&mut first, start + TERM * 2));
        assert!(loans.extend(&mut second, start + TERM * 2));
    }
}
