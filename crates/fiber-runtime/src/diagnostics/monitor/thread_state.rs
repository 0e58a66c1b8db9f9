//! What the kernel says of a worker's thread: its processor time, its time in the run queue, and
//! the system call that blocks it.

use std::time::{Duration, Instant};

/// What the kernel has counted for a thread. The monitor itself may lose the processor while it
/// reads, so a reading has two instants.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    begun: Instant,
    ended: Instant,
    /// Processor time since the start of the thread.
    used: Duration,
    /// Time in the run queue: the thread was ready, and the system ran others. A wait is counted
    /// when it is over. Zero on a kernel without `CONFIG_SCHED_INFO`.
    queued: Duration,
    /// The thread sleeps in the kernel.
    is_asleep: bool,
}

impl Reading {
    /// Reads the figures of a thread. Returns `None` if this process has no such thread.
    pub(super) fn of(thread: i32) -> Option<Reading> {
        let begun = Instant::now();
        // The state is read first. A sleeping thread is in no run queue, so all its waits in run
        // queues are already counted.
        let is_asleep = is_asleep(thread)?;
        let queued = queued(thread).unwrap_or_default();
        let used = used(thread)?;
        Some(Reading { begun, ended: Instant::now(), used, queued, is_asleep })
    }

    /// Returns a lower bound of the time between the two readings.
    pub(super) fn elapsed_since(&self, first: &Reading) -> Duration {
        self.begun.saturating_duration_since(first.ended)
    }

    /// How long the code on the thread has kept it since `first`, by computing or by blocking. The
    /// time in which the system ran other threads is not part of it.
    pub(super) fn occupied_since(&self, first: &Reading) -> Duration {
        if self.is_asleep {
            self.elapsed_since(first).saturating_sub(self.queued.saturating_sub(first.queued))
        } else {
            // A wait for a processor that is still in progress is not counted yet, so only the CPU
            // time is certain.
            self.used_since(first)
        }
    }

    /// The processor time since `first`.
    pub(super) fn used_since(&self, first: &Reading) -> Duration {
        self.used.saturating_sub(first.used)
    }
}

/// Whether the thread sleeps, interruptibly or not. A thread that was stopped by a signal or a
/// debugger does not.
fn is_asleep(thread: i32) -> Option<bool> {
    // The file begins with the thread ID, the name in parentheses, and the state. The name may
    // contain any character.
    let text = std::fs::read(format!("/proc/self/task/{thread}/stat")).ok()?;
    let name_end = text.iter().rposition(|&byte| byte == b')')?;
    Some(matches!(text.get(name_end + 2), Some(b'S' | b'D')))
}

fn used(thread: i32) -> Option<Duration> {
    let clock = crate::sys::cpu_clock(thread);
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the kernel writes the time, or refuses the clock.
    let result = unsafe { libc::clock_gettime(clock, &mut time) };
    (result == 0).then(|| Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

fn queued(thread: i32) -> Option<Duration> {
    // The file has the nanoseconds on a processor, the nanoseconds in the run queue, and the number
    // of time slices.
    let text = std::fs::read_to_string(format!("/proc/self/task/{thread}/schedstat")).ok()?;
    text.split_ascii_whitespace().nth(1)?.parse().ok().map(Duration::from_nanos)
}

/// Why a thread sleeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Sleep {
    /// The thread is in the system call with this name or number.
    SystemCall(String),
    /// The thread waits for a page of memory that the kernel reads or writes.
    Memory,
    /// The thread has woken up meanwhile.
    Over,
}

/// Asks the kernel why `thread` sleeps.
pub(super) fn sleep_of(thread: i32) -> Sleep {
    // The file has the number of the system call and its arguments, or -1 outside of system calls,
    // or the word "running".
    match std::fs::read_to_string(format!("/proc/self/task/{thread}/syscall")) {
        Ok(text) => parse_sleep(&text),
        // The file is not readable after the process has changed its user, and some kernels lack
        // it.
        Err(_) => Sleep::SystemCall("unknown".to_owned()),
    }
}

fn parse_sleep(text: &str) -> Sleep {
    let number = text.split_ascii_whitespace().next().and_then(|word| word.parse::<i64>().ok());
    match number {
        None => Sleep::Over,
        Some(-1) => Sleep::Memory,
        Some(number) => Sleep::SystemCall(name_of(number).map_or_else(|| number.to_string(), str::to_owned)),
    }
}

/// The names of system calls that often block.
fn name_of(number: i64) -> Option<&'static str> {
    macro_rules! names {
        ($($constant:ident $name:ident),* $(,)?) => {
            match number {
                $(libc::$constant => Some(stringify!($name)),)*
                _ => None,
            }
        };
    }
    names! {
        SYS_futex futex, SYS_read read, SYS_readv readv, SYS_pread64 pread, SYS_write write, SYS_writev writev,
        SYS_pwrite64 pwrite, SYS_fsync fsync, SYS_fdatasync fdatasync, SYS_openat openat, SYS_close close,
        SYS_fallocate fallocate, SYS_ftruncate ftruncate, SYS_unlinkat unlinkat, SYS_flock flock, SYS_fcntl fcntl,
        SYS_ioctl ioctl, SYS_nanosleep nanosleep, SYS_clock_nanosleep clock_nanosleep, SYS_ppoll ppoll,
        SYS_pselect6 pselect, SYS_epoll_pwait epoll_pwait, SYS_connect connect, SYS_accept accept, SYS_accept4 accept4,
        SYS_recvfrom recv, SYS_recvmsg recvmsg, SYS_sendto send, SYS_sendmsg sendmsg, SYS_wait4 wait4,
        SYS_waitid waitid, SYS_munmap munmap, SYS_madvise madvise,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: Duration = Duration::from_millis(1);

    fn reading(base: Instant, at: u32, used: u32, queued: u32, is_asleep: bool) -> Reading {
        let now = base + at * MILLI;
        Reading { begun: now, ended: now, used: used * MILLI, queued: queued * MILLI, is_asleep }
    }

    #[test]
    fn a_thread_without_a_processor_occupies_nothing() {
        let base = Instant::now();
        let first = reading(base, 0, 100, 7, false);
        // The thread has been ready for 50 ms, which the kernel counts only when that wait ends.
        assert_eq!(reading(base, 50, 100, 7, false).occupied_since(&first), Duration::ZERO);
        // The wait is over, and the thread has just gone to sleep.
        assert_eq!(reading(base, 50, 100, 57, true).occupied_since(&first), Duration::ZERO);
    }

    #[test]
    fn computing_and_sleeping_occupy_a_thread() {
        let base = Instant::now();
        let first = reading(base, 0, 100, 7, false);
        assert_eq!(reading(base, 30, 120, 17, false).occupied_since(&first), 20 * MILLI);
        assert_eq!(reading(base, 30, 105, 17, true).occupied_since(&first), 20 * MILLI);
        assert_eq!(reading(base, 30, 100, 7, true).occupied_since(&first), 30 * MILLI);
    }

    #[test]
    fn the_system_call_is_named() {
        let futex = format!("{} 0x7f 0x80 0x0 0x0 0x0 0x0 0x7ffd 0x7f11\n", libc::SYS_futex);
        assert_eq!(parse_sleep(&futex), Sleep::SystemCall("futex".to_owned()));
        assert_eq!(parse_sleep("9999 0x7f 0x80\n"), Sleep::SystemCall("9999".to_owned()));
        assert_eq!(parse_sleep("-1 0x7ffd 0x7f11\n"), Sleep::Memory);
        assert_eq!(parse_sleep("running\n"), Sleep::Over);
    }

    #[test]
    fn the_kernel_distinguishes_a_sleeping_thread_from_a_running_one() {
        let (send, receive) = std::sync::mpsc::channel();
        let (wake, sleeper) = std::sync::mpsc::channel::<()>();
        let thread = std::thread::spawn(move || {
            send.send(crate::sys::thread_id()).unwrap();
            assert!(sleeper.recv().is_err(), "the sender is dropped");
        });
        let id = receive.recv().unwrap();
        let deadline = Instant::now() + Duration::from_secs(60);
        while sleep_of(id) != Sleep::SystemCall("futex".to_owned()) {
            assert!(Instant::now() < deadline, "the thread does not sleep: {:?}", sleep_of(id));
            std::thread::yield_now();
        }
        assert!(Reading::of(id).unwrap().is_asleep);
        assert!(!Reading::of(crate::sys::thread_id()).unwrap().is_asleep);
        drop(wake);
        thread.join().unwrap();
    }
}
