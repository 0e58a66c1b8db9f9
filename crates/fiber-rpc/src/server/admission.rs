//! `Admission`: how much memory a caller gets before its login, and after it.

use crate::service::CallContext;
use crate::status::Status;

/// Memory that an [`Admission`] has granted. Its drop gives the memory back.
pub type Reservation = Box<dyn Send + Sync>;

/// Keeps callers that have not logged in from taking the memory of a server.
///
/// An [`Interceptor`](crate::intercept::Interceptor) sees only whole requests, so it cannot do
/// that. Until [`check_login`](Self::check_login) has succeeded once for a connection, the server
/// runs only calls of the [login service](Self::login_service), one at a time and with at most
/// 4 KiB each. It refuses every other call with the status of that check, and stores none of its
/// bytes. A gRPC connection may also call `Check` of the health service, as probes cannot log in.
///
/// The methods run on the fiber that reads the connection, so its pings wait meanwhile. Their
/// context has the peer and the state of the connection, but nothing of a call.
pub trait Admission: Send + Sync + 'static {
    /// Returns the full name of the service with which callers log in.
    fn login_service(&self) -> &str;

    /// Checks whether the connection has logged in, or needs no login.
    ///
    /// # Errors
    /// The answer to the calls of this connection.
    fn check_login(&self, cx: &CallContext) -> Result<(), Status>;

    /// Called for each call that is refused for a missing login.
    fn note_refusal(&self, _cx: &CallContext, _service: &str, _status: &Status) {}

    /// Grants memory for a message of more than 32 KiB, before its bytes arrive. The reservation
    /// of a request is dropped when its call ends. `service` is empty for a message of a stream.
    ///
    /// # Errors
    /// The answer to the call.
    fn reserve(&self, _cx: &CallContext, _service: &str, _bytes: usize) -> Result<Reservation, Status> {
        Ok(Box::new(()))
    }
}
