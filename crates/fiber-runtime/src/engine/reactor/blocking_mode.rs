//! Caches whether a descriptor blocks, and for how long. A hooked call that has to wait asks the
//! kernel whether the descriptor is `O_NONBLOCK`, and what timeout its socket has. Later calls use
//! that answer while neither setting changes.
//!
//! Both settings belong to the open file, which duplicates, forked processes and receivers of
//! `SCM_RIGHTS` share, so a record of what was set by descriptor number would be wrong: setting it
//! through one number changes it for others. What is recorded is the kernel's answer, together with
//! the *epoch* in which it was given. The hooks of `fcntl`, `ioctl` and `setsockopt` begin a new
//! epoch after they have made any descriptor `O_NONBLOCK` or have changed any socket's timeout; an
//! answer of an earlier epoch is discarded.
//!
//! ```text
//!   fiber that waits                        thread that changes
//!   epoch = load (Acquire)                  fcntl(F_SETFL, O_NONBLOCK)
//!   ask the kernel                          epoch += 1 (Release)
//!   record the answer with that epoch       returns: code after this point sees the new epoch
//! ```
//! An answer with the new epoch was given after the change. An answer with the old epoch may
//! predate the change. It is used until the changing call returns, as if the waiting call had begun
//! first.
//!
//! Only the answer that a descriptor blocks is recorded, so clearing `O_NONBLOCK` need not begin an
//! epoch.
//!
//! The cache misses a change that a raw system call makes without libc, or that another process
//! makes to a shared open file. If a fiber has already waited for the descriptor, its calls then go
//! on blocking the fiber until the next epoch.

use std::os::fd::RawFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::{Interest, table};
use crate::engine::scheduler::worker::Worker;

/// The current epoch. It begins at 1, because 0 marks an entry without an answer.
static EPOCH: AtomicU64 = AtomicU64::new(1);

/// The kernel's answers about one direction of a descriptor that blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct BlockingMode {
    epoch: u64,
    /// The value of `SO_RCVTIMEO` or `SO_SNDTIMEO`. `None` means that calls wait for ever.
    timeout: Option<Duration>,
}

/// Begins a new epoch. Call it after a descriptor has been made `O_NONBLOCK`, or has got another
/// timeout.
pub(crate) fn changed() {
    // Release pairs with the Acquire in `timeout`: a thread that sees the new epoch sees the change
    // when it asks the kernel.
    EPOCH.fetch_add(1, Ordering::Release);
}

/// Returns how long a call of the calling fiber may wait for `fd`, where `None` is for ever. `ask`
/// gets that from the kernel, and returns an error for a descriptor that does not block. Errors are
/// not cached.
pub(crate) fn timeout<E>(
    fd: RawFd,
    interest: Interest,
    ask: impl FnOnce() -> Result<Option<Duration>, E>,
) -> Result<Option<Duration>, E> {
    // Acquire pairs with the Release in `changed`. The epoch and the generation are read before the
    // kernel is asked, because the number may belong to another file by the time it answers.
    let epoch = EPOCH.load(Ordering::Acquire);
    let generation = table::entry(fd).map(table::Entry::generation);
    let known = Worker::with_current_fiber(|worker, _| worker.blocking_mode(fd, interest)).flatten();
    if let Some(blocking_mode) = known.filter(|blocking_mode| blocking_mode.epoch == epoch) {
        return Ok(blocking_mode.timeout);
    }
    let timeout = ask()?;
    if let Some(generation) = generation {
        let blocking_mode = BlockingMode { epoch, timeout };
        Worker::with_current_fiber(|worker, _| {
            worker.set_blocking_mode((fd, generation), interest, blocking_mode)
        });
    }
    Ok(timeout)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::os::fd::AsRawFd;
    use std::time::Duration;

    use super::{Interest, Worker, changed, timeout};
    use crate::Runtime;
    use crate::engine::reactor;

    #[test]
    fn the_kernel_is_asked_once_an_epoch_for_each_direction_of_each_file() {
        const LONG: Option<Duration> = Some(Duration::from_secs(60));

        let runtime = crate::testing::start(Runtime::builder().workers(1)).unwrap();
        runtime.block_on(|| {
            let (one, other) = std::io::pipe().unwrap();
            let asked = Cell::new(0);
            let ask = |fd: &dyn AsRawFd, interest| {
                let answer = || {
                    asked.set(asked.get() + 1);
                    Ok::<_, ()>(LONG)
                };
                assert_eq!(timeout(fd.as_raw_fd(), interest, answer), Ok(LONG));
                asked.get()
            };
            // Other tests of this process may begin epochs. In the first round in which none does,
            // the kernel is not asked again.
            let settled =
                |fd: &dyn AsRawFd, interest| (0..1000).any(|_| ask(fd, interest) == ask(fd, interest));
            assert!(settled(&one, Interest::Read), "asked {} times", asked.get());
            let before = asked.get();
            ask(&one, Interest::Write);
            assert_eq!(ask(&other, Interest::Read), before + 2, "the other direction, and another file");
            assert!(settled(&one, Interest::Read));
            let before = asked.get();
            changed();
            assert_eq!(ask(&one, Interest::Read), before + 1, "a new epoch");
            assert!(settled(&one, Interest::Read));
            let before = asked.get();
            reactor::closing(one.as_raw_fd());
            assert_eq!(ask(&one, Interest::Read), before + 1, "a new file of that number");
        });
    }

    #[test]
    fn a_signal_handler_asks_the_kernel_where_the_fiber_is_looking_itself() {
        let runtime = crate::testing::start(Runtime::builder().workers(1)).unwrap();
        runtime.block_on(|| {
            let (one, _other) = std::io::pipe().unwrap();
            let past = Some(crate::time::now());
            // This wait registers the descriptor.
            reactor::wait(one.as_raw_fd(), Interest::Read, past).unwrap_err();
            let answer = Worker::with_current_fiber(|worker, _| {
                let fd = one.as_raw_fd();
                // This call is nested as that of a signal handler which writes to a full descriptor
                // with `O_NONBLOCK`.
                worker.with_readable_source(fd, |_| timeout(fd, Interest::Read, || Err(libc::EAGAIN)))
            });
            assert_eq!(answer.flatten(), Some(Err(libc::EAGAIN)));
        });
    }

    #[test]
    fn what_does_not_wait_is_not_remembered() {
        let runtime = crate::testing::start(Runtime::builder().workers(1)).unwrap();
        runtime.block_on(|| {
            let (one, _other) = std::io::pipe().unwrap();
            for attempt in 0..3 {
                assert_eq!(timeout(one.as_raw_fd(), Interest::Read, || Err(attempt)), Err(attempt));
            }
        });
    }
}
