//! `poll` for simulated sockets.

use std::slice;
use std::time::Duration;

use libc::{POLLERR, POLLHUP, POLLNVAL, c_int, epoll_event, pollfd, timespec};

use super::descriptor::{self, OpenSocket};
use super::{finish, kernel, owns, refuse};
use crate::engine::fiber::{cancel, foreign, park};
use crate::engine::reactor::{block, several};
use crate::engine::scheduler::simulated::SimState;
use crate::hook::time::duration;
use crate::net::op::Stop;
use crate::time;

pub(super) const SYMBOLS: &[*const ()] = &[epoll_ctl as _];

const LABEL: &str = "simulated poll";
/// How often a real descriptor beside the sockets is checked, such as a pipe that ends the wait.
const REAL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns `None` unless a simulated socket is among `fds`.
///
/// # Safety
/// The conditions of libc's `ppoll` apply.
pub(crate) unsafe fn poll(fds: *mut pollfd, count: usize, timeout: Option<&timespec>) -> Option<c_int> {
    SimState::with_current(|_, _| ()).filter(|()| count > 0 && !fds.is_null())?;
    // SAFETY: the caller meets this function's conditions.
    let fds = unsafe { slice::from_raw_parts_mut(fds, count) };
    let first = fds.iter().find(|entry| owns(entry.fd))?.fd;
    Some(finish(|| {
        let timeout = timeout.map(|time| duration(time).ok_or(libc::EINVAL)).transpose()?;
        foreign::wait(LABEL, foreign::Kind::Event, None, || {
            park::operation_budget(|| true);
            let ready = wait(fds, timeout)?;
            if ready == 0 {
                OpenSocket::of(first)?.note_miss();
            }
            Ok(ready)
        })
    }))
}

fn wait(fds: &mut [pollfd], timeout: Option<Duration>) -> Result<usize, c_int> {
    let deadline = timeout.and_then(|timeout| time::now().checked_add(timeout));
    let has_real = fds.iter().any(|entry| entry.fd >= 0 && !owns(entry.fd));
    let open = |(fd, interest)| Some((OpenSocket::of(fd).ok()?, interest));
    let sockets: Vec<_> = several::wanted(fds).into_iter().filter_map(open).collect();
    let wanted: Vec<_> = sockets.iter().map(|(socket, interest)| (&**socket, *interest)).collect();
    loop {
        fds.iter_mut().for_each(check);
        let ready = fds.iter().filter(|entry| entry.revents != 0).count();
        if ready > 0 || deadline.is_some_and(|deadline| deadline <= time::now()) {
            return Ok(ready);
        }
        match cancel::stop_of_call() {
            Some(Stop::Errno(errno)) => return Err(errno),
            Some(Stop::TimedOut) => return Ok(0),
            None => {}
        }
        let next_check = has_real.then(|| time::now() + REAL_INTERVAL);
        descriptor::wait(&wanted, LABEL, deadline.into_iter().chain(next_check).min());
    }
}

/// Sets the events that a descriptor has now.
fn check(entry: &mut pollfd) {
    if owns(entry.fd) {
        let events = OpenSocket::of(entry.fd)
            .map_or(POLLNVAL, |open| open.with_socket(|socket| socket.events()).unwrap_or(POLLERR | POLLHUP));
        entry.revents = events & (entry.events | POLLERR | POLLHUP | POLLNVAL);
    } else if block::poll(slice::from_mut(entry), Some(Duration::ZERO)).is_err() {
        entry.revents = 0;
    }
}

/// # Safety
/// The conditions of libc's `epoll_ctl` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_ctl(epoll: c_int, operation: c_int, fd: c_int, event: *mut epoll_event) -> c_int {
    if owns(fd) {
        return refuse("epoll_ctl (mio, tokio)", "Use blocking sockets, or poll");
    }
    let arguments = [epoll as usize, operation as usize, fd as usize, event as usize];
    // SAFETY: the caller meets this function's conditions.
    unsafe { kernel(libc::SYS_epoll_ctl, arguments) as c_int }
}
