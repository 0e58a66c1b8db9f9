//! Hooks the lookups of names and addresses. The resolver of libc waits for the name server in
//! calls within libc, which are not hooked. So it runs on a thread of the blocking pool while the
//! fiber parks. (Look-ups do not wait for each other or for a fiber, so they cannot block the pool
//! for ever: compare [`crate::hook::backoff`].)
//!
//! The resolver has no system call of its own to make instead, so libc's functions are called
//! ([`crate::hook::libc_symbol`]). In a program that is linked statically the symbols are not
//! defined.

pub(super) mod symbols;

use std::ffi::{CStr, CString, c_void};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::ptr;

use libc::{addrinfo, c_char, c_int, sockaddr, sockaddr_storage, socklen_t};

use crate::engine::fiber::cancel;
use crate::hook::backoff;
use crate::hook::libc_symbol::LibcSymbol;
use crate::net::{self, op::Stop};
use crate::sys::errno;

/// The type of `getaddrinfo`.
pub(crate) type Find =
    unsafe extern "C" fn(*const c_char, *const c_char, *const addrinfo, *mut *mut addrinfo) -> c_int;

/// The type of `getnameinfo`.
pub(crate) type Name = unsafe extern "C" fn(
    *const sockaddr,
    socklen_t,
    *mut c_char,
    socklen_t,
    *mut c_char,
    socklen_t,
    c_int,
) -> c_int;

static FIND: LibcSymbol = LibcSymbol::new(c"getaddrinfo");
static NAME: LibcSymbol = LibcSymbol::new(c"getnameinfo");

/// libc's `getaddrinfo`.
pub(crate) fn find() -> Option<Find> {
    // SAFETY: libc's function of that name has that type.
    FIND.address().map(|address| unsafe { std::mem::transmute::<*const c_void, Find>(address) })
}

/// libc's `getnameinfo`.
pub(crate) fn name() -> Option<Name> {
    // SAFETY: libc's function of that name has that type.
    NAME.address().map(|address| unsafe { std::mem::transmute::<*const c_void, Name>(address) })
}

/// Whether a lookup takes no time: there is no name, or it is an address.
///
/// # Safety
/// The conditions of libc's `getaddrinfo` apply.
pub(crate) unsafe fn is_numeric(node: *const c_char, hints: *const addrinfo) -> bool {
    // SAFETY: the caller meets this function's conditions.
    let hints = unsafe { hints.as_ref() };
    if node.is_null() || hints.is_some_and(|hints| hints.ai_flags & libc::AI_NUMERICHOST != 0) {
        return true;
    }
    // SAFETY: the caller meets this function's conditions.
    let Ok(node) = (unsafe { CStr::from_ptr(node) }).to_str() else { return false };
    // An IPv6 address may name its interface.
    let version_6 = node.split_once('%').map_or(node, |(address, _)| address);
    node.parse::<Ipv4Addr>().is_ok() || version_6.parse::<Ipv6Addr>().is_ok()
}

/// A call of the resolver that owns its arguments, because the fiber may be gone when the answer
/// comes.
trait Question: Send + 'static {
    /// What the caller gets besides the result.
    type Answer: Send + 'static;

    fn ask(self) -> (c_int, Self::Answer);
}

/// Asks on a thread of the blocking pool, if the caller may wait in this way. Like the resolver, it
/// returns `EAI_SYSTEM` where `errno` has the reason: `ECANCELED`, or `ETIMEDOUT` past the deadline
/// of a scope. Otherwise `errno` stays.
fn ask_elsewhere<Q: Question>(question: Q) -> (c_int, Option<Q::Answer>) {
    let before = errno::get();
    let outcome = match cancel::stop_of_call() {
        Some(stop) => Err(stop),
        None => net::leave_if_late(move || {
            let (result, answer) = question.ask();
            (result, errno::get(), answer)
        }),
    };
    match outcome {
        Ok((result, reason, answer)) => {
            errno::set(if result == libc::EAI_SYSTEM { reason } else { before });
            (result, Some(answer))
        }
        Err(stop) => {
            errno::set(match stop {
                Stop::Errno(errno) => errno,
                Stop::TimedOut => libc::ETIMEDOUT,
            });
            (libc::EAI_SYSTEM, None)
        }
    }
}

/// `getaddrinfo` for a name.
struct FindAddresses {
    find: Find,
    node: CString,
    service: Option<CString>,
    hints: Option<Hints>,
}

/// The fields of the hints that the resolver reads. The other fields are null.
#[derive(Clone, Copy)]
struct Hints {
    flags: c_int,
    family: c_int,
    kind: c_int,
    protocol: c_int,
}

/// A list that `getaddrinfo` has made.
struct Found(*mut addrinfo);

// SAFETY: the list is in the heap, and nothing else points to it.
unsafe impl Send for Found {}

impl Drop for Found {
    fn drop(&mut self) {
        if !self.0.is_null() {
            // SAFETY: made by `getaddrinfo`, and not handed out.
            unsafe { libc::freeaddrinfo(self.0) };
        }
    }
}

impl Question for FindAddresses {
    type Answer = Found;

    fn ask(self) -> (c_int, Found) {
        let hints = self.hints.map(|hints| {
            // SAFETY: hints of zeros are valid.
            let mut all: addrinfo = unsafe { std::mem::zeroed() };
            (all.ai_flags, all.ai_family) = (hints.flags, hints.family);
            (all.ai_socktype, all.ai_protocol) = (hints.kind, hints.protocol);
            all
        });
        let service = self.service.as_ref().map_or(ptr::null(), |service| service.as_ptr());
        let hints = hints.as_ref().map_or(ptr::null(), ptr::from_ref);
        let mut found = Found(ptr::null_mut());
        // SAFETY: strings and hints live through the call, and there is a place for what is found.
        let result = unsafe { (self.find)(self.node.as_ptr(), service, hints, &raw mut found.0) };
        if result != 0 {
            // After an error, the pointer is undefined.
            found.0 = ptr::null_mut();
        }
        (result, found)
    }
}

/// `getaddrinfo`, in a fiber.
///
/// # Safety
/// The conditions of libc's `getaddrinfo` apply; `node` is not null.
pub(crate) unsafe fn find_addresses(
    find: Find,
    (node, service): (*const c_char, *const c_char),
    hints: *const addrinfo,
    found: *mut *mut addrinfo,
) -> c_int {
    if !backoff::may_yield() {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { find(node, service, hints, found) };
    }
    // SAFETY: the caller meets this function's conditions: strings, and hints or null.
    let question = unsafe {
        FindAddresses {
            find,
            node: CStr::from_ptr(node).to_owned(),
            service: (!service.is_null()).then(|| CStr::from_ptr(service).to_owned()),
            hints: hints.as_ref().map(|hints| Hints {
                flags: hints.ai_flags,
                family: hints.ai_family,
                kind: hints.ai_socktype,
                protocol: hints.ai_protocol,
            }),
        }
    };
    let (result, mut answer) = ask_elsewhere(question);
    if let (0, Some(answer)) = (result, &mut answer) {
        // SAFETY: the caller meets this function's conditions. The list is the caller's from now
        // on.
        unsafe { *found = std::mem::replace(&mut answer.0, ptr::null_mut()) };
    }
    result
}

/// `getnameinfo` for an address.
struct FindName {
    name: Name,
    address: sockaddr_storage,
    length: socklen_t,
    room: (usize, usize),
    flags: c_int,
}

impl Question for FindName {
    /// The host and the service, each with room for what the caller asked for.
    type Answer = (Vec<c_char>, Vec<c_char>);

    fn ask(self) -> (c_int, Self::Answer) {
        let (mut host, mut service) = (vec![0; self.room.0], vec![0; self.room.1]);
        let address = (&raw const self.address).cast();
        let (host_length, service_length) = (host.len() as socklen_t, service.len() as socklen_t);
        // SAFETY: the address and the buffers live through the call, and the lengths are theirs.
        let result = unsafe {
            (self.name)(
                address,
                self.length,
                host.as_mut_ptr(),
                host_length,
                service.as_mut_ptr(),
                service_length,
                self.flags,
            )
        };
        (result, (host, service))
    }
}

/// `getnameinfo`, in a fiber.
///
/// # Safety
/// The conditions of libc's `getnameinfo` apply; `host` is not null.
pub(crate) unsafe fn find_name(
    name: Name,
    (address, length): (*const sockaddr, socklen_t),
    (host, host_length): (*mut c_char, socklen_t),
    (service, service_length): (*mut c_char, socklen_t),
    flags: c_int,
) -> c_int {
    /// No host name is longer than this.
    const LONGEST: usize = 4096;

    if !backoff::may_yield() || length as usize > size_of::<sockaddr_storage>() {
        // SAFETY: the caller meets this function's conditions.
        return unsafe { name(address, length, host, host_length, service, service_length, flags) };
    }
    // SAFETY: an address of zeros is valid.
    let mut storage: sockaddr_storage = unsafe { std::mem::zeroed() };
    // SAFETY: the caller's promise for the address, which fits.
    unsafe { ptr::copy_nonoverlapping(address.cast::<u8>(), (&raw mut storage).cast(), length as usize) };
    let room = |buffer: *mut c_char, length: socklen_t| {
        if buffer.is_null() { 0 } else { (length as usize).min(LONGEST) }
    };
    let room = (room(host, host_length), room(service, service_length));
    let (result, answer) = ask_elsewhere(FindName { name, address: storage, length, room, flags });
    if let (0, Some((found_host, found_service))) = (result, answer) {
        // SAFETY: the caller's buffers have room for that many bytes.
        unsafe {
            ptr::copy_nonoverlapping(found_host.as_ptr(), host, found_host.len());
            if !service.is_null() {
                ptr::copy_nonoverlapping(found_service.as_ptr(), service, found_service.len());
            }
        }
    }
    result
}
