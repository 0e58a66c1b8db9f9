//! The targets of kvserver: what Redis clients, HTTP clients and operators may write.
//!
//! The targets `redis` and `web` talk to a whole node, see `node.rs`.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use fiber_runtime::time;
use kv_config::{Config, quote};
use kv_drop_in::syntax;
use kv_listeners::resp;
use kv_listeners::resp::decode::{Decoder, RequestBatch};
use kv_protocol::command::Reply;
use kv_protocol::source::{Link, Source, Step};
use kv_store::keyspace::{Bounds, Pending, SubscriberCounts, WriteBatch};
use kv_store::machine::KvMachine;
use kv_values::rdb;
use kv_values::replication::append_only::{CommandReader, Manifest};
use kvserver::redis_server;

use super::node::{Client, HTTP_PORT, REDIS_PORT, exchange, with_new_node};

/// In an input of the target `redis`, this line passes the turn to the other of two clients.
const NEXT_CLIENT: &[u8] = b"~~";

/// The virtual time of a turn, in which commands block and keys expire.
const TURN: Duration = Duration::from_millis(20);

/// Lines with the names of a listing, a zero byte, and the object of the first name.
pub fn archive(data: &[u8]) {
    let mut parts = data.splitn(2, |byte| *byte == 0);
    let listing = String::from_utf8_lossy(parts.next().unwrap_or_default());
    kv_archive::fuzz::read_archive(&listing, parts.next().unwrap_or_default());
}

/// The first byte says how the rest is cut, and the requests must not depend on that. From 128
/// on, that byte also chooses tiny limits for the node. Two clients take turns to send the
/// requests. The node then still answers a third one.
pub fn redis(data: &[u8]) {
    redis_statistics(data);
}

/// Runs the target [`redis`], and returns the node's replies to `INFO commandstats` and `PING`.
pub fn redis_statistics(data: &[u8]) -> String {
    let Some((&cut, bytes)) = data.split_first() else { return String::new() };
    let whole = requests(bytes, bytes.len().max(1));
    assert_eq!(
        whole,
        requests(bytes, usize::from(cut).max(1)),
        "the requests depend on how the bytes are cut"
    );

    let bytes = bytes.to_vec();
    let reply = with_new_node(cut.saturating_sub(127), move || {
        let mut clients = [Client::connect(REDIS_PORT), Client::connect(REDIS_PORT)];
        let lines: Vec<&[u8]> = bytes.split_inclusive(|byte| *byte == b'\n').collect();
        for (turn, lines) in lines.split(|line| line.trim_ascii() == NEXT_CLIENT).enumerate() {
            clients[turn % 2].send(&lines.concat());
            time::sleep(TURN);
        }
        clients.into_iter().for_each(|client| drop(client.finish()));
        exchange(REDIS_PORT, b"INFO commandstats\r\nPING\r\n")
    });
    let reply = String::from_utf8_lossy(&reply).into_owned();
    // An input may have taken rights from the user.
    let is_answered = ["+PONG\r\n", "-NOAUTH", "-NOPERM"].iter().any(|expected| reply.contains(expected));
    assert!(is_answered, "a fresh connection got {reply:?}");
    reply
}

/// The words of all requests, and whether what follows them is refused.
fn requests(bytes: &[u8], cut: usize) -> (Vec<Vec<Vec<u8>>>, bool) {
    let (mut decoder, mut batch) = (Decoder::new(resp::Limits::default()), RequestBatch::default());
    let (mut buffer, mut requests) = (bytes::BytesMut::new(), Vec::new());
    for part in bytes.chunks(cut) {
        buffer.extend_from_slice(part);
        loop {
            let result = decoder.decode(&mut buffer, &mut batch);
            requests.extend(batch.iter().map(|words| words.tail(0).map(<[u8]>::to_vec).collect::<Vec<_>>()));
            if result.is_err() {
                return (requests, true);
            }
            if batch.is_empty() {
                break;
            }
        }
    }
    (requests, false)
}

/// The bytes of an HTTP client. The server then still answers another one.
pub fn web(data: &[u8]) {
    let bytes = data.to_vec();
    let reply = with_new_node(0, move || {
        exchange(HTTP_PORT, &bytes);
        exchange(HTTP_PORT, b"GET /livez HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n")
    });
    assert!(reply.starts_with(b"HTTP/1.1 200 "), "{}", String::from_utf8_lossy(&reply));
}

/// A conf file. If it is taken, its settings mean the same when they are written again.
pub fn conf(data: &[u8]) {
    static FILE: OnceLock<std::path::PathBuf> = OnceLock::new();
    let file =
        FILE.get_or_init(|| std::env::temp_dir().join(format!("moon-fuzz-{}.conf", std::process::id())));
    std::fs::write(file, data).expect("the folder for temporary files can be written");
    let result = Config::load_with_remarks(file, [], []);
    let _ = std::fs::remove_file(file); // the next input writes it again
    let config = match result {
        Ok((config, _)) => config,
        Err(error) => {
            assert!(!error.to_string().is_empty());
            return;
        }
    };
    let name = &config.settings.cluster;
    let again = format!("node0ip=127.0.0.1\nnode0port=1\ncluster={}\n", quote(name));
    let (again, _) = Config::parse(Path::new("again.conf"), &again, [], []).expect("a quoted name is taken");
    assert_eq!(&again.settings.cluster, name);
}

/// The input is a `redis.conf`, which is also every file that it includes, and its lines are flags.
/// What is accepted must be a conf file, and words in quotes must be read back as they are.
pub fn redis_conf(data: &[u8]) {
    struct OneFile<'a>(&'a [u8]);
    impl syntax::Files for OneFile<'_> {
        fn read(&self, _: &Path, limit: usize) -> std::io::Result<Vec<u8>> {
            Ok(self.0[..self.0.len().min(limit)].to_vec())
        }

        fn list(&self, directory: &Path) -> Vec<PathBuf> {
            vec![directory.join("a.conf"), directory.join("b")]
        }
    }
    let files = OneFile(data);
    for words in [vec![b"redis.conf".to_vec()], data.split(|byte| *byte == b'\n').map(Vec::from).collect()] {
        let mut reader = syntax::Reader::new(&files);
        let read = reader.command_line(&words, data);
        let directives = reader.finish();
        for directive in directives.iter().take(100) {
            let quoted = directive.values.iter().map(|word| format!("\"{}\" ", word.escape_ascii()));
            assert_eq!(syntax::split(String::from_iter(quoted).as_bytes()).as_ref(), Ok(&directive.values));
        }
        match read.and_then(|_| redis_server::check(&directives)) {
            Ok(conf) => {
                drop(Config::parse(Path::new("equal.conf"), &conf, [], []).expect("it is a conf file"))
            }
            Err(problem) => assert!(!problem.is_empty()),
        }
    }
}

/// A manifest, or an append-only file. Without its torn tail, the file has only whole commands.
/// The target `master` executes such commands.
pub fn append_only(data: &[u8]) {
    if let Ok(manifest) = Manifest::parse(data) {
        assert!(manifest.files.iter().all(|name| Path::new(name).file_name() == Some(name.as_ref())));
    }
    let mut start = 0;
    if let Ok(mut preamble) = rdb::Reader::new(data) {
        preamble.is_preamble = true;
        if std::iter::from_fn(|| preamble.next().transpose()).any(|part| part.is_err()) {
            return;
        }
        start = preamble.position();
    }
    let until = |end: u64| CommandReader::new(&data[start as usize..end as usize], start);
    let Ok(end) = until(data.len() as u64).find_end() else { return };
    assert_eq!(until(end).find_end().ok(), Some(end));
    let mut commands = until(end);
    while let Some(offset) = commands.next(|offset, _| offset).expect("the first pass has read it") {
        assert_eq!(data[offset as usize], b'*');
    }
}

/// The stream of a master. The store applies a beginning of it, and the same bytes again change
/// nothing.
pub fn master(data: &[u8]) {
    let machine = KvMachine::new();
    let (pin, summary) = machine.store().view().pin_with_summary();
    let (mut pending, mut entry, mut counts) = (Pending::default(), Vec::new(), SubscriberCounts::default());
    let mut batch = WriteBatch::for_reads(&pin, &summary, 1_000, Bounds::WIDEST)
        .for_writes(&mut pending, &mut entry, summary.time)
        .with_subscriber_counts(&mut counts);
    let mut indices = 1..;
    // Returns the offset after a step that succeeds, and whether the step has effects.
    let mut take = |step: Step| {
        batch.begin(indices.next().unwrap());
        let reply = kv_store::redis::run(&mut batch, &step.program(["key".into(), data.to_vec().into()]));
        assert_eq!(batch.stopped(), None);
        assert!(!matches!(&reply, Reply::Error(error) if error.contains("internal error")), "{reply:?}");
        let has_effects = batch.effect_bytes() > 0;
        if has_effects {
            batch.seal();
        }
        (Source::of_reply(&reply).ok().map(|source| source.expect("the record stays").offset()), has_effects)
    };
    take(Step::Begin { copy: 1, former: None, address: String::new() });
    let links = vec![Link::default()];
    let mut applied = take(Step::Stream { copy: 1, links }).0.expect("the copy has begun");
    loop {
        match take(Step::Apply { copy: 1, link: 0, id: String::new(), offset: 0, is_same_history: true }) {
            (Some(offset), true) if offset > applied && offset <= data.len() as u64 => applied = offset,
            (Some(offset), false) => break assert!(offset == applied && offset == data.len() as u64),
            outcome => break assert_eq!(outcome, (None, false), "after offset {applied}"),
        }
    }
}
