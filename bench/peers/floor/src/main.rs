//! The minimum cost of a replicated write: the practical upper limit for `SET` on three nodes of
//! kvserver.
//!
//! ```text
//!   peer-floor PORT DIRECTORY
//! ```
//!
//! One process receives requests of Redis clients on PORT, and two others keep copies. Each round
//! takes the requests of all clients, sends them to both copies, writes and syncs them, waits for
//! one copy, and answers `+OK` to every request. There is no Raft, no store, no checksum and no
//! recovery: the bytes go into a file of a fixed size, which is overwritten from the start when it
//! is full.
#![forbid(unsafe_code)]

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use bench_kit::fail;
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::event::{PollFd, PollFlags, poll};

/// Bytes of the file, written once before the start: a sync then changes no metadata.
const FILE_BYTES: usize = 256 << 20;

/// Writes begin at multiples of this, as those of kvserver do.
const BLOCK: usize = 4096;

/// Room for the bytes that are read from one client in a round.
const READ_BYTES: usize = 256 << 10;

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["copy", address, file] => copy(address, Path::new(file)),
        [port, directory] => port
            .parse()
            .map_err(|_| io::Error::new(ErrorKind::InvalidInput, format!("{port} is no port")))
            .and_then(|port| lead(port, &PathBuf::from(directory))),
        _ => fail("usage: peer-floor PORT DIRECTORY"),
    };
    if let Err(error) = result {
        fail(&error.to_string());
    }
}

/// A file that is written in blocks, one after the other.
struct Log {
    file: File,
    end: usize,
}

impl Log {
    fn create(path: &Path) -> io::Result<Log> {
        let file = File::options().read(true).write(true).create(true).truncate(true).open(path)?;
        let zeros = vec![0; 1 << 20];
        for start in (0..FILE_BYTES).step_by(zeros.len()) {
            file.write_all_at(&zeros, start as u64)?;
        }
        file.sync_all()?;
        Ok(Log { file, end: 0 })
    }

    /// Writes `bytes`, padded to whole blocks, and syncs them.
    fn append(&mut self, bytes: &mut Vec<u8>) -> io::Result<()> {
        bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
        if self.end + bytes.len() > FILE_BYTES {
            self.end = 0;
        }
        self.file.write_all_at(bytes, self.end as u64)?;
        self.end += bytes.len();
        self.file.sync_data()
    }
}

/// Keeps a copy: writes the received bytes and sends their count back.
fn copy(address: &str, file: &Path) -> io::Result<()> {
    let mut log = Log::create(file)?;
    let mut leader = TcpStream::connect(address)?;
    leader.set_nodelay(true)?;
    let mut bytes = Vec::new();
    let mut length = [0; 4];
    while leader.read_exact(&mut length).is_ok() {
        bytes.resize(u32::from_le_bytes(length) as usize, 0);
        leader.read_exact(&mut bytes)?;
        log.append(&mut bytes)?;
        leader.write_all(&[1])?;
    }
    Ok(())
}

/// Another process with a copy. It ends with its connection.
struct Copy {
    stream: TcpStream,
    rounds: u64,
    _process: Child,
}

impl Copy {
    fn start(listener: &TcpListener, file: &Path) -> io::Result<Copy> {
        let program = std::env::current_exe()?;
        let address = listener.local_addr()?.to_string();
        let process =
            Command::new(program).arg("copy").arg(address).arg(file).stdin(Stdio::null()).spawn()?;
        let (stream, _) = listener.accept()?;
        stream.set_nodelay(true)?;
        Ok(Copy { stream, rounds: 0, _process: process })
    }

    /// Counts the answers that have arrived.
    fn count(&mut self) -> io::Result<()> {
        let mut answers = [0; 64];
        match (&self.stream).read(&mut answers)? {
            0 => Err(ErrorKind::UnexpectedEof.into()),
            count => {
                self.rounds += count as u64;
                Ok(())
            }
        }
    }
}

struct Client {
    stream: TcpStream,
    input: Vec<u8>,
    /// Requests of this round.
    requests: usize,
}

fn lead(port: u16, directory: &Path) -> io::Result<()> {
    let private = TcpListener::bind("127.0.0.1:0")?;
    let mut copies =
        [Copy::start(&private, &directory.join("copy1"))?, Copy::start(&private, &directory.join("copy2"))?];
    let mut log = Log::create(&directory.join("log"))?;
    let listener = TcpListener::bind(("127.0.0.1", port))?;
    listener.set_nonblocking(true)?;
    let epoll = epoll::create(CreateFlags::CLOEXEC)?;
    let key = |fd: i32| EventData::new_u64(fd as u64);
    epoll::add(&epoll, &listener, key(listener.as_raw_fd()), EventFlags::IN)?;
    // By descriptor.
    let mut clients: Vec<Option<Client>> = Vec::new();
    let mut events: Vec<Event> = Vec::with_capacity(1024);
    let (mut batch, mut round) = (Vec::new(), 0);
    loop {
        events.clear();
        match epoll::wait(&epoll, spare_capacity(&mut events), None) {
            Ok(_) => {}
            Err(rustix::io::Errno::INTR) => continue,
            Err(error) => return Err(error.into()),
        }
        batch.clear();
        for event in &events {
            let at = event.data.u64() as usize;
            if at == listener.as_raw_fd() as usize {
                while let Ok((stream, _)) = listener.accept() {
                    stream.set_nonblocking(true)?;
                    stream.set_nodelay(true)?;
                    let at = stream.as_raw_fd();
                    epoll::add(&epoll, &stream, key(at), EventFlags::IN)?;
                    if clients.len() <= at as usize {
                        clients.resize_with(at as usize + 1, || None);
                    }
                    clients[at as usize] = Some(Client { stream, input: Vec::new(), requests: 0 });
                }
            } else if let Some(client) = &mut clients[at]
                && take(client, &mut batch).is_err()
            {
                clients[at] = None; // closing it takes it out of epoll
            }
        }
        if batch.is_empty() {
            continue;
        }
        round += 1;
        for copy in &mut copies {
            copy.stream.write_all(&(batch.len() as u32).to_le_bytes())?;
            copy.stream.write_all(&batch)?;
        }
        log.append(&mut batch)?;
        while copies.iter().all(|copy| copy.rounds < round) {
            let [one, two] = &copies;
            let mut waits =
                [PollFd::new(&one.stream, PollFlags::IN), PollFd::new(&two.stream, PollFlags::IN)];
            poll(&mut waits, None)?;
            let ready = waits.map(|wait| !wait.revents().is_empty());
            for (copy, _) in copies.iter_mut().zip(ready).filter(|(_, is_ready)| *is_ready) {
                copy.count()?;
            }
        }
        for client in clients.iter_mut().flatten().filter(|client| client.requests > 0) {
            let replies = b"+OK\r\n".repeat(std::mem::take(&mut client.requests));
            // As many replies as there are requests in flight fit into the send buffer.
            let _ = client.stream.write_all(&replies);
        }
    }
}

/// Reads from a client and moves its whole requests into the batch.
fn take(client: &mut Client, batch: &mut Vec<u8>) -> io::Result<()> {
    client.input.reserve(READ_BYTES);
    match rustix::io::read(&client.stream, spare_capacity(&mut client.input)) {
        Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
        Ok(_) | Err(rustix::io::Errno::AGAIN) => {}
        Err(error) => return Err(error.into()),
    }
    let mut taken = 0;
    while let Some(length) = request(&client.input[taken..]) {
        taken += length;
        client.requests += 1;
    }
    batch.extend(client.input.drain(..taken));
    Ok(())
}

/// Returns the length of the first request, an array of strings; `None` if it is incomplete.
fn request(input: &[u8]) -> Option<usize> {
    let number = |from: usize| {
        let end = from + input.get(from..)?.iter().position(|byte| *byte == b'\n')?;
        let digits = std::str::from_utf8(input[from + 1..end].trim_ascii()).ok()?;
        Some((digits.parse::<usize>().ok()?, end + 1))
    };
    let (words, mut at) = number(0)?;
    for _ in 0..words {
        let (bytes, start) = number(at)?;
        at = start + bytes + 2;
    }
    (input.len() >= at).then_some(at)
}
