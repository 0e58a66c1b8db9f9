//! The options and modes of simulated sockets: `setsockopt`, `getsockopt`, `fcntl` and `ioctl`.

use std::time::Duration;

use libc::{IPPROTO_IP, IPPROTO_TCP, SOL_SOCKET, c_int, c_ulong, c_void, linger, socklen_t, timeval};

use super::address::copy_in;
use super::descriptor::{OpenSocket, Settings};
use super::{finish, kernel, owns};
use crate::engine::network::socket::{Options, Socket};

pub(super) const SYMBOLS: &[*const ()] = &[getsockopt as _];

/// The level and the number of an option.
type Name = (c_int, c_int);

/// # Safety
/// The conditions of libc's `setsockopt` apply.
pub(crate) unsafe fn set(fd: c_int, name: Name, value: *const c_void, length: socklen_t) -> c_int {
    finish(|| {
        let open = OpenSocket::of(fd)?;
        let mut settings = open.settings.get();
        let mut options = open.with_socket(|socket| socket.options)?;
        // SAFETY: the caller meets this function's conditions. All these types consist of integers.
        unsafe {
            match name {
                (SOL_SOCKET, libc::SO_RCVTIMEO) => settings.read_timeout = duration(copy_in(value, length)?)?,
                (SOL_SOCKET, libc::SO_SNDTIMEO) => {
                    settings.write_timeout = duration(copy_in(value, length)?)?
                }
                (SOL_SOCKET, libc::SO_LINGER) => {
                    let linger { l_onoff, l_linger } = copy_in(value, length)?;
                    options.linger =
                        (l_onoff != 0).then(|| Duration::from_secs(l_linger.cast_unsigned().into()));
                }
                _ => set_number(name, copy_in(value, length)?, &mut options, &mut settings)?,
            }
        }
        options.keepalive = options.keepalive.and(Some(settings.keepalive));
        open.settings.set(settings);
        open.with_socket(|socket| socket.options = options).map(|()| 0)
    })
}

/// Sets an option whose value is a number. An unknown option is accepted, and has no effect.
fn set_number(name: Name, value: u32, options: &mut Options, settings: &mut Settings) -> Result<(), c_int> {
    match name {
        (SOL_SOCKET, libc::SO_REUSEADDR) => options.reuse_address = value != 0,
        (SOL_SOCKET, libc::SO_REUSEPORT) => options.reuse_port = value != 0,
        (SOL_SOCKET, libc::SO_KEEPALIVE) => options.keepalive = (value != 0).then_some(settings.keepalive),
        (SOL_SOCKET, libc::SO_SNDBUF) => options.send_buffer_size = value as usize,
        (SOL_SOCKET, libc::SO_RCVBUF) => options.recv_buffer_size = value as usize,
        (IPPROTO_TCP, libc::TCP_NODELAY) => options.nodelay = value != 0,
        (IPPROTO_TCP, libc::TCP_KEEPIDLE | libc::TCP_KEEPINTVL) if value == 0 => return Err(libc::EINVAL),
        (IPPROTO_TCP, libc::TCP_KEEPIDLE) => settings.keepalive.0 = Duration::from_secs(value.into()),
        (IPPROTO_TCP, libc::TCP_KEEPINTVL) => settings.keepalive.1 = Duration::from_secs(value.into()),
        (IPPROTO_IP, libc::IP_TTL) => options.ttl = value,
        _ => {}
    }
    Ok(())
}

/// # Safety
/// The conditions of libc's `getsockopt` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn getsockopt(
    fd: c_int,
    level: c_int,
    option: c_int,
    value: *mut c_void,
    length: *mut socklen_t,
) -> c_int {
    if !owns(fd) {
        let arguments = [fd as usize, level as usize, option as usize, value as usize, length as usize];
        // SAFETY: the caller meets this function's conditions.
        return unsafe { kernel(libc::SYS_getsockopt, arguments) as c_int };
    }
    finish(|| {
        let open = OpenSocket::of(fd)?;
        let settings = open.settings.get();
        // SAFETY: the caller meets this function's conditions.
        open.with_socket(|socket| unsafe {
            match (level, option) {
                (SOL_SOCKET, libc::SO_RCVTIMEO) => copy_out(timeval_of(settings.read_timeout), value, length),
                (SOL_SOCKET, libc::SO_SNDTIMEO) => {
                    copy_out(timeval_of(settings.write_timeout), value, length)
                }
                (SOL_SOCKET, libc::SO_LINGER) => {
                    let time = socket.options.linger;
                    let l_linger = time.unwrap_or_default().as_secs() as c_int;
                    copy_out(linger { l_onoff: time.is_some().into(), l_linger }, value, length)
                }
                name => copy_out(get_number(name, socket, &settings)?, value, length),
            }
        })?
    })
}

fn get_number(name: Name, socket: &mut Socket, settings: &Settings) -> Result<c_int, c_int> {
    let options = socket.options;
    Ok(match name {
        (SOL_SOCKET, libc::SO_ERROR) => socket.error.take().unwrap_or(0),
        (SOL_SOCKET, libc::SO_TYPE) => libc::SOCK_STREAM,
        (SOL_SOCKET, libc::SO_ACCEPTCONN) => socket.is_listening().into(),
        (SOL_SOCKET, libc::SO_REUSEADDR) => options.reuse_address.into(),
        (SOL_SOCKET, libc::SO_REUSEPORT) => options.reuse_port.into(),
        (SOL_SOCKET, libc::SO_KEEPALIVE) => options.keepalive.is_some().into(),
        (SOL_SOCKET, libc::SO_SNDBUF) => options.send_buffer_size as c_int,
        (SOL_SOCKET, libc::SO_RCVBUF) => options.recv_buffer_size as c_int,
        (IPPROTO_TCP, libc::TCP_NODELAY) => options.nodelay.into(),
        (IPPROTO_TCP, libc::TCP_KEEPIDLE) => settings.keepalive.0.as_secs() as c_int,
        (IPPROTO_TCP, libc::TCP_KEEPINTVL) => settings.keepalive.1.as_secs() as c_int,
        (IPPROTO_IP, libc::IP_TTL) => options.ttl.cast_signed(),
        _ => return Err(libc::ENOPROTOOPT),
    })
}

pub(crate) fn fcntl(fd: c_int, command: c_int, argument: usize) -> c_int {
    finish(|| match command {
        // This succeeds also for a socket that has outlived its simulation, because a debug build
        // of `std` aborts if it fails before a close.
        libc::F_GETFD => Ok(libc::FD_CLOEXEC as usize),
        libc::F_SETFD => OpenSocket::of(fd).map(|_| 0),
        libc::F_DUPFD | libc::F_DUPFD_CLOEXEC => OpenSocket::of(fd)?.add_descriptor(),
        libc::F_GETFL => {
            let mode = if OpenSocket::of(fd)?.is_nonblocking.get() { libc::O_NONBLOCK } else { 0 };
            Ok((libc::O_RDWR | mode) as usize)
        }
        libc::F_SETFL => {
            OpenSocket::of(fd)?.is_nonblocking.set(argument as c_int & libc::O_NONBLOCK != 0);
            Ok(0)
        }
        _ => Err(libc::EINVAL),
    })
}

/// # Safety
/// The conditions of libc's `ioctl` apply.
pub(crate) unsafe fn ioctl(fd: c_int, request: c_ulong, argument: usize) -> c_int {
    let number = std::ptr::with_exposed_provenance_mut::<c_int>(argument);
    finish(|| {
        let open = OpenSocket::of(fd)?;
        // The kernel looks at 32 bits of the request.
        match request as u32 as libc::Ioctl {
            libc::FIONBIO | libc::FIONREAD if number.is_null() => return Err(libc::EFAULT),
            // SAFETY: the caller meets this function's conditions: the argument of this request
            // points to a number.
            libc::FIONBIO => open.is_nonblocking.set(unsafe { number.read() } != 0),
            // SAFETY: the caller meets this function's conditions: the argument of this request has
            // room for a number.
            libc::FIONREAD => unsafe { number.write(open.with_socket(|it| it.unread_bytes())? as c_int) },
            libc::FIOCLEX | libc::FIONCLEX => {}
            _ => return Err(libc::ENOTTY),
        }
        Ok(0)
    })
}

/// Writes as much of `value` as fits, and how much that is.
///
/// # Safety
/// `length` is null or says how many bytes `target` has.
unsafe fn copy_out<T>(value: T, target: *mut c_void, length: *mut socklen_t) -> Result<usize, c_int> {
    if target.is_null() || length.is_null() {
        return Err(libc::EFAULT);
    }
    // SAFETY: the caller meets this function's conditions; neither length is exceeded.
    unsafe {
        *length = (*length).min(size_of::<T>() as socklen_t);
        target.cast::<u8>().copy_from((&raw const value).cast(), *length as usize);
    }
    Ok(0)
}

fn duration(time: timeval) -> Result<Duration, c_int> {
    match (u64::try_from(time.tv_sec), u32::try_from(time.tv_usec)) {
        (Ok(seconds), Ok(micros @ ..1_000_000)) => Ok(Duration::new(seconds, micros * 1000)),
        _ => Err(libc::EDOM),
    }
}

fn timeval_of(time: Duration) -> timeval {
    timeval { tv_sec: time.as_secs().cast_signed(), tv_usec: time.subsec_micros().into() }
}
