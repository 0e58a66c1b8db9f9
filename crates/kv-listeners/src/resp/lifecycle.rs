//! `Lifecycle`: how far a node that runs as `redis-server` has come with its start, and whether a
//! client has sent `SHUTDOWN`. Any other node serves from the beginning.
//!
//! ```text
//!   Starting ──► users and settings are applied ──► Importing ──► Serving
//! ```

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use fiber_runtime::sync::Mutex;
use kv_process::runtime::stop::Stop;
use kv_store::redis::NO_SUCH_DATABASE;

/// How long a new connection waits for the users. A small node has them by then, so its first
/// client needs no retry.
const START_WAIT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Lifecycle {
    /// Only such a node accepts `SHUTDOWN`.
    pub is_redis_server: bool,
    is_starting: AtomicBool,
    is_loading: AtomicBool,
    started: Stop,
    /// Begins with `SHUTDOWN`.
    pub shutdown: Stop,
    /// The result of the last save, after which no file of Redis changes. The lock is held while a
    /// start or a stop changes those files.
    pub last_save: Mutex<Option<Result<(), String>>>,
    /// The client, or `shutdown-on-sigterm`, has said `SAVE`.
    pub demands_save: AtomicBool,
    /// The client has said `NOSAVE`.
    pub skips_save: AtomicBool,
    /// The next start undoes changes of some users. It is set before clients are admitted.
    pub declares_users: AtomicBool,
    /// It runs as `redis-server` without `appendonly yes`. It is set before clients are admitted.
    pub lacks_append_only: AtomicBool,
    /// The value of `databases`. It is set before clients are admitted.
    pub databases: AtomicI64,
}

impl Lifecycle {
    /// With `loads`, clients get `LOADING` until [`Lifecycle::serve`].
    pub fn new(is_redis_server: bool, loads: bool) -> Lifecycle {
        Lifecycle {
            is_redis_server,
            is_starting: AtomicBool::new(loads),
            is_loading: AtomicBool::new(loads),
            ..Lifecycle::default()
        }
    }

    /// Whether the store may lack keys of the RDB file.
    pub fn is_loading(&self) -> bool {
        // Pairs with `serve`.
        self.is_loading.load(Ordering::Acquire)
    }

    /// The value of `appendonly` that clients see. Under the name `redis-server`, scripts choose
    /// the files by it. Any other node has its log.
    pub(crate) fn is_append_only(&self) -> bool {
        !self.lacks_append_only.load(Ordering::Relaxed)
    }

    /// Returns whether the declared users are in force. Waits a short time for them.
    pub(crate) fn await_users(&self) -> bool {
        // Pairs with `admit`.
        let is_starting = || self.is_starting.load(Ordering::Acquire);
        if is_starting() {
            self.started.sleep(START_WAIT);
        }
        !is_starting()
    }

    /// Returns the error of `SELECT` for a database that the store lacks. It is Redis' own if Redis
    /// would lack the database, too.
    pub(crate) fn no_such_database(&self, number: i64) -> &'static str {
        match (0..self.databases.load(Ordering::Relaxed)).contains(&number) {
            true => "ERR DB index is out of range: Moon has 16 databases, 0 to 15, whatever `databases` says",
            false => NO_SUCH_DATABASE,
        }
    }

    /// Lets clients connect and log in.
    pub fn admit(&self) {
        self.is_starting.store(false, Ordering::Release);
        self.started.begin();
    }

    /// Lets clients use the keys.
    pub fn serve(&self) {
        self.is_loading.store(false, Ordering::Release);
        self.admit();
    }
}
