//! Descriptors of any kind: readiness for those that a fiber can wait for, and the kernel's counter
//! of events.
//!
//! Use [`AsyncFd`] for descriptors that this crate has no type for, such as a device, a netlink
//! socket, a timerfd, inotify, or a descriptor from a C library. Sockets have [`crate::net`], and
//! pipes [`crate::pipe`]. Regular files have [`crate::fs`], because the kernel reports them as
//! always ready.

mod async_fd;
mod event_fd;

pub use crate::engine::reactor::Interest;
pub use async_fd::AsyncFd;
pub use event_fd::EventFd;
