//! Detects deadlocks of record locks for fibers, as the kernel does with `EDEADLK` for threads.
//!
//! When a thread waits for a record lock of another process, the kernel looks whether that process
//! waits for a lock of this one, and refuses the wait if so. A fiber asks again and again instead
//! ([`crate::hook::backoff`]), and the kernel sees no wait. So the fiber does what the kernel does:
//! it follows the waits that `/proc/locks` lists, beginning at the process that holds the wanted
//! lock.
//!
//! ```text
//!   1: POSIX  ADVISORY  WRITE 100 fe:00:42 0 0        process 100 has the lock
//!   1: -> POSIX  ADVISORY  WRITE 200 fe:00:42 0 0     process 200 waits for it
//! ```
//! The list lacks a process that also waits in a fiber, so a deadlock with such a process is not
//! found.

use std::os::fd::RawFd;

use libc::flock;

use crate::net::op;
use crate::sys;

/// Whether the process that has the wanted lock waits, directly or through others, for a lock of
/// this process.
pub(crate) fn is_deadlock(fd: RawFd, wanted: &flock) -> bool {
    let mut lock = *wanted;
    // SAFETY: the lock lives through the call.
    let asked = unsafe { sys::fcntl_raw(fd, libc::F_GETLK, std::ptr::from_mut(&mut lock) as usize) };
    if op::check(asked).is_err() || i32::from(lock.l_type) == i32::from(libc::F_UNLCK as i16) {
        return false;
    }
    std::fs::read_to_string("/proc/locks")
        .is_ok_and(|locks| waits_for(lock.l_pid.cast_unsigned(), std::process::id(), &locks))
}

/// Whether process `waiter` waits for `owner`, directly or through others, by the list `locks`.
fn waits_for(waiter: u32, owner: u32, locks: &str) -> bool {
    let mut waits = Vec::new();
    let mut holder = None;
    for line in locks.lines() {
        let mut words = line.split_whitespace().skip(1).peekable();
        let is_waiter = words.next_if_eq(&"->").is_some();
        let is_record = words.next() == Some("POSIX");
        let process = words.nth(2).and_then(|word| word.parse::<u32>().ok()).filter(|_| is_record);
        if !is_waiter {
            holder = process;
        } else if let (Some(process), Some(holder)) = (process, holder) {
            waits.push((process, holder));
        }
    }
    let mut reached = vec![waiter];
    let mut next = 0;
    while let Some(&process) = reached.get(next) {
        if process == owner {
            return true;
        }
        for &(_, holder) in waits.iter().filter(|(waiter, _)| *waiter == process) {
            if !reached.contains(&holder) {
                reached.push(holder);
            }
        }
        next += 1;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::waits_for;

    #[test]
    fn waits_are_followed_from_process_to_process() {
        let locks = "\
            1: POSIX  ADVISORY  WRITE 10 fe:00:42 0 0\n\
            1: -> POSIX  ADVISORY  WRITE 20 fe:00:42 0 0\n\
            2: FLOCK  ADVISORY  WRITE 10 fe:00:43 0 EOF\n\
            2: -> FLOCK  ADVISORY  WRITE 40 fe:00:43 0 EOF\n\
            3: POSIX  ADVISORY  READ 20 fe:00:42 7 7\n\
            3: -> POSIX  ADVISORY  WRITE 30 fe:00:42 7 7\n\
            3:  -> POSIX  ADVISORY  WRITE 50 fe:00:42 7 7\n";
        assert!(waits_for(20, 10, locks));
        assert!(waits_for(30, 10, locks) && waits_for(50, 10, locks), "through another process");
        assert!(!waits_for(10, 20, locks), "the other way round");
        assert!(!waits_for(40, 10, locks), "locks of flock know no deadlock");
    }
}
