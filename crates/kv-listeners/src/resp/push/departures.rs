//! Finds out whether a client has left, right before it is sent what its blocking pop has taken.
//!
//! One commit serves many clients, so the ready connections of a worker share one system call.
//! That comes after all of them have their replies. A client that closes between that call and the
//! write loses its element, as does one whose close is still on the network.

use std::cell::{OnceCell, RefCell};
use std::ptr;
use std::rc::{Rc, Weak};
use std::time::Instant;

use fiber_runtime::time;
use kv_node::group::{RequestIds, Sockets};
use kv_values::tunable::Tunable;

/// With fewer other fibers ready to run, a connection checks its socket alone.
const MIN_READY: Tunable = Tunable::new(2, &[2, 0]);

thread_local! {
    /// The check that connections of this worker may join.
    static OPEN: RefCell<Weak<Check>> = const { RefCell::new(Weak::new()) };
}

struct Check {
    /// Distinguishes the nodes that share a worker. It is only compared.
    sockets: *const Sockets,
    request_ids: RefCell<RequestIds>,
    result: OnceCell<Found>,
}

enum Found {
    AllPresent { at: Instant },
    OneHasLeft,
}

/// Whether the client of a request has closed its connection before this call. It may yield.
pub(super) fn has_left(sockets: &Sockets, request_id: u64) -> bool {
    let check = match OPEN.with_borrow(Weak::upgrade).filter(|check| check.takes(sockets)) {
        Some(check) => check,
        None if fiber_runtime::ready_fibers() < MIN_READY.get() => return sockets.has_left(request_id),
        None => Rc::new(Check { sockets, request_ids: RefCell::default(), result: OnceCell::new() }),
    };
    OPEN.set(Rc::downgrade(&check));
    check.request_ids.borrow_mut().push(request_id);
    fiber_runtime::yield_now();
    let now = time::now();
    let found = check.result.get_or_init(|| match sockets.has_any_left(&check.request_ids.borrow()) {
        true => Found::OneHasLeft,
        false => Found::AllPresent { at: now },
    });
    match found {
        Found::AllPresent { at } if now < *at + Sockets::MAX_CHECK_AGE => false,
        _ => sockets.has_left(request_id),
    }
}

impl Check {
    fn takes(&self, sockets: &Sockets) -> bool {
        ptr::eq(self.sockets, sockets)
            && self.result.get().is_none()
            && self.request_ids.borrow().len() < Sockets::MAX_CHECKED
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use fiber_runtime::net::TcpListener;
    use fiber_runtime::sync::Barrier;
    use fiber_runtime::{Runtime, spawn_local};
    use kv_process::net::stream::Stream;
    use kv_process::runtime;

    use super::*;

    /// Returns whether each of four clients has left, by one shared check. `before` runs before it,
    /// and `between` after the first result. They get the streams of the node.
    fn check_four(before: fn(&mut Vec<Arc<Stream>>), between: fn(&mut Vec<Arc<Stream>>)) -> [bool; 4] {
        runtime::start(Runtime::builder().workers(1)).unwrap().block_on(move || {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let port = listener.local_addr().unwrap().port();
            let deadline = time::now() + Duration::from_secs(60);
            let sockets = Rc::new(Sockets::default());
            let streams = Rc::new(RefCell::new(Vec::new()));
            for request_id in 0..4 {
                let stream = Arc::new(Stream::connect("127.0.0.1", port, None, deadline).unwrap());
                sockets.insert(request_id, Arc::downgrade(&stream));
                streams.borrow_mut().push(stream);
            }
            before(&mut streams.borrow_mut());
            let replies = Rc::new(Barrier::new(5));
            let connections = [0, 1, 2, 3].map(|request_id| {
                let (sockets, streams) = (Rc::clone(&sockets), Rc::clone(&streams));
                let replies = Rc::clone(&replies);
                spawn_local(move || {
                    replies.wait();
                    let has_left = has_left(&sockets, request_id);
                    if request_id == 0 {
                        assert_eq!(OPEN.with_borrow(Weak::strong_count), 3, "the others share the check");
                        between(&mut streams.borrow_mut());
                    }
                    has_left
                })
            });
            fiber_runtime::yield_now();
            replies.wait();
            connections.map(|connection| connection.join().unwrap())
        })
    }

    #[test]
    fn only_the_client_that_has_left_is_reported() {
        assert_eq!(check_four(|_| (), |_| ()), [false; 4]);
        assert_eq!(check_four(|streams| drop(streams.remove(2)), |_| ()), [false, false, true, false]);
    }

    #[test]
    fn a_connection_that_runs_late_checks_again() {
        let leave_and_work = |streams: &mut Vec<Arc<Stream>>| {
            streams.remove(1);
            let until = Instant::now() + Sockets::MAX_CHECK_AGE;
            while Instant::now() < until {}
        };
        assert_eq!(check_four(|_| (), leave_and_work), [false, true, false, false]);
    }
}
