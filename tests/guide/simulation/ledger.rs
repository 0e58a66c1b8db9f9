//! `Ledger`: the clients of the guide book seats for new guests, and note what they get.
//!
//! The bookings are linearizable if no seat is given twice, a guest keeps the seat, and each seat
//! is higher than all that were acknowledged before its booking began.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fiber_rpc::Bytes;
use fiber_runtime::sync::Spin;
use fiber_runtime::{spawn, time};
use raft_core::replica::{ProposeError, Replica};

use crate::draw::{pause, pick};
use crate::service::{Hall, book_at};

const CLIENTS: usize = 2;

const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Default)]
pub(crate) struct Ledger(Arc<Spin<State>>);

#[derive(Default)]
struct State {
    /// The addresses that clients know.
    addresses: Vec<SocketAddr>,
    /// The guest in each acknowledged seat.
    seats: BTreeMap<u64, String>,
    guests: u64,
    recoveries: u64,
}

/// A booking that has begun.
struct Booking {
    guest: String,
    highest_before: u64,
    recoveries_before: u64,
}

impl Ledger {
    /// Starts the clients. They run until the simulation ends.
    pub(crate) fn start_clients(&self) {
        for _ in 0..CLIENTS {
            let ledger = self.clone();
            let client = move || {
                loop {
                    pause(pick(&[1..20, 100..900, 100..900]));
                    ledger.book();
                }
            };
            spawn(client).detach();
        }
    }

    pub(crate) fn set_addresses(&self, addresses: Vec<SocketAddr>) {
        self.0.lock(|state| state.addresses = addresses);
    }

    fn book(&self) {
        let addresses = self.0.lock(|state| state.addresses.clone());
        self.book_at([(); 3].map(|()| pick(&addresses)));
    }

    /// Books a seat for a new guest, and returns whether that was acknowledged.
    pub(crate) fn book_at(&self, nodes: [SocketAddr; 3]) -> bool {
        let booking = self.0.lock(State::begin);
        let Some(seat) = book_at(nodes, &booking.guest) else { return false };
        let Booking { guest, highest_before, recoveries_before } = booking;
        tracing::debug!(guest, seat, "a seat is booked");
        self.0.lock(|state| {
            // The group before the recovery may have answered.
            if state.recoveries == recoveries_before {
                assert!(
                    seat > highest_before,
                    "bookings are lost: seat {seat} follows seat {highest_before}"
                );
                let other = state.seats.insert(seat, guest);
                assert!(other.is_none(), "seat {seat} is given twice");
            }
        });
        true
    }

    /// The highest acknowledged seat.
    pub(crate) fn highest(&self) -> u64 {
        self.0.lock(|state| state.highest())
    }

    /// Notes a recovery whose survivor is known to have the seats up to `kept`.
    pub(crate) fn note_recovery(&self, kept: u64) {
        self.0.lock(|state| {
            state.seats.retain(|seat, _| *seat <= kept);
            state.recoveries += 1;
        });
    }

    /// Books all guests again, and compares their seats in the state of `replica` with the ledger.
    pub(crate) fn compare(&self, replica: &Replica<Hall>) -> Result<(), ProposeError> {
        // In this order, guests that the node has lost do not get their seats back by chance.
        let (seats, guests): (Vec<u64>, Vec<Bytes>) = self.0.lock(|state| {
            state.seats.iter().rev().map(|(seat, guest)| (*seat, Bytes::from(guest.clone()))).unzip()
        });
        let found = replica.propose(guests, time::now() + CHECK_TIMEOUT)?;
        assert_eq!(found, seats, "bookings are lost: node {} has other seats", replica.id());
        Ok(())
    }
}

impl State {
    fn highest(&self) -> u64 {
        self.seats.last_key_value().map_or(0, |(seat, _)| *seat)
    }

    fn begin(&mut self) -> Booking {
        self.guests += 1;
        Booking {
            guest: format!("guest {}", self.guests),
            highest_before: self.highest(),
            recoveries_before: self.recoveries,
        }
    }
}
