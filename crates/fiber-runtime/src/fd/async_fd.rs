//! `AsyncFd`: waits until a descriptor of any kind is ready.

use std::fmt;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::time::Instant;

use crate::engine::reactor::{self, Interest};
use crate::net::{native, op};
use crate::{hook, sys};

/// Waits for the readiness of a descriptor, or of a value that has one. A fiber parks, and a plain
/// thread blocks.
///
/// ```
/// use std::io::{Read, Write};
/// use std::os::unix::net::UnixStream;
/// use fiber_runtime::fd::{AsyncFd, Interest};
///
/// # let runtime = unsafe { fiber_runtime::Runtime::builder().workers(1).start() }?;
/// # runtime.block_on(|| {
/// let (one, mut other) = UnixStream::pair()?;
/// one.set_nonblocking(true)?;
/// let one = AsyncFd::new(one)?;
/// other.write_all(b"x")?;
/// let mut byte = [0];
/// assert_eq!(one.try_io(Interest::Read, |mut stream| stream.read(&mut byte))?, 1);
/// # Ok::<(), std::io::Error>(())
/// # })?;
/// # Ok::<(), std::io::Error>(())
/// ```
///
/// `inner` may own the descriptor or borrow it (`&T` is `AsFd`). Others may wait for the same
/// descriptor meanwhile: their waits end with `ECANCELED` when its owner closes it, and not before.
pub struct AsyncFd<T: AsFd> {
    /// The value is `None` only while `into_inner` takes it.
    inner: Option<T>,
}

impl<T: AsFd> AsyncFd<T> {
    /// Takes over `inner`. For [`AsyncFd::try_io`] the descriptor should be non-blocking; this does
    /// not make it so.
    ///
    /// # Errors
    /// Fails with `EBADF` if the descriptor is not open.
    pub fn new(inner: T) -> io::Result<Self> {
        // SAFETY: F_GETFD reads flags and has no argument.
        native(op::check(unsafe { sys::fcntl_raw(inner.as_fd().as_raw_fd(), libc::F_GETFD, 0) }))?;
        Ok(Self { inner: Some(inner) })
    }

    /// Waits until there is something to read, the other side has ended, or an error is to be
    /// collected: until `poll(2)` says so. Regular files and directories are always ready.
    ///
    /// # Errors
    /// Fails with `EBADF` if other code has closed the descriptor, and `EPERM` for a descriptor
    /// that cannot be waited for.
    pub fn readable(&self) -> io::Result<()> {
        self.ready(Interest::Read, None)
    }

    /// Waits until there is room to write, or an error is to be collected.
    ///
    /// # Errors
    /// Fails as [`AsyncFd::readable`] does.
    pub fn writable(&self) -> io::Result<()> {
        self.ready(Interest::Write, None)
    }

    /// Waits for one direction until `deadline`; `None` is for ever.
    ///
    /// # Errors
    /// Fails as [`AsyncFd::readable`] does, and with `ErrorKind::TimedOut` at the deadline.
    pub fn ready(&self, interest: Interest, deadline: Option<Instant>) -> io::Result<()> {
        native(op::until_ready(self.raw(), interest, deadline))
    }

    /// Calls `operation` until it does something other than fail with `ErrorKind::WouldBlock`,
    /// waiting in between.
    ///
    /// # Errors
    /// The errors of `operation`, and those of [`AsyncFd::readable`].
    pub fn try_io<R>(&self, interest: Interest, operation: impl FnMut(&T) -> io::Result<R>) -> io::Result<R> {
        self.try_io_until(interest, None, operation)
    }

    /// Works as [`AsyncFd::try_io`], until `deadline`; `None` is for ever.
    ///
    /// # Errors
    /// Fails as [`AsyncFd::try_io`] does, and with `ErrorKind::TimedOut` at the deadline.
    pub fn try_io_until<R>(
        &self,
        interest: Interest,
        deadline: Option<Instant>,
        mut operation: impl FnMut(&T) -> io::Result<R>,
    ) -> io::Result<R> {
        loop {
            match operation(self.get_ref()) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    native(op::wait(self.raw(), interest, deadline))?;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                outcome => return outcome,
            }
        }
    }

    /// The owner of the descriptor.
    pub fn get_ref(&self) -> &T {
        self.inner.as_ref().expect("it is taken out by `into_inner` only, which consumes this")
    }

    /// Gives the descriptor back.
    pub fn into_inner(mut self) -> T {
        self.forget_registration();
        self.inner.take().expect("it is taken out here only")
    }

    /// Prepares for the close of the descriptor. The hook of `close` would notice a close, but may
    /// be absent. So the workers register the number again when they next wait for it. If `inner`
    /// can own the descriptor, waits for it end as well.
    fn forget_registration(&self) {
        if hook::sees_closes() {
            return;
        }
        if std::mem::needs_drop::<T>() {
            reactor::closing(self.raw());
        } else {
            reactor::renew(self.raw());
        }
    }

    fn raw(&self) -> RawFd {
        self.get_ref().as_fd().as_raw_fd()
    }
}

impl<T: AsFd> AsFd for AsyncFd<T> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.get_ref().as_fd()
    }
}

impl<T: AsFd> AsRawFd for AsyncFd<T> {
    fn as_raw_fd(&self) -> RawFd {
        self.raw()
    }
}

impl<T: AsFd> Drop for AsyncFd<T> {
    fn drop(&mut self) {
        if self.inner.is_some() {
            self.forget_registration();
        }
    }
}

impl<T: AsFd + fmt::Debug> fmt::Debug for AsyncFd<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AsyncFd").field(&self.inner).finish()
    }
}
