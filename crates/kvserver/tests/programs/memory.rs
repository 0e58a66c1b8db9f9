//! What a node counts as its memory beside what the kernel reports, and the formula of
//! `docs/operate/sizing.md`.

use ::redis::{Client, Connection, InfoDict, RedisResult, cmd, pipe};
use moon_testkit::random::Random;

use super::*;

const MIB: u64 = 1 << 20;

/// The settings for a busy machine and a slow build.
const PATIENT: &str = "request_timeout_ms=60000\n";

/// Each shape has a name and the commands that add one unit of it. `N` is the number of the unit,
/// `*7` are seven random characters, and `=7` seven equal ones. What follows `|` is repeated.
#[rustfmt::skip]
const SHAPES: &[(&str, &str, usize)] = &[
    ("strings of 300 bytes", "MSET | *16 =300", 10),
    ("strings of 1,100 bytes", "SET N =1100", 0),
    ("strings of 70 kB", "SET N =70000", 0),
    ("bitmaps of 100 kB", "SETBIT N 800000 1", 0),
    ("random keys of 500 bytes with a TTL", "SET *500 1 EX 9000", 0),
    ("hashes with a token of 80 bytes", "HSET N user N token =80", 0),
    ("one list, elements of 600 bytes", "RPUSH key | =600", 10),
];

/// Shapes that take long to fill. `MOON_ALL_SHAPES=1` adds them, and writes more of each.
#[rustfmt::skip]
const SLOW_SHAPES: &[(&str, &str, usize)] = &[
    ("counters", "MSET | *10 7", 10),
    ("strings of 64 bytes", "MSET | *16 =64", 10),
    ("strings of 64 bytes with a TTL", "SET N =64 EX 9000", 0),
    ("strings of 900 bytes", "SET N =900", 0),
    ("strings of 5 kB", "SET N =5000", 0),
    ("keys with a common prefix of 200 bytes", "MSET | =200+*10 1", 10),
    ("packed hashes of 10 fields", "HSET N | *16 =16", 10),
    ("packed lists of 50 elements", "RPUSH N | =40", 50),
    ("lists that once had a long element", "RPUSH N a =70; RPOP N", 0),
    ("streams of one entry", "XADD N 1-1 event N", 0),
    ("empty streams with a group", "XGROUP CREATE N group $ MKSTREAM", 0),
    ("one hash, fields and values of 16 bytes", "HSET key | *16 =16", 20),
    ("one set, members of 36 bytes", "SADD key | *36", 20),
    ("one sorted set, members of 200 bytes", "ZADD key | N *200", 10),
    ("one stream, entries of 200 bytes", "XADD key N-1 event =200", 0),
];

/// A connection that writes shapes.
struct Writer {
    connection: Connection,
    units: u64,
    random: Random,
}

impl Writer {
    fn connect(port: u16) -> Writer {
        wait_until("the node listens", || TcpStream::connect(("127.0.0.1", port)).is_ok());
        let connection = Client::open(("127.0.0.1", port)).unwrap().get_connection().unwrap();
        Writer { connection, units: 0, random: Random::new(1) }
    }

    fn word(&mut self, pattern: &str) -> String {
        if let Some((first, second)) = pattern.split_once('+') {
            return self.word(first) + &self.word(second);
        }
        match pattern.split_at(1) {
            ("N", rest) => format!("{}{rest}", self.units),
            ("=", length) => "v".repeat(length.parse().unwrap()),
            ("*", length) => {
                let length: usize = length.parse().unwrap();
                format!("{:016x}", self.random.next()).repeat(length.div_ceil(16))[..length].to_owned()
            }
            _ => pattern.to_owned(),
        }
    }

    /// Adds units of a shape in one pipeline.
    fn write(&mut self, commands: &str, repeats: usize, units: u64) -> RedisResult<()> {
        let mut pipeline = pipe();
        for _ in 0..units {
            self.units += 1;
            for command in commands.split(';') {
                let (start, repeated) = command.split_once('|').unwrap_or((command, ""));
                let line = start.to_owned() + &repeated.repeat(repeats);
                let words: Vec<String> = line.split_whitespace().map(|pattern| self.word(pattern)).collect();
                pipeline.cmd(&words[0]).arg(&words[1..]);
            }
        }
        pipeline.exec(&mut self.connection)
    }

    fn memory(&mut self) -> Memory {
        let info: InfoDict = cmd("INFO").arg("memory").query(&mut self.connection).unwrap();
        let [used, others, peak] = ["used_memory", "mem_not_counted_for_evict", "used_memory_peak"]
            .map(|name| info.get::<u64>(name).unwrap());
        Memory { used, data: used - others, peak }
    }

    /// Writes a shape until the data has `bytes`, in pipelines of about 128 KiB.
    fn fill(&mut self, commands: &str, repeats: usize, bytes: u64) -> Memory {
        loop {
            let memory = self.memory();
            if memory.data >= bytes {
                return memory;
            }
            self.write(commands, repeats, 1 + self.units * (MIB / 8) / memory.data.max(1)).unwrap();
        }
    }
}

struct Memory {
    used: u64,
    data: u64,
    peak: u64,
}

/// The resident size of a node without its code, which the kernel loads and drops at will.
fn anonymous_bytes(node: &Guard) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.0.id())).unwrap();
    let (_, rest) = status.split_once("RssAnon:").unwrap();
    rest.split_whitespace().next().unwrap().parse::<u64>().unwrap() * 1024
}

/// With `--nocapture` it prints a table.
#[test]
fn used_memory_grows_as_the_resident_size_for_each_shape() {
    let slow = if std::env::var_os("MOON_ALL_SHAPES").is_some() { SLOW_SHAPES } else { &[] };
    // The copies of a large set that is being changed stop growing only in the larger range.
    let range = if slow.is_empty() { 12 * MIB..26 * MIB } else { 24 * MIB..72 * MIB };
    let mut missed = Vec::new();
    for &(name, commands, repeats) in SHAPES.iter().chain(slow) {
        // Each worker has its own heap, and chance decides which of them frees what.
        let (fixture, ports) =
            Fixture::with_listeners(&format!("{PATIENT}workers=1\nwatch_history_bytes=0\n"));
        let node = Guard::start(&mut fixture.kvserver(&["--id", "0"]));
        fixture.wait_until_served();
        let mut writer = Writer::connect(ports.resp);
        // The first keys also pay the fixed base: the end of the log, and the thread and buffers of
        // the first snapshot, which begins at 8 MiB.
        let first = writer.fill(commands, repeats, range.start);
        let first_resident = anonymous_bytes(&node);
        let last = writer.fill(commands, repeats, range.end);
        let [used, resident] = [last.used - first.used, anonymous_bytes(&node) - first_resident]
            .map(|it| it as f64 / MIB as f64);
        println!("| {name} | {used:.1} | {resident:.1} | {:.2} |", used / resident);
        missed.extend((!(0.8..=1.2).contains(&(used / resident))).then_some(name));
    }
    assert!(missed.is_empty(), "{missed:?}");
}

#[test]
fn scripts_leave_no_memory_behind() {
    let (fixture, ports) = Fixture::with_listeners(&format!("{PATIENT}memory_budget=64MiB\nworkers=2\n"));
    let node = Guard::start(&mut fixture.kvserver(&["--id", "0"]));
    fixture.wait_until_served();
    let mut client = Writer::connect(ports.resp).connection;
    cmd("EVAL").arg("return 1").arg(0).exec(&mut client).unwrap();
    let before = anonymous_bytes(&node);
    for script in [
        "local all, long = {}, string.rep('x', 1e5) for i = 1, 1e9 do all[i] = long .. i end",
        "local text = 'x' while true do text = text .. text end",
    ] {
        let refusal = cmd("EVAL").arg(script).arg(0).exec(&mut client).unwrap_err().to_string();
        assert!(refusal.contains("memory"), "{script}: {refusal}");
        // The reply may overtake the release, but the next write does not.
        cmd("SET").arg("key").arg(1).exec(&mut client).unwrap();
        let kept = anonymous_bytes(&node).saturating_sub(before);
        assert!(kept < 8 * MIB, "{script} leaves {} MiB", kept / MIB);
    }
}

#[test]
fn an_idle_node_returns_the_memory_of_removed_keys() {
    let (fixture, ports) = Fixture::with_listeners(&format!("{PATIENT}workers=2\nwatch_history_bytes=0\n"));
    let node = Guard::start(&mut fixture.kvserver(&["--id", "0"]));
    fixture.wait_until_served();
    let mut writer = Writer::connect(ports.resp);
    let before = anonymous_bytes(&node);
    writer.fill("SETRANGE N 30000 x", 0, 128 * MIB);
    cmd("FLUSHALL").exec(&mut writer.connection).unwrap();
    wait_until("the memory is returned", || anonymous_bytes(&node) < before + 40 * MIB);
}

#[test]
fn a_node_defragments_what_commands_and_scripts_have_left_unless_that_is_off() {
    const SCRIPT: &str = "for n = ARGV[1], ARGV[1] + 99 do redis.call('setrange', n, 30000, n) end";
    for writes_by_script in [false, true] {
        let settings = format!("{PATIENT}workers=2\nwatch_history_bytes=0\nactivedefrag=off\n");
        let (fixture, ports) = Fixture::with_listeners(&settings);
        let node = Guard::start(&mut fixture.kvserver(&["--id", "0"]));
        fixture.wait_until_served();
        let mut writer = Writer::connect(ports.resp);
        for first in (1..5000).step_by(100) {
            if writes_by_script {
                cmd("EVAL").arg(SCRIPT).arg(0).arg(first).exec(&mut writer.connection).unwrap();
            } else {
                writer.write("SETRANGE N 30000 N", 0, 100).unwrap();
            }
        }
        let (kept, removed): (Vec<u64>, _) = (1..=5000).partition(|key| key % 8 == 0);
        cmd("DEL").arg(removed).exec(&mut writer.connection).unwrap();
        let hits = |writer: &mut Writer| {
            let info: InfoDict = cmd("INFO").arg("stats").query(&mut writer.connection).unwrap();
            info.get::<u64>("active_defrag_hits").unwrap()
        };
        let bound = writer.memory().data * 5 / 4 + 64 * MIB;
        assert!(anonymous_bytes(&node) > bound && hits(&mut writer) == 0);

        cmd("CONFIG").arg(&["SET", "activedefrag", "yes"]).exec(&mut writer.connection).unwrap();
        wait_until("the memory is returned", || anonymous_bytes(&node) < bound && hits(&mut writer) > 0);
        for key in kept {
            assert_eq!(cmd("GETRANGE").arg(key).arg(30_000).arg(-1).query(&mut writer.connection), Ok(key));
        }
    }
}

/// The bitmaps have more bytes than a node may take, and a few kilobytes in the log.
#[test]
fn the_leader_a_restart_and_a_catch_up_stay_within_the_formula() {
    const MAX_MEMORY: u64 = 12 * MIB;
    const BUDGET: u64 = 32 * MIB;
    let ports = free_ports(3);
    let listeners = [0, 1, 2].map(|id| format!("node{id}resp={}\n", ports[id])).concat();
    let limits = format!("max_memory={MAX_MEMORY}\nmemory_budget={BUDGET}\n");
    let fixture = Fixture::new(3, &format!("{PATIENT}workers=2\n{listeners}{limits}election_ms=2000\n"));
    let start = |id: usize| Guard::start(fixture.kvserver(&["--id", &id.to_string()]).stderr(Stdio::null()));
    let applied = |id: usize| {
        let info: InfoDict =
            cmd("INFO").arg("raft").query(&mut Writer::connect(ports[id]).connection).unwrap();
        info.get::<u64>("raft_applied_index").unwrap()
    };
    let check = |id: usize, index: u64| {
        wait_until("the node has applied the log", || applied(id) >= index);
        let peak = Writer::connect(ports[id]).memory().peak;
        assert!(peak <= MAX_MEMORY * 3 / 2 + BUDGET + 72 * MIB, "node {id} has taken {} MiB", peak / MIB);
    };

    let [_first, second, third] = [0, 1, 2].map(start);
    fixture.wait_until_served();
    (0..3).for_each(|id| check(id, 2));
    drop(third);
    fixture.wait_until_served();
    let mut writer = Writer::connect(ports[0]);
    writer
        .write("SETBIT N 16000000 1; COPY N copy; DEL N copy; SETRANGE N 2000000 x; FLUSHDB", 0, 30)
        .unwrap();
    let refusal = writer.write("SETBIT N 800000 1", 0, 120).unwrap_err().to_string();
    assert!(refusal.contains("OOM"), "{refusal}");
    let index = applied(0);
    (0..2).for_each(|id| check(id, index));

    let _third = start(2);
    check(2, index);
    drop(second);
    let _second = start(1);
    check(1, index);
}
