//! What `poll`, `ioctl` and a repeated `connect` report about a simulated socket.

use libc::{POLLERR, POLLHUP, POLLIN, POLLOUT, POLLRDHUP, POLLRDNORM, POLLWRNORM, c_int, c_short};

use super::socket::{Socket, State};
use crate::engine::reactor::Interest;

impl Socket {
    /// Returns all events of `poll` that the socket has.
    pub(crate) fn events(&self) -> c_short {
        let (has_input_ended, has_hung_up) = match &self.state {
            State::Idle => (self.error.is_some(), true),
            State::Listening { .. } | State::Connecting { .. } => (false, false),
            State::Connected(it) => (it.has_input_ended(), it.has_input_ended() && it.has_output_ended()),
        };
        let has_input = !matches!(self.state, State::Idle) && self.is_ready(Interest::Read);
        let events = [
            (has_input || has_input_ended, POLLIN | POLLRDNORM),
            (self.is_ready(Interest::Write), POLLOUT | POLLWRNORM),
            (has_input_ended, POLLRDHUP),
            (has_hung_up, POLLHUP),
            (self.error.is_some(), POLLERR),
        ];
        events.iter().filter(|(is_set, _)| *is_set).fold(0, |all, (_, event)| all | event)
    }

    pub(crate) fn unread_bytes(&self) -> usize {
        if let State::Connected(connection) = &self.state { connection.input.len() } else { 0 }
    }

    pub(crate) fn is_connecting(&self) -> bool {
        matches!(self.state, State::Connecting { .. })
    }

    pub(crate) fn is_listening(&self) -> bool {
        matches!(self.state, State::Listening { .. })
    }

    /// Fails as `connect` does on a socket that is in use, or whose last attempt has failed.
    pub(crate) fn check_unused(&mut self) -> Result<(), c_int> {
        match self.state {
            State::Idle => self.error.take().map_or(Ok(()), Err),
            State::Connecting { .. } => Err(libc::EALREADY),
            State::Listening { .. } | State::Connected(_) => Err(libc::EISCONN),
        }
    }
}
