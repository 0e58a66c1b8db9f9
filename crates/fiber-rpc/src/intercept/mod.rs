//! Code that runs around calls: authentication, logs, metrics, traces.
//!
//! On a server an [`Interceptor`] runs between the frame and the service. On a client a
//! [`ClientInterceptor`] runs between the user's code and a [`Caller`].
//!
//! ```text
//!  Intercepted { b, Intercepted { a, Channel } }                 ServerBuilder::interceptor(a).interceptor(b)
//!
//!  client ──► b ──► a ──► Channel ──► wire ──► limits ──► metrics ──► a ──► b ──► the service's method
//!         ◄──   ◄──   ◄──         ◄──      ◄──        ◄──         ◄──   ◄──
//! ```
//!
//! # Order
//! On a server the interceptor that was added first sees a call first and its outcome last. It runs
//! on the same fiber as the method: the fiber of the call or, for
//! [`Dispatch::Inline`](crate::Dispatch::Inline), the reader fiber of the connection. It runs after
//! the server's own limits have admitted the call. A call that is refused at a limit, or because
//! the server does not have its service, reaches no interceptor.
//!
//! On a client the outermost wrapper sees a call first. Inside a wrapper that retries it sees each
//! attempt, outside of it one call.
//!
//! # Panics
//! A panic of an interceptor counts as a panic of the method: the call ends with
//! [`Code::Internal`](crate::Code::Internal), and the connection goes on. On a client it unwinds
//! through the caller.
//!
//! If a method panics, or its wait is ended by its deadline or its caller, it unwinds through the
//! server's interceptors: [`Next::run`] does not return. Put code that must run in any case into a
//! `Drop`.
//!
//! # Cost
//! Without an interceptor a call costs the server one comparison.
//!
//! This crate has these interceptors: [`BearerAuth`] and [`BearerToken`], [`LogCalls`],
//! [`CallMetrics`] for clients, [`ServerTracing`](crate::trace::ServerTracing) and
//! [`ClientTracing`](crate::trace::ClientTracing).

mod auth;
mod log;
mod unwound;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use fiber_runtime::{Handle, time};

pub use self::auth::{AUTHORIZATION, BearerAuth, BearerToken};
pub use self::log::LogCalls;
pub(crate) use self::unwound::{code_of_unwinding, run_watched, watched};

use crate::call::{Caller, Readiness, Reply, Request};
use crate::channel::ClientStream;
use crate::error::CallError;
use crate::metadata::Metadata;
use crate::metrics::{CallMetrics, Outcome};
use crate::reflection::MethodKind;
use crate::service::CallContext;
use crate::status::Status;

/// Runs around the methods of a server. See the [module](self) for order, panics and cost.
///
/// ```
/// use fiber_rpc::intercept::{IncomingCall, Interceptor, Next};
/// use fiber_rpc::{Bytes, Code, Status};
///
/// /// Takes calls of one tenant only.
/// struct Tenant(&'static str);
///
/// impl Interceptor for Tenant {
///     fn intercept(&self, call: &mut IncomingCall<'_>, next: Next<'_>) -> Result<Bytes, Status> {
///         if call.context().metadata().get("tenant") != Some(self.0.as_bytes()) {
///             return Err(Status::new(Code::PermissionDenied, "another tenant's server"));
///         }
///         next.run(call)
///     }
/// }
/// ```
pub trait Interceptor: Send + Sync + 'static {
    /// Handles a call: refuses it, or continues with [`Next::run`] and returns the outcome, changed
    /// or not.
    ///
    /// It works on every kind of method. The result of a method that streams its results is empty,
    /// and is returned when the stream has ended.
    ///
    /// # Errors
    /// The status goes to the caller.
    fn intercept(&self, call: &mut IncomingCall<'_>, next: Next<'_>) -> Result<Bytes, Status>;
}

impl<I: Interceptor + ?Sized> Interceptor for Arc<I> {
    fn intercept(&self, call: &mut IncomingCall<'_>, next: Next<'_>) -> Result<Bytes, Status> {
        (**self).intercept(call, next)
    }
}

/// A call that a server has admitted.
#[derive(Debug)]
pub struct IncomingCall<'a> {
    pub(crate) context: &'a mut CallContext,
    pub(crate) service: &'a str,
    pub(crate) method: &'a str,
    pub(crate) kind: MethodKind,
    pub(crate) payload_bytes: usize,
}

impl<'a> IncomingCall<'a> {
    /// The call's peer, deadline, metadata and trace context.
    pub fn context(&self) -> &CallContext {
        self.context
    }

    /// The metadata that the interceptors after this one and the method will see. To pass them
    /// information, for example the identity of the caller, [`set`](Metadata::set) it: that removes
    /// entries of the same name that the caller sent.
    pub fn metadata_mut(&mut self) -> &mut Metadata {
        &mut self.context.metadata
    }

    /// Full name of the service.
    pub fn service(&self) -> &'a str {
        self.service
    }

    /// Name of the method. The service may not have it.
    pub fn method(&self) -> &'a str {
        self.method
    }

    /// How many messages are sent in each direction.
    pub fn kind(&self) -> MethodKind {
        self.kind
    }

    /// Bytes of the encoded arguments; 0 for a stream of arguments.
    pub fn payload_bytes(&self) -> usize {
        self.payload_bytes
    }
}

/// The rest of the chain: the other interceptors and the method.
pub struct Next<'a> {
    pub(crate) rest: &'a [Box<dyn Interceptor>],
    /// Runs the method; called once.
    pub(crate) method: &'a mut dyn FnMut(&CallContext) -> Result<Bytes, Status>,
}

impl Next<'_> {
    /// Runs the other interceptors and the method.
    ///
    /// # Errors
    /// The errors of the other interceptors and the method.
    pub fn run(self, call: &mut IncomingCall<'_>) -> Result<Bytes, Status> {
        match self.rest.split_first() {
            Some((first, rest)) => first.intercept(call, Next { rest, method: self.method }),
            None => (self.method)(call.context),
        }
    }
}

impl fmt::Debug for Next<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Next").field("rest", &self.rest.len()).finish_non_exhaustive()
    }
}

/// Runs around the calls of a client. By default every method passes the call on.
///
/// ```
/// use fiber_rpc::intercept::{ClientInterceptor, Intercepted};
/// use fiber_rpc::{CallError, Caller, Reply, Request};
///
/// /// Adds the tenant to all calls.
/// struct Tenant(&'static str);
///
/// impl ClientInterceptor for Tenant {
///     fn unary(&self, mut request: Request, next: &dyn Caller) -> Result<Reply, CallError> {
///         request.options.metadata.set("tenant", self.0);
///         next.unary(request)
///     }
/// }
///
/// fn of_tenant(channel: fiber_rpc::Channel) -> impl Caller {
///     Intercepted::new(channel, Tenant("blue"))
/// }
/// ```
pub trait ClientInterceptor: Send + Sync + 'static {
    /// Handles a call that waits for its reply.
    ///
    /// # Errors
    /// The errors of the call, or the interceptor's own. Return [`CallError::NotSent`] only if the
    /// call was not passed on.
    fn unary(&self, request: Request, next: &dyn Caller) -> Result<Reply, CallError> {
        next.unary(request)
    }

    /// Handles the opening of a call with streams.
    ///
    /// # Errors
    /// As [`unary`](Self::unary).
    fn open(&self, request: Request, next: &dyn Caller) -> Result<ClientStream, CallError> {
        next.open(request)
    }

    /// Handles a call that is not answered. It must not wait.
    ///
    /// # Errors
    /// As [`unary`](Self::unary).
    fn one_way(&self, request: Request, next: &dyn Caller) -> Result<(), CallError> {
        next.one_way(request)
    }
}

impl<I: ClientInterceptor + ?Sized> ClientInterceptor for Arc<I> {
    fn unary(&self, request: Request, next: &dyn Caller) -> Result<Reply, CallError> {
        (**self).unary(request, next)
    }

    fn open(&self, request: Request, next: &dyn Caller) -> Result<ClientStream, CallError> {
        (**self).open(request, next)
    }

    fn one_way(&self, request: Request, next: &dyn Caller) -> Result<(), CallError> {
        (**self).one_way(request, next)
    }
}

/// Without an interceptor, calls go on as they are.
impl<I: ClientInterceptor> ClientInterceptor for Option<I> {
    fn unary(&self, request: Request, next: &dyn Caller) -> Result<Reply, CallError> {
        match self {
            Some(interceptor) => interceptor.unary(request, next),
            None => next.unary(request),
        }
    }

    fn open(&self, request: Request, next: &dyn Caller) -> Result<ClientStream, CallError> {
        match self {
            Some(interceptor) => interceptor.open(request, next),
            None => next.open(request),
        }
    }

    fn one_way(&self, request: Request, next: &dyn Caller) -> Result<(), CallError> {
        match self {
            Some(interceptor) => interceptor.one_way(request, next),
            None => next.one_way(request),
        }
    }
}

/// A [`Caller`] whose calls go through an interceptor first. Wrap it again for more; the outermost
/// interceptor runs first.
#[derive(Clone, Debug)]
pub struct Intercepted<C, I = Arc<dyn ClientInterceptor>> {
    caller: C,
    interceptor: I,
}

impl<C: Caller, I: ClientInterceptor> Intercepted<C, I> {
    /// Passes the calls of `caller` through `interceptor`.
    pub fn new(caller: C, interceptor: I) -> Self {
        Intercepted { caller, interceptor }
    }

    /// The wrapped caller.
    pub fn inner(&self) -> &C {
        &self.caller
    }
}

impl<C: Caller, I: ClientInterceptor> Caller for Intercepted<C, I> {
    fn unary(&self, request: Request) -> Result<Reply, CallError> {
        self.interceptor.unary(request, &self.caller)
    }

    fn open(&self, request: Request) -> Result<ClientStream, CallError> {
        self.interceptor.open(request, &self.caller)
    }

    fn one_way(&self, request: Request) -> Result<(), CallError> {
        self.interceptor.one_way(request, &self.caller)
    }

    fn connect(&self) {
        self.caller.connect();
    }

    fn readiness(&self) -> Readiness {
        self.caller.readiness()
    }

    fn runtime(&self) -> Option<Handle> {
        self.caller.runtime()
    }
}

/// Counts the calls of a client.
impl ClientInterceptor for CallMetrics {
    fn unary(&self, request: Request, next: &dyn Caller) -> Result<Reply, CallError> {
        // Cloning a borrowed name costs nothing; generated clients use borrowed names.
        let (service, method) = (request.service.clone(), request.method.clone());
        let running = self.begin(&service, &method, request.payload.len(), time::now());
        let result = next.unary(request);
        running.end(Outcome::of(&result), result.as_ref().map_or(0, |reply| reply.payload.len()));
        result
    }

    fn open(&self, request: Request, next: &dyn Caller) -> Result<ClientStream, CallError> {
        let (service, method, began) = (request.service.clone(), request.method.clone(), time::now());
        let running = self.begin(&service, &method, 0, began);
        let result = next.open(request);
        match &result {
            Err(_) => running.end(Outcome::of(&result), 0),
            Ok(stream) => {
                running.detach();
                let (metrics, service, method) = (self.clone(), service.clone(), method.clone());
                stream.on_end(move |end| {
                    let bytes = (end.sent_bytes, end.received_bytes);
                    metrics.end_detached((&service, &method), began, Outcome::of(&end.result), bytes);
                });
            }
        }
        result
    }

    fn one_way(&self, request: Request, next: &dyn Caller) -> Result<(), CallError> {
        let (service, method) = (request.service.clone(), request.method.clone());
        let running = self.begin(&service, &method, request.payload.len(), time::now());
        let result = next.one_way(request);
        running.end(Outcome::of(&result), 0);
        result
    }
}
