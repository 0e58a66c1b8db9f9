//! Random calls on both ends of a connection give the same results in Linux and in a simulation.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::time::{Duration, Instant};

use crate::common::simulation;
use fiber_runtime::net::{TcpListener, TcpStream};
use fiber_runtime::sim::network;
use fiber_runtime::{random, select};

const SCRIPTS: u64 = 1000;
const STEPS: usize = 10;

#[derive(Clone, Copy, Debug)]
enum Call {
    Write,
    Read,
    Peek,
    TakeError,
    Shutdown(Shutdown),
    Close,
    CloseWithReset,
}

/// What can be seen of an end without changing it.
#[derive(Debug, PartialEq)]
struct Looks {
    is_readable: bool,
    is_peer_closed: bool,
    has_peer: bool,
}

struct Ends([Option<TcpStream>; 2]);

impl Ends {
    fn new(listener: &TcpListener) -> Ends {
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        Ends([client, listener.accept().unwrap().0].map(|stream| {
            stream.set_nodelay(true).unwrap();
            stream.set_nonblocking(true).unwrap();
            Some(stream)
        }))
    }

    fn call(&mut self, end: usize, call: Call) -> Result<usize, Option<i32>> {
        let Some(mut stream) = self.0[end].take() else { return Ok(0) };
        let outcome = match call {
            Call::Write => stream.write(b"x"),
            Call::Read => stream.read(&mut [0]),
            Call::Peek => stream.peek(&mut [0]),
            Call::TakeError => stream.take_error().unwrap().map_or(Ok(0), Err),
            Call::Shutdown(how) => stream.shutdown(how).map(|()| 0),
            Call::Close => return Ok(0),
            Call::CloseWithReset => {
                stream.set_linger(Some(Duration::ZERO)).unwrap();
                return Ok(0);
            }
        };
        self.0[end] = Some(stream);
        outcome.map_err(|error| error.raw_os_error())
    }

    fn looks(&self) -> Vec<Looks> {
        let look = |stream: &TcpStream| Looks {
            is_readable: select! { readable(stream) => true, default => false },
            is_peer_closed: stream.is_peer_closed(),
            has_peer: stream.peer_addr().is_ok(),
        };
        self.0.iter().flatten().map(look).collect()
    }
}

fn draw_call() -> Call {
    match random() % 16 {
        0 => Call::Close,
        1 => Call::CloseWithReset,
        2 => Call::Shutdown(Shutdown::Read),
        3 => Call::Shutdown(Shutdown::Write),
        4 => Call::Shutdown(Shutdown::Both),
        5 => Call::TakeError,
        6 => Call::Peek,
        7..=11 => Call::Write,
        _ => Call::Read,
    }
}

#[test]
fn simulated_tcp_answers_as_linux_does() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    for seed in 0..SCRIPTS {
        let (script, expected) = simulation(seed).run(|| {
            network::set_latency(Duration::ZERO..=Duration::ZERO);
            let mut ends = Ends::new(&TcpListener::bind("127.0.0.1:0").unwrap());
            let script = [(); STEPS].map(|()| (random() as usize % 2, draw_call()));
            (script, script.map(|(end, call)| (ends.call(end, call), ends.looks())))
        });
        let mut ends = Ends::new(&listener);
        for (step, (outcome, looks)) in expected.into_iter().enumerate() {
            let (end, call) = script[step];
            let done = &script[..=step];
            assert_eq!(ends.call(end, call), outcome, "{done:?}");
            // The kernel may deliver a packet after the call has returned.
            let deadline = Instant::now() + Duration::from_secs(20);
            while ends.looks() != looks {
                assert!(Instant::now() < deadline, "{done:?}: {:?}, simulated {looks:?}", ends.looks());
                std::thread::sleep(Duration::from_millis(1));
            }
        }
    }
}
