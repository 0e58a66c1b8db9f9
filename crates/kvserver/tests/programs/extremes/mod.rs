//! Every row of the table of commands with extreme counts, offsets and repeated keys, on nodes
//! that are killed above the memory of `docs/operate/sizing.md`. Then a restart and a catch-up.

mod requests;

use std::sync::{Arc, Mutex};

use ::redis::{Connection, cmd};

use super::*;

const SCRIPT: &str = "return redis.call('mget', unpack(KEYS))";
const SCRIPT_DIGEST: &str = "9ce1d6f8bd39f7c70fcb4ec258ec8caeae1f932c";
const LIBRARY: &str = "#!lua name=moon\nredis.register_function{function_name='moon', flags={'no-writes'}, \
    callback=function(keys) return redis.call('mget', unpack(keys)) end}";

const SETTINGS: &str = "cluster=moon\nmax_memory=16MiB\nmemory_budget=16MiB\nmax_value_bytes=1MiB\n\
    max_command_bytes=2MiB\nelection_ms=3000\nrequest_timeout_ms=25000\nworkers=2\nsync=none\nunsafe_no_sync=on\n";

/// Twice `max_memory`, the budget, and the base of a process.
const CAP_KIB: u64 = (2 * 16 + 16 + 72) << 10;

/// Makes a fixture for each group of commands. Most have an element of 128 KiB.
const FIXTURES: &str = "local long = string.rep('1', 128 * 1024)
    redis.call('set', 'string', long) redis.call('append', 'string', '1')
    redis.call('set', 'number', 1)
    redis.call('hset', 'hash', 1, long, 2, 2)
    redis.call('hset', 'numbers', 1, 1)
    redis.call('rpush', 'list', long, 1, long)
    redis.call('sadd', 'set', long, 1)
    redis.call('sadd', 'short-set', 1, 2)
    redis.call('zadd', 'sorted-set', 1, 1, 1, long)
    redis.call('geoadd', 'geo', 1, 1, 1, 1, 1, long)
    redis.call('pfadd', 'hyperloglog', 1)
    for id = 1, 3 do redis.call('xadd', 'stream', id, 1, long) end
    redis.call('xgroup', 'create', 'stream', 'g', 0)
    redis.call('xreadgroup', 'group', 'g', 'g', 'count', 1, 'streams', 'stream', '>')";

/// Rows that have only errors in the state of this test. Any other row must execute a request, or
/// its extreme ones prove nothing.
const ONLY_ERRORS: &str = "exec discard script|kill function|kill shutdown object|freq client|caching \
    config|rewrite acl|load latency|graph cluster|replicas cluster|slaves sentinel|failover sync psync \
    save bgsave bgrewriteaof";

/// Scripts whose memory does not depend on their arguments.
const GREEDY_SCRIPTS: [&str; 6] = [
    "local all = {} for i = 1, 1e9 do all[i] = redis.call('get', 'string') .. i end",
    "local text = 'x' while true do text = text .. text end",
    "return string.rep('x', 6e7)",
    "local all = {string.rep('x', 999)} for i = 1, 20 do all = {all, all, all} end return all",
    "local all = {} for i = 1, 500 do all[i] = redis.call('get', 'string') end return redis.call('del', unpack(all))",
    "for i = 1, 2000 do redis.call('setrange', 'd' .. i, 1e6, 'x') end",
];

fn is_long() -> bool {
    std::env::var_os("MOON_LONG").is_some()
}

/// The fixture that is the key `k` of a row.
fn fixture(row: &requests::Row) -> &str {
    // These read all bytes of each repeated key, which takes seconds in a debug build.
    let is_slow = ["bitop", "union", "inter", "diff"].iter().any(|part| row.name.contains(part));
    if is_slow && !is_long() {
        return if row.name == "bitop" { "number" } else { "short-set" };
    }
    match (&*row.name, &*row.group) {
        ("incr" | "decr" | "incrby" | "decrby" | "incrbyfloat" | "increx", _) => "number",
        // Two long strings are refused.
        ("lcs", _) => "number",
        ("hincrby" | "hincrbyfloat", _) => "numbers",
        (_, "hash" | "list" | "set" | "sorted-set" | "geo" | "hyperloglog" | "stream") => &row.group,
        (_, "generic") => "list",
        _ => "string",
    }
}

/// A node that is killed above the cap, as in a container.
struct Capped {
    process: Arc<Mutex<Guard>>,
    port: u16,
    http_port: u16,
}

/// The part of a node's status that shows its progress.
#[derive(Debug, serde::Deserialize)]
#[allow(dead_code, reason = "a failure prints all fields")]
struct Status {
    id: u64,
    role: String,
    term: u64,
    snapshot_index: u64,
    last_log_index: u64,
    commit_index: u64,
    applied_index: u64,
}

impl Capped {
    fn start(fixture: &Fixture, id: usize, port: u16, http_port: u16) -> Capped {
        let mut command = fixture.kvserver(&["--id", &id.to_string(), "--set", "log_level=error"]);
        let process =
            Arc::new(Mutex::new(Guard::start(command.stdout(Stdio::null()).stderr(Stdio::inherit()))));
        let watched = Arc::downgrade(&process);
        std::thread::spawn(move || {
            while watched.upgrade().is_some_and(|process| survives(&process)) {
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        let listens = |port| TcpStream::connect(("127.0.0.1", port)).is_ok();
        wait_until("the node listens", || listens(port) && listens(http_port));
        Capped { process, port, http_port }
    }

    fn connect(&self) -> Connection {
        ::redis::Client::open(("127.0.0.1", self.port)).unwrap().get_connection().unwrap()
    }

    /// Asks by HTTP: after the rows of `SENTINEL`, a leaderless node closes Redis connections.
    fn status(&self) -> Status {
        assert!(survives(&self.process), "the node at {} has ended, or has passed the cap", self.port);
        let response = http_get(self.http_port, "/status");
        serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
    }

    /// Sends requests on a new connection, and returns the first line of the replies.
    fn first_line(&self, requests: &[u8]) -> std::io::Result<String> {
        let mut stream = connect(self.port);
        stream.write_all(&[requests, b"CLIENT UNPAUSE\r\nQUIT\r\n"].concat())?;
        let mut replies = BufReader::new(stream);
        let mut line = String::new();
        replies.read_line(&mut line)?;
        std::io::copy(&mut replies, &mut std::io::sink()).map(|_| line)
    }
}

/// Kills a process that has ever been above the cap. Returns whether it still runs.
fn survives(process: &Mutex<Guard>) -> bool {
    let child = &mut process.lock().unwrap().0;
    let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
    let peak = status.split("VmHWM:").nth(1).and_then(|rest| rest.split_whitespace().next()?.parse().ok());
    let is_within = peak.is_some_and(|kib: u64| kib <= CAP_KIB);
    if !is_within {
        peak.inspect(|kib| eprintln!("process {} is killed: it took {kib} of {CAP_KIB} KiB", child.id()));
        child.kill().unwrap();
    }
    is_within
}

/// Sends requests to the first node, checks all nodes, and returns the first line of the replies.
fn attempt(nodes: &[Capped], requests: &[u8]) -> String {
    let line = nodes[0].first_line(requests);
    let shown = requests[..requests.len().min(200)].escape_ascii();
    assert!(nodes.iter().all(|node| survives(&node.process)), "{shown} ends a node, or passes the cap");
    let line = line.unwrap_or_else(|error| panic!("{shown}: {error}"));
    let faults = ["-UNKNOWN", "-NOTEXECUTED", "-TRYAGAIN", "-CLUSTERDOWN", "-ERR internal error"];
    assert!(!faults.iter().any(|fault| line.starts_with(fault)), "{shown}: {line}");
    line
}

/// Waits until all nodes have applied the log up to `index`. It asks each node in each round: one
/// that lags may only be waiting for others that were killed.
fn await_index(when: &str, nodes: &[Capped], index: u64) {
    wait_for_ok(TIMEOUT, || {
        let all: Vec<Status> = nodes.iter().map(Capped::status).collect();
        let has_applied = all.iter().all(|status| status.applied_index >= index);
        if has_applied { Ok(()) } else { Err(format!("all apply entry {index} {when}: {all:#?}")) }
    });
}

/// Loads what earlier rows may have removed.
fn prepare(client: &mut Connection) {
    if !cmd("EXISTS").arg("stream").query::<bool>(client).unwrap() {
        cmd("EVAL").arg(FIXTURES).arg(0).exec(client).unwrap();
    }
}

/// Sends all requests of a row. Returns whether one of them was executed.
fn try_row(nodes: &[Capped], client: &mut Connection, row: &requests::Row, writers: &[String]) -> bool {
    prepare(client);
    let mut dump = cmd("DUMP").arg("list").clone();
    if row.group == "scripting" {
        cmd("SCRIPT").arg("LOAD").arg(SCRIPT).exec(client).unwrap();
        cmd("FUNCTION").arg("LOAD").arg("REPLACE").arg(LIBRARY).exec(client).unwrap();
        dump = cmd("FUNCTION").arg("DUMP").clone();
    }
    // The fixture is copied after this cursor, so no reader waits.
    let (cursor, _): (String, Vec<String>) = cmd("CHANGES").arg("$").query(client).unwrap();
    let writes = writers.contains(&row.name);
    let mut is_executed = false;
    let mut is_fresh = false;
    for words in row.requests() {
        if !is_fresh {
            ::redis::pipe()
                .cmd("DEL")
                .arg(&["k", "d"])
                .cmd("COPY")
                .arg(fixture(row))
                .arg("k")
                .exec(client)
                .unwrap();
        }
        let mut request = ::redis::Cmd::new();
        for word in words {
            request.arg(match &*word {
                "payload" => dump.query(client).unwrap(),
                "earlier" => cursor.clone().into_bytes(),
                _ => word.into_bytes(),
            });
        }
        let is_error = attempt(nodes, &request.get_packed_command()).starts_with('-');
        is_executed |= !is_error;
        is_fresh = is_error || !writes;
    }
    is_executed
}

#[test]
fn no_extreme_request_ends_a_node_or_its_restart_or_its_catch_up() {
    let ports = free_ports(6);
    let listeners =
        [0, 1, 2].map(|id| format!("node{id}resp={}\nnode{id}http={}\n", ports[id], ports[3 + id])).concat();
    let fixture = Fixture::new(3, &(listeners + SETTINGS));
    let start_all = || Vec::from([0, 1, 2].map(|id| Capped::start(&fixture, id, ports[id], ports[3 + id])));
    let mut nodes = start_all();
    fixture.wait_until_served();
    // One follower misses everything. The other one gets the requests, and forwards the writes.
    nodes.sort_by_cached_key(|node| node.status().role == "leader");
    await_index("after the first start", &nodes, nodes[2].status().commit_index);
    nodes.remove(0);
    let mut client = nodes[1].connect();
    // A pause fails while a node is silent and not yet known to be down.
    wait_for_ok(TIMEOUT, || cmd("CLIENT").arg("UNPAUSE").exec(&mut client));

    let mut rows = requests::rows(&cmd("COMMAND").arg("DOCS").query(&mut client).unwrap());
    assert!(rows.len() > 300, "{} rows", rows.len());
    let writers: Vec<String> = cmd("ACL").arg("CAT").arg("write").query(&mut client).unwrap();
    rows.retain(|row| !try_row(&nodes, &mut client, row, &writers));
    rows.retain(|row| !ONLY_ERRORS.split(' ').any(|name| name == row.name));
    let uncovered: Vec<&str> = rows.iter().map(|row| &*row.name).collect();
    assert!(uncovered.is_empty(), "all requests of {uncovered:?} get errors: give them fitting arguments");

    prepare(&mut client);
    for script in GREEDY_SCRIPTS {
        let line = attempt(&nodes, &cmd("EVAL").arg(script).arg(0).get_packed_command());
        assert!(line.starts_with('-') && line.contains("memory"), "{script}: {line}");
    }
    assert!(attempt(&nodes, b"LCS string string\r\n").starts_with("-ERR"));
    // The store copies a short value for each lookup.
    cmd("SET").arg("s").arg("x".repeat(1000)).exec(&mut client).unwrap();
    attempt(&nodes, &cmd("MGET").arg(vec!["s"; 120_000]).get_packed_command());
    for command in ["GET string\r\n", "HGETALL hash\r\n", "DUMP list\r\n"] {
        attempt(&nodes, format!("MULTI\r\n{}EXEC\r\n", command.repeat(2000)).as_bytes());
    }

    let index = nodes[1].status().commit_index;
    drop(nodes);
    let nodes = start_all();
    await_index("after the restart", &nodes, index);
    assert_eq!(attempt(&nodes, b"XLEN stream\r\n"), ":3\r\n");
}
