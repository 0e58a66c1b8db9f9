//! Socket addresses in the form of libc, and the names of simulated hosts.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use libc::{c_int, c_void, sockaddr, sockaddr_in, sockaddr_in6, socklen_t};
use socket2::SockAddr;

/// Reads the value that a caller has passed with its length.
///
/// # Safety
/// `source` is null or has `length` bytes, and any bytes are a `T`.
pub(super) unsafe fn copy_in<T>(source: *const c_void, length: socklen_t) -> Result<T, c_int> {
    if (length as usize) < size_of::<T>() {
        return Err(libc::EINVAL);
    }
    if source.is_null() {
        return Err(libc::EFAULT);
    }
    // SAFETY: the caller meets this function's conditions, and the checks above.
    Ok(unsafe { source.cast::<T>().read_unaligned() })
}

/// # Safety
/// `address` is null or has `length` bytes.
pub(super) unsafe fn read(address: *const sockaddr, length: socklen_t) -> Result<SocketAddr, c_int> {
    // SAFETY: the caller meets this function's conditions. All three types consist of integers.
    unsafe {
        match copy_in::<libc::sa_family_t>(address.cast(), length)?.into() {
            libc::AF_INET => copy_in(address.cast(), length).map(|it: sockaddr_in| {
                (Ipv4Addr::from_bits(u32::from_be(it.sin_addr.s_addr)), u16::from_be(it.sin_port)).into()
            }),
            libc::AF_INET6 => copy_in(address.cast(), length).map(|it: sockaddr_in6| {
                (Ipv6Addr::from(it.sin6_addr.s6_addr).to_canonical(), u16::from_be(it.sin6_port)).into()
            }),
            _ => Err(libc::EAFNOSUPPORT),
        }
    }
}

/// Writes as much of `value` as fits, and its whole length. Does nothing if a pointer is null.
///
/// # Safety
/// `length` is null or says how many bytes `address` has.
pub(super) unsafe fn write(value: SocketAddr, address: *mut sockaddr, length: *mut socklen_t) {
    let value = SockAddr::from(value);
    if !address.is_null() && !length.is_null() {
        // SAFETY: the caller meets this function's conditions; neither length is exceeded.
        unsafe {
            let room = length.replace(value.len());
            address.cast::<u8>().copy_from(value.as_ptr().cast(), room.min(value.len()) as usize);
        }
    }
}

/// Returns the address of a host as text, from which libc makes the result of `getaddrinfo`.
///
/// # Safety
/// `name` is a string of C.
#[cfg(not(target_feature = "crt-static"))]
pub(crate) unsafe fn look_up(name: *const libc::c_char) -> Option<std::ffi::CString> {
    // SAFETY: the caller meets this function's conditions.
    let name = unsafe { std::ffi::CStr::from_ptr(name) }.to_str().ok()?;
    let delay = super::with_active(|sim, fiber| sim.with_network(|it| it.resolver(fiber.host()).delay))?;
    if !delay.is_zero() {
        crate::engine::fiber::sleep::sleep_until(crate::engine::clock::now() + delay, false).ok()?;
    }
    let ip = super::with_active(|sim, _| sim.with_network(|network| network.look_up(name)))??;
    std::ffi::CString::new(ip.to_string()).ok()
}
