//! The example of a whole service, as a process, at ten times its capacity.

#[allow(dead_code, unreachable_pub, reason = "its command line is not used here")]
#[path = "../../examples/whole_service.rs"]
mod example;

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use fiber_rpc::{CallError, CallOptions, Channel, ChannelConfig, Code};
use fiber_runtime::{JoinHandle, spawn, time};

use self::example::notary::{CheckRequest, Document, NotaryClient, Receipt};
use crate::support::*;

/// Names the folder of the test in the process that runs the service.
const FOLDER: &str = "FIBER_RPC_TEST_SERVICE";
const DEADLINE: Duration = Duration::from_secs(2);
const TEXT: &str = "To be or not to be";

/// A process that ends with the test.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts Redis, and a socket `far` that delays each command. So the database limits the service,
/// and the load of the machine hardly does.
fn start_database(folder: &Path) -> Option<Process> {
    let near = folder.join("near");
    let mut redis = Command::new("redis-server");
    redis.args(["--port", "0", "--save", "", "--unixsocket"]).arg(&near).current_dir(folder);
    let redis = Process(redis.stdout(Stdio::null()).spawn().ok()?);
    eventually("Redis listens", || UnixStream::connect(&near).is_ok());
    let listener = UnixListener::bind(folder.join("far")).unwrap();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut server = UnixStream::connect(&near).unwrap();
            let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
            thread::spawn(move || std::io::copy(&mut from, &mut to));
            thread::spawn(move || {
                let mut command = [0; 1024];
                while let Ok(length @ 1..) = client.read(&mut command) {
                    thread::sleep(millis(40));
                    let _ = server.write_all(&command[..length]);
                }
            });
        }
    });
    Some(redis)
}

fn deposit(client: &NotaryClient, within: Duration) -> JoinHandle<Result<Receipt, CallError>> {
    let client = client.clone();
    spawn(move || client.deposit(&Document { text: TEXT.to_owned() }, CallOptions::within(within)))
}

/// Returns the calls in a second that the service answers to a burst, of which it refuses none.
fn measure_capacity(client: &NotaryClient) -> u32 {
    let began = time::now();
    let burst: Vec<_> = (0..50).map(|_| deposit(client, 10 * DEADLINE)).collect();
    for call in burst {
        let receipt = call.join().unwrap().unwrap();
        assert_eq!((receipt.words, receipt.digest.len()), (4, 64));
    }
    (50.0 / (time::now() - began).as_secs_f64()).ceil() as u32
}

/// The calls of one second.
#[derive(Debug, Default)]
struct Tally {
    in_time: u32,
    refused: u32,
    unknown: u32,
}

/// Offers `rate` calls in each second, until `is_enough` accepts the tallies so far. Returns all.
fn offer(client: &NotaryClient, rate: u32, is_enough: impl Fn(&[Tally]) -> bool) -> Vec<Tally> {
    let count = |calls: Vec<JoinHandle<Result<Receipt, CallError>>>| {
        let mut tally = Tally::default();
        for call in calls {
            match call.join().unwrap() {
                Ok(_) => tally.in_time += 1,
                Err(error) if error.is_not_executed() => tally.refused += 1,
                Err(error) => {
                    assert!(error.status().is_none_or(|it| it.code() == Code::DeadlineExceeded), "{error}");
                    tally.unknown += 1;
                }
            }
        }
        tally
    };
    let (mut seconds, mut tallies) = (Vec::new(), Vec::new());
    while !is_enough(&tallies) {
        assert!(tallies.len() < 30, "{rate} calls a second: {tallies:?}");
        let began = time::now();
        let call = |number| {
            time::sleep_until(began + Duration::from_secs(1) * number / rate);
            deposit(client, DEADLINE)
        };
        seconds.push((1..=rate).map(call).collect());
        client.check(&CheckRequest {}, CallOptions::new(soon())).unwrap();
        if seconds.len() > DEADLINE.as_secs() as usize {
            tallies.push(count(seconds.remove(0)));
        }
    }
    tallies.extend(seconds.into_iter().map(count));
    tallies
}

#[test]
fn a_whole_service_survives_ten_times_its_capacity_and_stops_gracefully() {
    if let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) {
        let database = format!("redis+unix://{}/far", folder.display());
        return example::run(localhost(), &database, folder.join("documents")).unwrap();
    }
    let folder = tempfile::tempdir().unwrap();
    let Some(_redis) = start_database(folder.path()) else {
        return eprintln!("skipped: redis-server is not installed");
    };
    let mut command = this_test_again();
    command.env(FOLDER, folder.path()).env("NO_COLOR", "1").stdout(Stdio::piped());
    let mut service = Process(command.spawn().unwrap());
    let mut log = BufReader::new(service.0.stdout.take().unwrap()).lines().map_while(Result::ok);
    let address = log.find_map(|line| line.split_once("listening on ")?.1.parse().ok()).unwrap();
    let log = thread::spawn(move || log.collect::<Vec<_>>());
    let pid = service.0.id().to_string();

    let (answered, unknown) = run(1, move || {
        let client = NotaryClient::new(Channel::new(address, ChannelConfig::default()));
        let capacity = measure_capacity(&client);
        // A busy machine may spoil any seconds, but without shedding only the first has answers.
        let tallies = offer(&client, 10 * capacity, |tallies| {
            let [_, _, .., one, two] = tallies else { return false };
            let in_time = one.in_time + two.in_time;
            10 * in_time >= 8 * 2 * capacity && 10 * (one.unknown + two.unknown) <= in_time
        });
        println!("capacity {capacity}: {tallies:?}");
        assert!(tallies.iter().any(|tally| tally.refused > 5 * capacity), "{tallies:?}");

        let last: Vec<_> = (0..10).map(|_| deposit(&client, 10 * DEADLINE)).collect();
        fiber_runtime::yield_now();
        // The answer shows that the server has read the calls before this one.
        client.check(&CheckRequest {}, CallOptions::new(soon())).unwrap();
        assert!(Command::new("kill").args(["-TERM", &pid]).status().unwrap().success());
        last.into_iter().for_each(|call| drop(call.join().unwrap().unwrap()));
        let sum = |figure: fn(&Tally) -> u32| tallies.iter().map(figure).sum::<u32>() as usize;
        (60 + sum(|tally| tally.in_time), sum(|tally| tally.unknown))
    });

    assert!(service.0.wait().unwrap().success());
    let stored = std::fs::read_dir(folder.path().join("documents")).unwrap().count();
    assert!((answered..=answered + unknown).contains(&stored), "no refused call has stored a document");
    let log = log.join().unwrap();
    let lines = log.iter().filter(|line| line.contains("stored a document"));
    assert_eq!(lines.filter(|line| line.matches("deposit{").count() == 1).count(), stored);
    assert!(log.iter().any(|line| line.contains("stopped with 0 calls abandoned")), "{:?}", log.last());
}
