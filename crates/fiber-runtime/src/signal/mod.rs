//! Waiting for signals: `SIGTERM` as an event like any other.
//!
//! While a `Signals` listens for a signal, a handler is installed that only notes the signal. The
//! default effect, mostly the end of the process, is off during that time. A handler that was
//! installed before is called after this one. The end of the last listener restores the earlier
//! action. So keep a listener if a late `SIGTERM` must not end the program.
//!
//! A signal that comes again before it was received counts once, as it does in the kernel. The
//! handler runs on any thread that does not block the signal: a program that blocks it in all of
//! its threads (`pthread_sigmask`) receives nothing here. Child processes that [`std::process`] or
//! [`crate::process`] start inherit neither handler nor mask.
//!
//! ```
//! use fiber_runtime::signal::{Signal, Signals};
//!
//! # let runtime = unsafe { fiber_runtime::Runtime::builder().workers(1).start() }?;
//! # runtime.block_on(|| {
//! let signals = Signals::new([Signal::TERMINATE, Signal::INTERRUPT])?;
//! Signal::TERMINATE.raise()?;
//! assert_eq!(signals.wait()?, Signal::TERMINATE);
//! # Ok::<(), std::io::Error>(())
//! # })?;
//! # Ok::<(), std::io::Error>(())
//! ```
//!
//! To wait for signals together with other events, use `select! { signal = signal(signals) => ...,
//! ... }`. See [`Signals::signal_arm`].

mod post;

use std::fmt;
use std::io;
use std::os::fd::BorrowedFd;
use std::time::Instant;

use libc::c_int;

use crate::engine::reactor::{Interest, block};
use crate::sys;
use post::{MAX_SIGNAL, Post};

/// The number of a signal.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Signal(c_int);

impl Signal {
    /// `SIGHUP`: the terminal has gone. By convention, it asks a server to reload its
    /// configuration.
    pub const HANGUP: Signal = Signal(libc::SIGHUP);
    /// `SIGINT`: control-C.
    pub const INTERRUPT: Signal = Signal(libc::SIGINT);
    /// `SIGQUIT`: control-backslash.
    pub const QUIT: Signal = Signal(libc::SIGQUIT);
    /// `SIGUSR1`.
    pub const USER1: Signal = Signal(libc::SIGUSR1);
    /// `SIGUSR2`.
    pub const USER2: Signal = Signal(libc::SIGUSR2);
    /// `SIGALRM`.
    pub const ALARM: Signal = Signal(libc::SIGALRM);
    /// `SIGTERM`: a request to end.
    pub const TERMINATE: Signal = Signal(libc::SIGTERM);
    /// `SIGCHLD`: a child process has ended or stopped.
    pub const CHILD: Signal = Signal(libc::SIGCHLD);
    /// `SIGPIPE`: a pipe or socket has no reader.
    pub const PIPE: Signal = Signal(libc::SIGPIPE);
    /// `SIGWINCH`: the terminal's size has changed.
    pub const WINDOW: Signal = Signal(libc::SIGWINCH);
    /// `SIGKILL`, which can be sent and not waited for.
    pub const KILL: Signal = Signal(libc::SIGKILL);

    /// The signal of this number.
    ///
    /// # Errors
    /// Fails with `ErrorKind::InvalidInput` if no signal has this number.
    pub fn from_raw(number: i32) -> io::Result<Signal> {
        if !(1..=MAX_SIGNAL).contains(&number) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("signals are numbered from 1 to {MAX_SIGNAL}, not {number}"),
            ));
        }
        Ok(Signal(number))
    }

    /// The signal's number.
    pub fn as_raw(self) -> i32 {
        self.0
    }

    /// Sends the signal to this process, by way of the calling thread: unless that blocks it, its
    /// effect has happened when this returns.
    ///
    /// # Errors
    /// Returns the error of the system call, which is not expected when a process signals itself.
    pub fn raise(self) -> io::Result<()> {
        sys::signals::raise(self.0)
    }
}

impl fmt::Debug for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match *self {
            Signal::HANGUP => "SIGHUP",
            Signal::INTERRUPT => "SIGINT",
            Signal::QUIT => "SIGQUIT",
            Signal::USER1 => "SIGUSR1",
            Signal::USER2 => "SIGUSR2",
            Signal::ALARM => "SIGALRM",
            Signal::TERMINATE => "SIGTERM",
            Signal::CHILD => "SIGCHLD",
            Signal::PIPE => "SIGPIPE",
            Signal::WINDOW => "SIGWINCH",
            Signal::KILL => "SIGKILL",
            Signal(number) => return write!(f, "signal {number}"),
        };
        f.write_str(name)
    }
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A listener for some signals. Any number of listeners may want the same signal; each learns of
/// it.
pub struct Signals {
    post: &'static Post,
}

impl Signals {
    /// Listens for `signals` from now on.
    ///
    /// # Errors
    /// Fails with `ErrorKind::InvalidInput` for signals that cannot be caught (`SIGKILL`,
    /// `SIGSTOP`), and for those that report a fault of the interrupted instruction (`SIGSEGV`,
    /// `SIGBUS`, `SIGFPE`, `SIGILL`). Also fails if the process has too many descriptors open.
    pub fn new(signals: impl IntoIterator<Item = Signal>) -> io::Result<Self> {
        let signals: Vec<c_int> = signals.into_iter().map(|signal| signal.0).collect();
        for &signal in &signals {
            if matches!(
                signal,
                libc::SIGKILL | libc::SIGSTOP | libc::SIGSEGV | libc::SIGBUS | libc::SIGFPE | libc::SIGILL
            ) {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidInput,
                    format!("{} cannot be waited for", Signal(signal)),
                ));
            }
        }
        Ok(Self { post: Post::open(&signals)? })
    }

    /// Waits for one of the signals: the fiber parks, a plain thread blocks. Those with lower
    /// numbers come first.
    ///
    /// # Errors
    /// Fails only if the fiber is cancelled.
    pub fn wait(&self) -> io::Result<Signal> {
        self.wait_until(None)
    }

    /// Works as [`Signals::wait`], until `deadline`; `None` is for ever.
    ///
    /// # Errors
    /// Fails with `ErrorKind::TimedOut` at the deadline.
    pub fn wait_until(&self, deadline: Option<Instant>) -> io::Result<Signal> {
        loop {
            if let Some(signal) = self.try_wait() {
                return Ok(signal);
            }
            block::until_ready(self.post.fd(), Interest::Read, deadline)?;
        }
    }

    /// The eventfd that is readable when signals have come. [`Signals::try_wait`] reads it.
    pub(crate) fn notes(&self) -> BorrowedFd<'_> {
        self.post.as_fd()
    }

    /// One of the signals, if one has come.
    pub fn try_wait(&self) -> Option<Signal> {
        // The eventfd is emptied before the arrived signals are read. A signal that comes in
        // between is still found, and only causes one needless wake-up.
        let _ = sys::read(self.post.fd(), &mut [0; 8]);
        let pending = self.post.take();
        if pending == 0 {
            return None;
        }
        let number = pending.trailing_zeros();
        let rest = pending & !(1 << number);
        if rest != 0 {
            self.post.put_back(rest);
        }
        Some(Signal(number as c_int + 1))
    }
}

impl Drop for Signals {
    fn drop(&mut self) {
        crate::engine::reactor::closing(self.post.fd());
        self.post.close();
    }
}

impl fmt::Debug for Signals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signals").finish_non_exhaustive()
    }
}
