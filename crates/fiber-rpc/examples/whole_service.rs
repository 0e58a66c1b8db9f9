//! A whole service in ordinary blocking code, with every setting at its default. A call computes,
//! uses a pool of database connections, writes a file, runs a child process, and logs.
//!
//! ```text
//! cargo run -p fiber-rpc --example whole_service -- 127.0.0.1:7788 redis://127.0.0.1:6379 documents
//! cargo run -p rpcctl -- 127.0.0.1:7788 call moon.notary.Notary.Deposit '{"text": "to be or not to be"}'
//! ```
//!
//! The database is `kvserver` or Redis. Beyond its capacity, the service refuses the calls that
//! would be late. After SIGTERM it finishes the calls in flight, and exits.

use std::collections::BTreeSet;
use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use fiber_rpc::{CallContext, Server, Status};
use fiber_runtime::signal::{Signal, Signals};
use fiber_runtime::sync::{Mutex, Semaphore};
use fiber_runtime::{Runtime, time};

/// The messages, the client and the trait of the service.
#[allow(missing_docs, unreachable_pub)]
pub mod notary {
    fiber_rpc::include_proto!("moon.notary");
}
use notary::{CheckReply, CheckRequest, Document, Notary, NotaryServer, Receipt};

type Failure = Box<dyn Error + Send + Sync>;

/// The most connections to the database. Further calls wait for one.
const CONNECTIONS: usize = 2;

/// How long the calls in flight may take after SIGTERM.
const GRACE: Duration = Duration::from_secs(20);

/// A pool of connections of the `redis` crate, which knows nothing of fibers.
struct Database {
    client: redis::Client,
    permits: Semaphore,
    idle: Mutex<Vec<redis::Connection>>,
}

impl Database {
    fn next_number(&self) -> redis::RedisResult<u64> {
        let _permit = self.permits.acquire();
        let idle = self.idle.lock().pop();
        let mut connection = idle.map_or_else(|| self.client.get_connection(), Ok)?;
        // A connection that has failed is dropped.
        let number = redis::cmd("INCR").arg("documents").query(&mut connection)?;
        self.idle.lock().push(connection);
        Ok(number)
    }
}

struct Office {
    database: Database,
    directory: PathBuf,
}

impl Office {
    fn store(&self, text: &str) -> Result<Receipt, Failure> {
        let words = text.split_whitespace().map(str::to_lowercase).collect::<BTreeSet<_>>().len() as u64;
        let number = self.database.next_number()?;
        let path = self.directory.join(format!("{number}.txt"));
        std::fs::write(&path, text)?;
        let output = Command::new("sha256sum").arg(&path).output()?;
        let line = String::from_utf8(output.stdout)?;
        let digest = line.split_whitespace().next().ok_or("sha256sum has printed nothing")?;
        tracing::info!(number, words, "stored a document");
        Ok(Receipt { number, words, digest: digest.to_owned() })
    }
}

impl Notary for Office {
    fn deposit(&self, cx: &CallContext, document: Document) -> Result<Receipt, Status> {
        let _span = tracing::info_span!("deposit", peer = %cx.peer()).entered();
        self.store(&document.text).map_err(|error| Status::application(error.to_string()))
    }

    fn check(&self, _: &CallContext, _: CheckRequest) -> Result<CheckReply, Status> {
        Ok(CheckReply {})
    }
}

/// Serves until SIGTERM or SIGINT.
///
/// # Errors
/// If the address is in use, the URL of the database is invalid, or the directory cannot be made.
pub fn run(address: SocketAddr, database: &str, directory: PathBuf) -> Result<(), Failure> {
    tracing::subscriber::set_global_default(tracing_subscriber::fmt().finish())?;
    std::fs::create_dir_all(&directory)?;
    let client = redis::Client::open(database)?;
    let database = Database { client, permits: Semaphore::new(CONNECTIONS), idle: Mutex::new(Vec::new()) };
    // SAFETY: no fiber waits while it uses a thread-local.
    unsafe { Runtime::builder().start() }?.block_on(move || {
        let signals = Signals::new([Signal::TERMINATE, Signal::INTERRUPT])?;
        let service = NotaryServer::new(Office { database, directory });
        let server = Server::builder().service(service).reflection(true).bind(address)?.spawn();
        tracing::info!("listening on {}", server.local_addr());
        signals.wait()?;
        let report = server.shutdown(time::now() + GRACE);
        tracing::info!("stopped with {} calls abandoned", report.abandoned_calls);
        Ok(())
    })
}

fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [address, database, directory] = arguments.as_slice() else {
        return Err("usage: whole_service ADDRESS DATABASE_URL DIRECTORY".into());
    };
    run(address.parse()?, database, directory.into())
}
