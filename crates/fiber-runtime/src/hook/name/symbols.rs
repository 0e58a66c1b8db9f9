//! Defines the hooks of the resolver.

use libc::{addrinfo, c_char, c_int, sockaddr, socklen_t};

use crate::hook::name;
use crate::hook::self_test::Probe;
#[cfg(feature = "sim-std")]
use crate::hook::simulated;
use crate::hook::symbols::Symbol;
use crate::hook::symbols::in_fiber;

/// The libc functions that this file defines.
pub(crate) const SYMBOLS: &[Symbol] = &[
    Symbol::new("getaddrinfo", getaddrinfo as *const ()),
    Symbol::new("getnameinfo", getnameinfo as *const ()),
];

/// # Safety
/// The conditions of libc's `getaddrinfo` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn getaddrinfo(
    node: *const c_char,
    service: *const c_char,
    hints: *const addrinfo,
    found: *mut *mut addrinfo,
) -> c_int {
    let Some(find) = name::find() else { return libc::EAI_FAIL };
    // SAFETY: the caller meets this function's conditions.
    unsafe {
        if !in_fiber(Probe::Other) || name::is_numeric(node, hints) {
            return find(node, service, hints, found);
        }
        #[cfg(feature = "sim-std")]
        if simulated::is_active() {
            return simulated::address::look_up(node)
                .map_or(libc::EAI_NONAME, |ip| find(ip.as_ptr(), service, hints, found));
        }
        name::find_addresses(find, (node, service), hints, found)
    }
}

/// # Safety
/// The conditions of libc's `getnameinfo` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn getnameinfo(
    address: *const sockaddr,
    length: socklen_t,
    host: *mut c_char,
    host_length: socklen_t,
    service: *mut c_char,
    service_length: socklen_t,
    flags: c_int,
) -> c_int {
    let Some(name) = name::name() else { return libc::EAI_FAIL };
    // A simulation has no reverse lookup.
    #[cfg(feature = "sim-std")]
    let flags = if simulated::is_active() { flags | libc::NI_NUMERICHOST } else { flags };
    // SAFETY: the caller meets this function's conditions.
    unsafe {
        if !in_fiber(Probe::Other) || host.is_null() || flags & libc::NI_NUMERICHOST != 0 {
            return name(address, length, host, host_length, service, service_length, flags);
        }
        let (host, service) = ((host, host_length), (service, service_length));
        name::find_name(name, (address, length), host, service, flags)
    }
}
