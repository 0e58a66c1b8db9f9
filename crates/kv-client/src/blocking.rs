//! The clerks for plain threads, each of which owns a runtime.

use std::io;
use std::net::SocketAddr;
use std::ops::{ControlFlow, Deref};
use std::time::Duration;

use bytes::Bytes;
use fiber_rpc::tls::ClientTls;
use fiber_runtime::Runtime;
use fiber_runtime::sync::channel;
use kv_protocol::command::{Change, NodeStatus, ReadMode, Reply, ScanPage};

use super::{
    Clerk, ClerkConfig, ClerkError, Credentials, Lifetime, Operation, Transaction, TransactionOutcome, Watch,
    WatchError,
};

/// A [`Clerk`] for plain threads. Operations of several threads run at the same time.
#[derive(Debug)]
pub struct BlockingClerk {
    clerk: Clerk,
    runtime: Runtime,
}

impl BlockingClerk {
    /// As [`Clerk::new`], with a runtime of its own.
    ///
    /// # Errors
    /// The runtime cannot be started.
    pub fn new(endpoints: Vec<SocketAddr>, config: ClerkConfig) -> io::Result<BlockingClerk> {
        BlockingClerk::with_tls(endpoints, config, None)
    }

    /// As [`Clerk::with_tls`], with a runtime of its own.
    ///
    /// # Errors
    /// The runtime cannot be started.
    pub fn with_tls(
        endpoints: Vec<SocketAddr>,
        config: ClerkConfig,
        tls: Option<ClientTls>,
    ) -> io::Result<BlockingClerk> {
        BlockingClerk::with_credentials(endpoints, config, tls, Credentials::None)
    }

    /// As [`Clerk::with_credentials`], with a runtime of its own.
    ///
    /// # Errors
    /// The runtime cannot be started.
    pub fn with_credentials(
        endpoints: Vec<SocketAddr>,
        config: ClerkConfig,
        tls: Option<ClientTls>,
        credentials: Credentials,
    ) -> io::Result<BlockingClerk> {
        // The profile is that of the calling program, which a client library must not refuse.
        let builder = Runtime::builder().workers(1).name("clerk").allow_panic_abort(true);
        BlockingClerk::on(crate::runtime::start(builder)?, endpoints, config, tls, credentials)
    }

    fn on(
        runtime: Runtime,
        endpoints: Vec<SocketAddr>,
        config: ClerkConfig,
        tls: Option<ClientTls>,
        credentials: Credentials,
    ) -> io::Result<BlockingClerk> {
        let clerk = runtime.block_on(move || Clerk::with_credentials(endpoints, config, tls, credentials))?;
        Ok(BlockingClerk { clerk, runtime })
    }

    /// See [`Clerk::with_read_mode`].
    #[must_use]
    pub fn with_read_mode(mut self, mode: ReadMode) -> BlockingClerk {
        self.clerk = self.clerk.with_read_mode(mode);
        self
    }

    fn in_fiber<T: Send + 'static>(&self, operation: impl FnOnce(&Clerk) -> T + Send + 'static) -> T {
        let clerk = self.clerk.clone();
        self.runtime.block_on(move || operation(&clerk))
    }

    /// See [`Clerk::get`].
    ///
    /// # Errors
    /// As there.
    pub fn get(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>, ClerkError> {
        let key = key.into();
        self.in_fiber(|clerk| clerk.get(key))
    }

    /// See [`Clerk::put`].
    ///
    /// # Errors
    /// As there.
    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<u64, ClerkError> {
        let key = key.into();
        let value = value.into();
        self.in_fiber(|clerk| clerk.put(key, value))
    }

    /// See [`Clerk::append`].
    ///
    /// # Errors
    /// As there.
    pub fn append(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<u64, ClerkError> {
        let key = key.into();
        let value = value.into();
        self.in_fiber(|clerk| clerk.append(key, value))
    }

    /// See [`Clerk::delete`].
    ///
    /// # Errors
    /// As there.
    pub fn delete(&self, keys: Vec<Bytes>) -> Result<u64, ClerkError> {
        self.in_fiber(|clerk| clerk.delete(keys))
    }

    /// See [`Clerk::compare_and_swap`].
    ///
    /// # Errors
    /// As there.
    pub fn compare_and_swap(
        &self,
        key: impl Into<Bytes>,
        expected: Option<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<(bool, Option<Bytes>), ClerkError> {
        let key = key.into();
        let value = value.into();
        self.in_fiber(|clerk| clerk.compare_and_swap(key, expected, value))
    }

    /// See [`Clerk::increment`].
    ///
    /// # Errors
    /// As there.
    pub fn increment(&self, key: impl Into<Bytes>, delta: i64) -> Result<i64, ClerkError> {
        let key = key.into();
        self.in_fiber(move |clerk| clerk.increment(key, delta))
    }

    /// See [`Clerk::put_for`].
    ///
    /// # Errors
    /// As there.
    pub fn put_for(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        time: Duration,
    ) -> Result<u64, ClerkError> {
        let key = key.into();
        let value = value.into();
        self.in_fiber(move |clerk| clerk.put_for(key, value, time))
    }

    /// See [`Clerk::expire`].
    ///
    /// # Errors
    /// As there.
    pub fn expire(&self, key: impl Into<Bytes>, time: Duration) -> Result<bool, ClerkError> {
        let key = key.into();
        self.in_fiber(move |clerk| clerk.expire(key, time))
    }

    /// See [`Clerk::persist`].
    ///
    /// # Errors
    /// As there.
    pub fn persist(&self, key: impl Into<Bytes>) -> Result<bool, ClerkError> {
        let key = key.into();
        self.in_fiber(|clerk| clerk.persist(key))
    }

    /// See [`Clerk::time_to_live`].
    ///
    /// # Errors
    /// As there.
    pub fn time_to_live(&self, key: impl Into<Bytes>) -> Result<Lifetime, ClerkError> {
        let key = key.into();
        self.in_fiber(|clerk| clerk.time_to_live(key))
    }

    /// See [`Clerk::batch`].
    ///
    /// # Errors
    /// As there.
    pub fn batch(&self, operations: Vec<Operation>) -> Result<Vec<Reply>, ClerkError> {
        self.in_fiber(|clerk| clerk.batch(operations))
    }

    /// See [`Clerk::transact`].
    ///
    /// # Errors
    /// As there.
    pub fn transact(&self, transaction: Transaction) -> Result<TransactionOutcome, ClerkError> {
        self.in_fiber(|clerk| clerk.transact(transaction))
    }

    /// See [`Clerk::watch`]. `see` runs on the calling thread.
    ///
    /// # Errors
    /// As there.
    pub fn watch(
        &self,
        watch: Watch,
        mut see: impl FnMut(&[Change], u64) -> ControlFlow<()>,
    ) -> Result<(), WatchError> {
        let clerk = self.clerk.clone();
        // The watcher waits for the answer to each message, so neither channel holds a second one.
        let (send_changes, changes) = channel::bounded(1);
        let (send_answer, answers) = channel::bounded(1);
        let watcher = self.runtime.spawn(move || {
            clerk.watch(watch, |seen, next| match send_changes.send((seen.to_vec(), next)) {
                Ok(()) => answers.recv().unwrap_or(ControlFlow::Break(())),
                Err(_) => ControlFlow::Break(()),
            })
        });
        while let Ok((seen, next)) = changes.recv() {
            // A watcher that takes no answer has ended, and `join` returns the reason.
            let _ = send_answer.send(see(&seen, next));
        }
        watcher.join().unwrap_or_else(|error| error.resume())
    }

    /// See [`Clerk::scan`].
    ///
    /// # Errors
    /// As there.
    pub fn scan(
        &self,
        prefix: impl Into<Bytes>,
        after: Option<Bytes>,
        limit: u32,
        values: bool,
    ) -> Result<ScanPage, ClerkError> {
        let prefix = prefix.into();
        self.in_fiber(move |clerk| clerk.scan(prefix, after, limit, values))
    }

    /// See [`Clerk::status`].
    ///
    /// # Errors
    /// As there.
    pub fn status(&self, node: SocketAddr) -> Result<NodeStatus, ClerkError> {
        self.in_fiber(move |clerk| clerk.status(node))
    }
}

/// A [`BlockingClerk`] that also runs closures of the program in fibers.
///
/// The program starts the runtime. So it has promised the condition of
/// [`Builder::start`](fiber_runtime::Builder::start) for these closures.
#[derive(Debug)]
pub struct RuntimeClerk(BlockingClerk);

impl RuntimeClerk {
    /// As [`Clerk::with_credentials`], on `runtime`.
    ///
    /// # Errors
    /// As there.
    pub fn new(
        runtime: Runtime,
        endpoints: Vec<SocketAddr>,
        config: ClerkConfig,
        tls: Option<ClientTls>,
        credentials: Credentials,
    ) -> io::Result<RuntimeClerk> {
        BlockingClerk::on(runtime, endpoints, config, tls, credentials).map(RuntimeClerk)
    }

    /// Runs `operation` in a fiber, and returns its result.
    pub fn run<T: Send + 'static>(&self, operation: impl FnOnce(&Clerk) -> T + Send + 'static) -> T {
        self.0.in_fiber(operation)
    }
}

impl Deref for RuntimeClerk {
    type Target = BlockingClerk;

    fn deref(&self) -> &BlockingClerk {
        &self.0
    }
}
