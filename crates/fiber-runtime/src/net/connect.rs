//! Connecting to one of several addresses, some of which may not answer ("happy eyeballs", RFC
//! 8305).
//!
//! The attempts begin one after the other, each a quarter of a second after the one before, or at
//! once when that has failed; the first to succeed is taken, and the others are given up. Addresses
//! of the two families take turns, so that a network on which one of them leads nowhere costs a
//! quarter of a second and not minutes. One fiber does it all: it waits for several descriptors.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use libc::pollfd;
use socket2::{Domain, SockAddr};

use super::endpoint::{Endpoint, native};
use super::simulated;
use crate::engine::reactor::several;
use crate::time;

/// How long an attempt runs before the next one begins (the Connection Attempt Delay of RFC 8305,
/// section 5).
const STAGGER: Duration = Duration::from_millis(250);

/// Why none of several addresses could be connected to. Inside the [`io::Error`] of a connect,
/// whose kind is that of the last attempt.
#[derive(Debug)]
pub struct ConnectError {
    attempts: Vec<(SocketAddr, io::Error)>,
}

impl ConnectError {
    /// The addresses that were tried, in the order in which they failed, with their errors.
    pub fn attempts(&self) -> &[(SocketAddr, io::Error)] {
        &self.attempts
    }

    fn into_io_error(mut self) -> io::Error {
        match self.attempts.len() {
            0 => io::Error::new(io::ErrorKind::InvalidInput, "the name stands for no address"),
            // With a single attempt, the kernel's own error is more useful.
            1 => self.attempts.swap_remove(0).1,
            count => io::Error::new(self.attempts[count - 1].1.kind(), self),
        }
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no address could be connected to")?;
        for (position, (address, error)) in self.attempts.iter().enumerate() {
            write!(f, "{} {address}: {error}", if position == 0 { ":" } else { ";" })?;
        }
        Ok(())
    }
}

impl std::error::Error for ConnectError {}

/// Connects to the first of `addresses` that answers, until `deadline`.
pub(super) fn first_to_answer(addresses: Vec<SocketAddr>, deadline: Option<Instant>) -> io::Result<Endpoint> {
    if let [only] = addresses[..] {
        return Endpoint::connect(&SockAddr::from(only), deadline);
    }
    let mut waiting = take_turns(addresses).into_iter();
    let mut begun: Vec<(SocketAddr, Endpoint)> = Vec::new();
    let mut failed = ConnectError { attempts: Vec::new() };
    let mut next_start = time::now();
    loop {
        let now = time::now();
        if (begun.is_empty() || next_start <= now)
            && let Some(address) = waiting.next()
        {
            match begin(&address) {
                Ok((endpoint, true)) => return finish(endpoint),
                Ok((endpoint, false)) => {
                    begun.push((address, endpoint));
                    next_start = now + STAGGER;
                }
                Err(error) => failed.attempts.push((address, error)),
            }
            continue;
        }
        if begun.is_empty() {
            return Err(failed.into_io_error());
        }
        let until = match deadline {
            _ if waiting.len() == 0 => deadline,
            None => Some(next_start),
            Some(deadline) => Some(deadline.min(next_start)),
        };
        let has_ended = wait_for_any(&begun, until)?;
        // The loop runs backwards, so that removing an attempt does not move those that are still
        // to be checked.
        for position in (0..begun.len()).rev().filter(|&position| has_ended[position]) {
            let (address, endpoint) = begun.remove(position);
            match endpoint.take_error()? {
                None => return finish(endpoint),
                Some(error) => {
                    failed.attempts.push((address, error));
                    // This attempt has failed, so the next one begins at once.
                    next_start = time::now();
                }
            }
        }
        if !has_ended.contains(&true) && deadline.is_some_and(|deadline| deadline <= time::now()) {
            return Err(io::ErrorKind::TimedOut.into());
        }
    }
}

/// Waits for the end of an attempt, at most `until`. Returns which attempts have ended.
fn wait_for_any(begun: &[(SocketAddr, Endpoint)], until: Option<Instant>) -> io::Result<Vec<bool>> {
    let endpoints = begun.iter().map(|(_, endpoint)| endpoint);
    if let Some(sockets) = endpoints.clone().map(Endpoint::simulated).collect::<Option<Vec<_>>>() {
        return simulated::wait_for_connects(&sockets, until);
    }
    let entry = |endpoint: &Endpoint| pollfd { fd: endpoint.fd(), events: libc::POLLOUT, revents: 0 };
    let mut entries: Vec<pollfd> = endpoints.map(entry).collect();
    native(several::poll_until(&mut entries, until))?;
    Ok(entries.iter().map(|entry| entry.revents != 0).collect())
}

/// Begins an attempt; true if it has succeeded at once.
fn begin(address: &SocketAddr) -> io::Result<(Endpoint, bool)> {
    let endpoint = Endpoint::stream(Domain::for_address(*address))?;
    if let Some(socket) = endpoint.simulated() {
        socket.call(|network, id| network.connect(id, *address))?;
        return Ok((endpoint, false));
    }
    match endpoint.socket().connect(&SockAddr::from(*address)) {
        Ok(()) => Ok((endpoint, true)),
        Err(error) if matches!(error.raw_os_error(), Some(libc::EINPROGRESS | libc::EINTR)) => {
            Ok((endpoint, false))
        }
        Err(error) => Err(error),
    }
}

fn finish(endpoint: Endpoint) -> io::Result<Endpoint> {
    if endpoint.simulated().is_none() {
        endpoint.set_nonblocking(false)?;
    }
    Ok(endpoint)
}

/// Alternates between the families, beginning with that of the first address; within each the order
/// stays.
fn take_turns(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let Some(first) = addresses.first().copied() else { return addresses };
    let (ours, others): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|address| address.is_ipv4() == first.is_ipv4());
    let (mut ours, mut others) = (ours.into_iter(), others.into_iter());
    let mut all = Vec::with_capacity(ours.len() + others.len());
    while ours.len() + others.len() > 0 {
        all.extend(ours.next());
        all.extend(others.next());
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(list: &[&str]) -> Vec<SocketAddr> {
        list.iter().map(|address| address.parse().unwrap()).collect()
    }

    #[test]
    fn the_families_take_turns() {
        let given = addresses(&["[::1]:1", "[::2]:1", "[::3]:1", "1.1.1.1:1", "2.2.2.2:1"]);
        let turns = addresses(&["[::1]:1", "1.1.1.1:1", "[::2]:1", "2.2.2.2:1", "[::3]:1"]);
        assert_eq!(take_turns(given), turns);
        assert_eq!(take_turns(Vec::new()), Vec::new());
    }
}
