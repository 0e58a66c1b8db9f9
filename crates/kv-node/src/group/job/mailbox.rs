//! What a job and its client share. The executor takes the job or the client takes it
//! back, whichever comes first, and the client gets one value. A `oneshot` channel with a flag
//! beside it would take two allocations.
//!
//! A client that has given up may still be unparked, which every caller of `park` must allow for.

use std::sync::Arc;
use std::thread::Thread;
use std::time::Instant;

use fiber_runtime::sync::Spin;
use fiber_runtime::sync::channel::RecvTimeoutError;
use fiber_runtime::{Fiber, Wake};

struct Mailbox<V> {
    is_taken: bool,
    /// The sender is gone.
    is_closed: bool,
    value: Option<V>,
    client: Option<Client>,
}

enum Client {
    Fiber(Fiber),
    Thread(Thread),
}

/// The job's end. `None` once the client has been woken.
pub(super) struct Sender<V>(Option<Arc<Spin<Mailbox<V>>>>);

/// The client's end.
pub(super) struct Receiver<V>(Arc<Spin<Mailbox<V>>>);

#[inline]
pub(super) fn new<V>() -> (Sender<V>, Receiver<V>) {
    let shared =
        Arc::new(Spin::new(Mailbox { is_taken: false, is_closed: false, value: None, client: None }));
    (Sender(Some(Arc::clone(&shared))), Receiver(shared))
}

/// Returns whether the caller is the first to take the job.
fn take<V>(shared: &Spin<Mailbox<V>>) -> bool {
    shared.lock(|mailbox| !std::mem::replace(&mut mailbox.is_taken, true))
}

impl<V> Sender<V> {
    /// Returns whether the client still waits. From now on it cannot take the job back.
    pub(super) fn take(&self) -> bool {
        self.0.as_deref().is_some_and(take)
    }

    #[inline]
    pub(super) fn send(mut self, value: V) {
        self.close(Some(value));
    }

    #[inline]
    fn close(&mut self, value: Option<V>) {
        let Some(shared) = self.0.take() else { return };
        let client = shared.lock(|mailbox| {
            mailbox.is_closed = true;
            mailbox.value = value;
            mailbox.client.take()
        });
        match client {
            Some(Client::Fiber(fiber)) => fiber.unpark(),
            Some(Client::Thread(thread)) => thread.unpark(),
            None => {}
        }
    }
}

impl<V> Drop for Sender<V> {
    #[inline]
    fn drop(&mut self) {
        self.close(None);
    }
}

impl<V> Receiver<V> {
    /// Takes the job back. Returns false if the executor has it.
    pub(super) fn take_back(&self) -> bool {
        take(&self.0)
    }

    /// # Errors
    /// The job was dropped, or `deadline` has passed.
    #[inline]
    pub(super) fn recv_until(&self, deadline: Instant) -> Result<V, RecvTimeoutError> {
        let mut wake = Wake::Unparked;
        loop {
            let received = self.0.lock(|mailbox| {
                if !mailbox.is_closed {
                    mailbox.client.get_or_insert_with(Client::current);
                }
                mailbox.is_closed.then(|| mailbox.value.take())
            });
            match received {
                Some(value) => return value.ok_or(RecvTimeoutError::Closed),
                None if wake == Wake::TimedOut => return Err(RecvTimeoutError::Timeout),
                None => wake = fiber_runtime::park_until(Some(deadline)),
            }
        }
    }
}

impl Client {
    #[inline]
    fn current() -> Client {
        fiber_runtime::try_current().map_or_else(|| Client::Thread(std::thread::current()), Client::Fiber)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use fiber_runtime::time;

    use super::*;

    #[test]
    fn only_one_side_takes_the_job() {
        let (sender, receiver) = new::<()>();
        assert!(sender.take() && !receiver.take_back());
        let (sender, receiver) = new::<()>();
        assert!(receiver.take_back() && !sender.take());
    }

    #[test]
    fn a_fiber_gets_the_value_before_and_during_its_wait() {
        crate::testing::simulation(0).run(|| {
            let deadline = time::now() + Duration::from_secs(1);
            let (sender, receiver) = new();
            sender.send(1);
            assert_eq!(receiver.recv_until(deadline), Ok(1));

            let (sender, receiver) = new();
            let late = fiber_runtime::spawn(move || {
                time::sleep(Duration::from_millis(1500));
                sender.send(2);
            });
            assert_eq!(receiver.recv_until(deadline), Err(RecvTimeoutError::Timeout));
            assert_eq!(receiver.recv_until(deadline + Duration::from_secs(1)), Ok(2));
            late.join().unwrap();
        });
    }

    #[test]
    fn a_wait_ends_by_the_deadline_the_value_or_the_end_of_the_job() {
        let soon = || time::now() + Duration::from_millis(5);
        let late = || time::now() + Duration::from_secs(3600);
        let (sender, receiver) = new();
        std::thread::current().unpark();
        assert_eq!(receiver.recv_until(soon()), Err(RecvTimeoutError::Timeout));
        std::thread::spawn(move || sender.send(7));
        assert_eq!(receiver.recv_until(late()), Ok(7));

        let (sender, receiver) = new::<u8>();
        std::thread::spawn(move || drop(sender));
        assert_eq!(receiver.recv_until(late()), Err(RecvTimeoutError::Closed));
    }
}
