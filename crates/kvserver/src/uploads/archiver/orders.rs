//! `Orders`: the requests of `kvctl archive base`. They have rising numbers, and one base serves
//! all that were made before its upload began.

use kv_archive::calls::Order;
use raft_core::core::Index;

#[derive(Debug, Default)]
pub(super) struct Orders {
    /// The highest number so far, and the highest for which an upload has begun.
    made: u64,
    begun: u64,
    /// The last entry of the base for `begun`, until a listing shows it in a range.
    uploaded: Option<Index>,
    /// The highest number that has ended, and how.
    ended: Option<(u64, Order)>,
}

impl Orders {
    /// Makes an order, or looks at the one with `number`.
    pub(super) fn ask(&mut self, number: Option<u64>) -> Order {
        match (number, &self.ended) {
            (None, _) => {
                self.made += 1;
                Order::Open(self.made)
            }
            (Some(number), _) if number > self.made => Order::Redirect,
            (Some(number), Some((ended, order))) if number <= *ended => order.clone(),
            (Some(number), _) => Order::Open(number),
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.begun < self.made && self.uploaded.is_none()
    }

    /// Returns whether the upkeep that begins must upload a base.
    pub(super) fn begin(&mut self) -> bool {
        let is_waiting = self.is_waiting();
        if is_waiting {
            self.begun = self.made;
        }
        is_waiting
    }

    /// Notes the end of an upkeep: the base that it has uploaded, and the one that it has found.
    pub(super) fn note(&mut self, uploaded: Option<Index>, found: Option<Index>) {
        let is_open = self.begun > self.ended.as_ref().map_or(0, |(number, _)| *number);
        match self.uploaded.zip(found).filter(|(uploaded, found)| found >= uploaded) {
            Some((_, found)) => self.end(Order::Done(found)),
            None if is_open => self.uploaded = uploaded.or(self.uploaded),
            None => {}
        }
    }

    /// Ends the orders whose upload has begun.
    pub(super) fn end(&mut self, outcome: Order) {
        if self.ended.as_ref().is_none_or(|(number, _)| *number < self.begun) {
            self.ended = Some((self.begun, outcome));
        }
        self.uploaded = None;
    }

    /// Ends all orders.
    pub(super) fn end_all(&mut self, outcome: Order) {
        self.begun = self.made;
        self.end(outcome);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_is_done_only_by_a_base_that_was_begun_after_it_and_is_listed() {
        let mut orders = Orders::default();
        assert!(!orders.begin());
        assert_eq!(orders.ask(None), Order::Open(1));
        orders.note(Some(5), Some(2));
        orders.note(None, Some(5));
        assert_eq!(orders.ask(Some(1)), Order::Open(1));
        assert!(orders.begin());
        orders.note(Some(9), Some(5));
        assert_eq!([orders.ask(Some(1)), orders.ask(None)], [Order::Open(1), Order::Open(2)]);
        assert!(!orders.begin());
        orders.note(None, Some(9));
        assert_eq!(
            [1, 2, 3].map(|it| orders.ask(Some(it))),
            [Order::Done(9), Order::Open(2), Order::Redirect]
        );
        assert!(orders.begin());
        orders.end(Order::Failed("full".to_owned()));
        assert_eq!(orders.ask(Some(2)), Order::Failed("full".to_owned()));
    }
}
