//! A chat: every member receives all messages. A slow reader misses messages, and does not hold up
//! the others.
//!
//! Each member has a queue of its own in the room. Messages that do not fit are counted, and the
//! member gets the number of missed ones. Behind that queue flow control limits the server: it
//! sends a member no more than the member takes.
//!
//! ```text
//! cargo run -p fiber-rpc --example chat
//! cargo run -p fiber-rpc --example chat -- serve 127.0.0.1:7790
//! cargo run -p fiber-rpc --example chat -- join 127.0.0.1:7790 ada
//! ```

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fiber_rpc::typed::{TypedIncoming, TypedOutgoing};
use fiber_rpc::{CallContext, CallOptions, Channel, ChannelConfig, Server, Status};
use fiber_runtime::sync::{Mutex, channel};
use fiber_runtime::{Runtime, offload, spawn, time};

/// Stubs of `proto/chat.proto`.
pub mod chat {
    fiber_rpc::include_proto!("moon.chat");
}

use chat::{ChatClient, ChatServer, Heard, Said};

/// Messages that wait for one member; at the limit it misses further ones.
const QUEUE: usize = 256;

/// The room.
#[derive(Default)]
pub struct Room {
    members: Mutex<BTreeMap<String, Arc<Member>>>,
}

struct Member {
    queue: channel::Sender<Heard>,
    missed: AtomicU64,
}

impl Room {
    /// Sends a text to all members. It never waits.
    fn say(&self, from: &str, text: &str) {
        for member in self.members.lock().values() {
            let missed = member.missed.swap(0, Ordering::Relaxed);
            let message = Heard { from: from.to_owned(), text: text.to_owned(), missed };
            if member.queue.try_send(message).is_err() {
                member.missed.fetch_add(missed + 1, Ordering::Relaxed);
            }
        }
    }
}

/// Removes a member from the room however its call ends.
struct Seat<'a> {
    room: &'a Room,
    name: String,
}

impl Drop for Seat<'_> {
    fn drop(&mut self) {
        self.room.members.lock().remove(&self.name);
    }
}

impl chat::Chat for Room {
    fn join(
        &self,
        _cx: &CallContext,
        mut said: TypedIncoming<Said>,
        heard: TypedOutgoing<Heard>,
    ) -> Result<(), Status> {
        let name = said.recv()?.map(|first| first.name).filter(|name| !name.is_empty());
        let name = name.ok_or_else(|| Status::invalid_argument("the first message says who joins"))?;
        let (sender, queue) = channel::bounded(QUEUE);
        let member = Arc::new(Member { queue: sender, missed: AtomicU64::new(0) });
        let seat = {
            let mut members = self.members.lock();
            if members.contains_key(&name) {
                return Err(Status::application(format!("there is a {name} here already")));
            }
            members.insert(name.clone(), Arc::clone(&member));
            Seat { room: self, name: name.clone() }
        };
        // A separate fiber waits for the member's connection, so that this one can receive the
        // member's messages.
        let telling = spawn({
            let heard = heard.clone();
            move || queue.iter().try_for_each(|message| heard.send(&message))
        });
        // The first message is empty: it confirms that the member is in the room.
        heard.send(&Heard::default())?;
        while let Some(message) = said.recv()? {
            self.say(&name, &message.text);
        }
        // The queue ends with its last sender; its remaining messages are still sent.
        drop(seat);
        let missed = member.missed.load(Ordering::Relaxed);
        drop(member);
        telling.join().map_err(|error| Status::application(error.to_string()))??;
        if missed > 0 {
            heard.send(&Heard { missed, ..Heard::default() })?;
        }
        Ok(())
    }
}

/// The result of the demonstration.
#[derive(Debug)]
pub struct Report {
    /// Messages that were sent.
    pub said: u64,
    /// Messages that each fast member received.
    pub heard: Vec<u64>,
    /// Messages that the slow member received, and the number that it was reported to have missed.
    pub slow: (u64, u64),
}

/// Several members send messages; each waits for its own message before it sends the next. One
/// member does not read before they have finished.
pub fn demonstrate(talkers: u64, messages: u64) -> Result<Report, String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let server = Server::builder()
        .service(ChatServer::new(Room::default()))
        .bind(SocketAddr::from(([127, 0, 0, 1], 0)))
        .map_err(|error| text(&error))?
        .spawn();
    let address = server.local_addr();
    let limit = || CallOptions::within(Duration::from_secs(120));

    let mut config = ChannelConfig::default();
    // Its window is small, so that it soon falls behind.
    config.windows.stream = 4 << 10;
    let slow = ChatClient::new(Channel::new(address, config));
    let (slow_says, mut slow_hears) = slow.join(limit()).map_err(|error| text(&error))?;
    slow_says.send(&Said { name: "slow".into(), text: String::new() }).map_err(|error| text(&error))?;
    slow_hears.recv().map_err(|error| text(&error))?;

    // All members join before the first message.
    let mut members = Vec::new();
    for talker in 0..talkers {
        let client = ChatClient::new(Channel::new(address, ChannelConfig::default()));
        let (says, mut hears) = client.join(limit()).map_err(|error| text(&error))?;
        let name = format!("talker {talker}");
        says.send(&Said { name: name.clone(), text: String::new() }).map_err(|error| text(&error))?;
        hears.recv().map_err(|error| text(&error))?;
        members.push((client, name, says, hears));
    }
    let talking: Vec<_> = members
        .into_iter()
        .map(|(client, name, says, mut hears)| {
            spawn(move || {
                let mut heard = 0;
                for number in 0..messages {
                    says.send(&Said { name: String::new(), text: format!("message {number}") })?;
                    while let Some(message) = hears.recv()? {
                        heard += 1;
                        if message.from == name {
                            break;
                        }
                    }
                }
                // The others may still send messages.
                while heard < talkers * messages && hears.recv()?.is_some() {
                    heard += 1;
                }
                says.finish()?;
                while hears.recv()?.is_some() {}
                client.channel().close();
                Ok::<_, fiber_rpc::CallError>(heard)
            })
        })
        .collect();
    let mut heard = Vec::new();
    for talker in talking {
        heard.push(talker.join().map_err(|error| text(&error))?.map_err(|error| text(&error))?);
    }

    slow_says.finish().map_err(|error| text(&error))?;
    let (mut slow_heard, mut missed) = (0, 0);
    for message in slow_hears {
        let message = message.map_err(|error| text(&error))?;
        slow_heard += u64::from(!message.from.is_empty());
        missed += message.missed;
    }
    slow.channel().close();
    server.shutdown(time::now() + Duration::from_secs(1));
    Ok(Report { said: talkers * messages, heard, slow: (slow_heard, missed) })
}

const HELP: &str = "\
chat: a room over streams in both directions

Usage: chat                       five members talk, a sixth reads slowly
       chat serve ADDRESS
       chat join ADDRESS NAME     says the lines of the standard input
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    // SAFETY: no fiber waits while it uses a thread-local.
    let runtime = match unsafe { Runtime::builder().workers(2).start() } {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("chat: the runtime does not start: {error}");
            return ExitCode::FAILURE;
        }
    };
    match runtime.block_on(move || run(&arguments)) {
        Ok(status) => status,
        Err(message) => {
            eprintln!("chat: {message}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &[String]) -> Result<ExitCode, String> {
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let address = |text: &str| text.parse::<SocketAddr>().map_err(|error| format!("{text}: {error}"));
    match words[..] {
        [] => {
            let Report { said, heard, slow } = demonstrate(5, 200)?;
            println!("{said} messages were said");
            println!("quick members heard {heard:?}");
            println!("the slow one heard {} and was told that it missed {}", slow.0, slow.1);
        }
        ["serve", at] => {
            let server = Server::builder().service(ChatServer::new(Room::default())).reflection(true);
            let server =
                server.bind(address(at)?).map_err(|error| format!("listening on {at} failed: {error}"))?;
            println!("a room on {}", server.local_addr());
            server.serve();
        }
        ["join", at, name] => join(address(at)?, name)?,
        ["--help" | "-h"] => print!("{HELP}"),
        _ => {
            eprint!("chat: it is not used like this\n\n{HELP}");
            return Ok(ExitCode::from(2));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn join(address: SocketAddr, name: &str) -> Result<(), String> {
    let client = ChatClient::new(Channel::new(address, ChannelConfig::default()));
    let options = CallOptions::within(Duration::from_secs(24 * 3600));
    let (says, hears) = client.join(options).map_err(|error| error.to_string())?;
    says.send(&Said { name: name.to_owned(), text: String::new() }).map_err(|error| error.to_string())?;
    let listening = spawn(move || {
        for message in hears {
            match message {
                Ok(message) if message.from.is_empty() && message.missed == 0 => {}
                Ok(Heard { from, text, missed: 0 }) => println!("{from}: {text}"),
                Ok(Heard { from, text, missed }) => println!("({missed} missed) {from}: {text}"),
                Err(error) => return println!("the room is gone: {error}"),
            }
        }
    });
    // Waiting for a line blocks a thread. It must not be the worker's, which serves the connection.
    while let Some(line) = offload(|| std::io::stdin().lines().next()) {
        let text = line.map_err(|error| error.to_string())?;
        says.send(&Said { name: String::new(), text }).map_err(|error| error.to_string())?;
    }
    says.finish().map_err(|error| error.to_string())?;
    listening.join().map_err(|error| error.to_string())
}
