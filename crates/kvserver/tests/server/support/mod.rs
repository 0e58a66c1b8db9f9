//! Nodes in this process, and a client that can send single bytes.

mod faults;
mod node;

use std::io::{BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use fiber_runtime::Runtime;
use moon_testkit::resp::read_reply;

pub(crate) use faults::Faults;
pub(crate) use moon_testkit::resp::{Reply, request};
pub(crate) use node::Node;

/// How long a test waits for something that must happen.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

fn runtime() -> Runtime {
    let builder = Runtime::builder().workers(2).name("test");
    let builder = builder.stack_size(kv_config::Settings::default().stack_bytes);
    // SAFETY: no fiber waits while it uses a thread-local.
    unsafe { builder.start() }.unwrap()
}

/// One connection on a plain thread. Any error of its socket fails the test.
pub(crate) struct Client {
    pub(crate) stream: BufReader<TcpStream>,
}

impl Client {
    pub(crate) fn connect(address: SocketAddr) -> Client {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.set_write_timeout(Some(TIMEOUT)).unwrap();
        Client { stream: BufReader::new(stream) }
    }

    pub(crate) fn send_raw(&mut self, bytes: &[u8]) {
        self.stream.get_mut().write_all(bytes).unwrap();
    }

    pub(crate) fn send(&mut self, words: &[&[u8]]) {
        self.send_raw(&request(words));
    }

    /// Sends a command of blank-separated words and returns its reply.
    #[track_caller]
    pub(crate) fn call(&mut self, line: &str) -> Reply {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        self.send(&words);
        self.reply()
    }

    #[track_caller]
    pub(crate) fn reply(&mut self) -> Reply {
        read_reply(&mut self.stream).unwrap()
    }

    /// Whether the server has closed the connection, with nothing before.
    pub(crate) fn is_at_end(&mut self) -> bool {
        matches!(self.stream.read(&mut [0]), Ok(0))
    }
}

#[track_caller]
pub(crate) fn wait_until(what: &str, holds: impl FnMut() -> bool) {
    moon_testkit::wait::wait_until(what, TIMEOUT, holds);
}
