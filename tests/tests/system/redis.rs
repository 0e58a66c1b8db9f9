//! Sends identical commands to `kvserver` and to Redis: all replies must be the same.
//!
//! The reference is Redis 8.8, in the directory that `REDIS8_DIR` names. A test lists the cases in
//! which Moon answers as Redis 7.0 on purpose, and compares those with `redis-server` on the path.
//!
//! The commands are random, with a seed for each round. `MOON_SEED=n` runs that round alone,
//! `MOON_SEEDS=n` runs `n` rounds.
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use moon_testkit::ports::free_address;
use moon_testkit::resp::{Client, Reply};
use moon_testkit::wait::wait_until;
use moon_tests::cluster::{Cluster, Options};
use raft_core::sim::rng::Rng;
use raft_core::sim::seeds::for_each_seed;

const SECOND: Duration = Duration::from_secs(1);

/// Commands of one round.
const COMMANDS: u64 = 60;

/// A server of Redis on a port of its own, without data on disk.
pub(crate) struct Redis {
    process: Child,
    pub(crate) address: std::net::SocketAddr,
    _folder: tempfile::TempDir,
}

impl Redis {
    /// Starts Redis 8.8. `None` if it is not installed.
    pub(crate) fn start() -> Option<Redis> {
        Redis::start_from(Path::new(&std::env::var_os("REDIS8_DIR").unwrap_or_default()), "8.8")
    }

    /// Starts Redis 8.8 and Redis 7.0. `None` if one is not installed.
    pub(crate) fn start_both() -> Option<[Redis; 2]> {
        Some([Redis::start()?, Redis::start_from(Path::new(""), "7.0")?])
    }

    fn start_from(directory: &Path, version: &str) -> Option<Redis> {
        let folder = tempfile::tempdir().unwrap();
        let address = free_address();
        let mut command = Command::new(directory.join("redis-server"));
        command.args(["--bind", "127.0.0.1", "--port", &address.port().to_string(), "--save", ""]);
        command.arg("--dir").arg(folder.path()).stdin(Stdio::null()).stdout(Stdio::null());
        let process = match command.spawn() {
            Ok(process) => process,
            Err(error) => {
                println!("skipped: not compared with Redis {version}: cannot start redis-server: {error}");
                return None;
            }
        };
        let redis = Redis { process, address, _folder: folder };
        wait_until("an answer of Redis", 20 * SECOND, || redis.client().call(&["PING"]).is_ok());
        let info = redis.client().call(&["INFO", "server"]).unwrap().text().unwrap();
        if !info.contains(&format!("redis_version:{version}.")) {
            println!("skipped: needs Redis {version}: REDIS8_DIR must have 8.8, and the path 7.0");
            return None;
        }
        Some(redis)
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(self.address, 10 * SECOND)
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The forms of the commands. Words in lower case stand for random ones, see [`Generator::word`].
const STRINGS: &[&str] = &[
    "GET key",
    "SET key value",
    "SET key value",
    "SET key value option",
    "SET key value option option",
    "SET key value EX seconds option",
    "SETNX key value",
    "SETEX key seconds value",
    "PSETEX key milliseconds value",
    "GETSET key value",
    "GETDEL key",
    "GETEX key",
    "GETEX key option",
    "GETEX key PERSIST",
    "APPEND key value",
    "STRLEN key",
    "GETRANGE key place place",
    "SUBSTR key place place",
    "LCS key key",
    "LCS key key LEN",
    "LCS key key IDX",
    "LCS key key IDX MINMATCHLEN place WITHMATCHLEN",
    "SETRANGE key offset value",
    "MGET key key key",
    "MSET key value key value",
    "MSETNX key value key value",
    "INCR key",
    "DECR key",
    "INCRBY key integer",
    "DECRBY key integer",
    "INCRBYFLOAT key float",
    "INCREX key",
    "INCREX key option option",
    "INCREX key BYINT integer LBOUND integer UBOUND integer option",
    "INCREX key BYINT integer SATURATE UBOUND integer option ENX",
    "INCREX key BYFLOAT float LBOUND float option",
    "INCREX key UBOUND float SATURATE BYFLOAT float",
];

const BITS: &[&str] = &[
    "SETBIT key offset bit",
    "GETBIT key offset",
    "BITCOUNT key",
    "BITCOUNT key place place",
    "BITCOUNT key place place unit",
    "BITPOS key bit",
    "BITPOS key bit place",
    "BITPOS key bit place place",
    "BITPOS key bit place place unit",
    "BITOP operation key key key",
    "BITOP NOT key key",
    "BITFIELD key GET type offset",
    "BITFIELD key SET type offset integer GET type #1",
    "BITFIELD key OVERFLOW overflow INCRBY type offset integer INCRBY type offset integer",
    "BITFIELD_RO key GET type offset",
    "BITFIELD_RO key SET type offset integer",
];

const KEYS: &[&str] = &[
    "DEL key key",
    "UNLINK key",
    "EXISTS key key key",
    "TOUCH key key",
    "TYPE key",
    "TTL key",
    "PTTL key",
    "EXPIRETIME key",
    "PEXPIRETIME key",
    "EXPIRE key seconds",
    "EXPIRE key seconds condition",
    "EXPIRE key seconds condition condition",
    "PEXPIRE key milliseconds condition",
    "EXPIREAT key moment condition",
    "EXPIREAT key moment",
    "PEXPIREAT key moment",
    "EXPIRE key integer",
    "PERSIST key",
    "RENAME key key",
    "RENAMENX key key",
    "COPY key key",
    "COPY key key REPLACE",
    "COPY key key DB database",
    "MOVE key database",
    "SELECT database",
    "KEYS pattern",
    "FLUSHDB",
    "FLUSHALL ASYNC",
    "PING",
    "ECHO value",
];

const TRANSACTIONS: &[&str] =
    &["MULTI", "MULTI", "EXEC", "EXEC", "EXEC", "DISCARD", "WATCH key", "WATCH key key", "UNWATCH"];

const SCRIPTS: &[&str] = &[
    "EVAL script 2 key key integer value",
    "EVAL script 2 key key integer value",
    "EVAL script 2 key key float value",
    "EVAL_RO script 2 key key integer value",
    "EVALSHA digest 2 key key integer value",
    "SCRIPT EXISTS digest x",
    "SCRIPT LOAD script",
];

/// Texts of scripts with two keys and two arguments.
const TEXTS: &[&str] = &[
    "return redis.call('get', KEYS[1])",
    "return redis.call('set', KEYS[1], ARGV[1])",
    "return redis.call('set', KEYS[1], ARGV[1], 'nx', 'get')",
    "return redis.pcall('incr', KEYS[1])",
    "redis.call('set', KEYS[2], ARGV[2]) return redis.call('incrby', KEYS[1], ARGV[1])",
    "return {redis.call('append', KEYS[1], ARGV[2]), redis.call('strlen', KEYS[2]), KEYS, ARGV}",
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end",
    "local n = redis.call('incr', KEYS[1]) if n == 1 then redis.call('expire', KEYS[1], 100000) end return n",
    "return redis.call('rename', KEYS[1], KEYS[2])",
    "return redis.call('mget', KEYS[1], 'none', KEYS[2])",
    "local ok, message = pcall(redis.call, 'decr', KEYS[1]) return {tostring(ok), message}",
    "return {1.9, -1.9, 'x', false, true, {ok = 'fine'}, {err = 'MY error'}, nil, 5}",
    "return tonumber(ARGV[1])",
    "return tostring(ARGV[1] / 7)",
    "redis.call('set', KEYS[1], ARGV[1] / 7) return redis.call('get', KEYS[1])",
    "return cjson.encode({KEYS, tonumber(ARGV[1]), {a = redis.call('get', KEYS[1])}})",
    "return cjson.decode(ARGV[1])",
    "return cjson.new().encode({ARGV[1], cjson.new().null})",
    // The settings of cjson last in Redis, so the scripts set them back.
    "cjson.encode_number_precision(3) cjson.encode_invalid_numbers(true) \
     local text = cjson.encode({3.14159, 0/0, 1/0, -1/0}) \
     cjson.encode_number_precision(14) cjson.encode_invalid_numbers(false) return text",
    "cjson.encode_max_depth(1) cjson.decode_max_depth(1) \
     local results = {{pcall(cjson.encode, {{1}})}, {pcall(cjson.decode, '[[1]]')}} \
     cjson.encode_max_depth(1000) cjson.decode_max_depth(1000) return {results[1][2], results[2][2]}",
    "return cmsgpack.pack({tonumber(ARGV[1]), ARGV[2]})",
    "return {cmsgpack.unpack(ARGV[2])}",
    "return struct.pack('>i4s', ARGV[1], ARGV[2])",
    "return {struct.unpack('<hB', ARGV[2])}",
    "return {bit.bxor(ARGV[1], 255), bit.tohex(ARGV[1]), bit.arshift(ARGV[1], 3)}",
    "math.randomseed(ARGV[1]) return {math.random(100), math.random(5, 10), redis.sha1hex(ARGV[2])}",
    "redis.call('select', 1) return redis.call('set', KEYS[1], 1)",
    "redis.call('flushdb') return redis.call('dbsize')",
    "error(ARGV[2])",
    "redis.call('set', KEYS[1], 1) error({err = 'MY failure'})",
    "return x",
    "x = 1",
    "return redis.call('multi')",
    "return {redis.sha1hex(nil), redis.sha1hex(true), redis.sha1hex(ARGV[1] / 3)}",
    "return redis.call('get')",
    "return redis.status_reply('fine')",
    "return redis.error_reply('x')",
    "local t = {} for w in ARGV[2]:gmatch('%d') do t[#t + 1] = w end table.sort(t) return table.concat(t)",
    "return (",
];

/// Random commands.
struct Generator {
    rng: Rng,
    /// No two relative times are the same, so that the outcome of a comparison does not depend on
    /// milliseconds.
    times: u64,
}

impl Generator {
    fn pick<'a>(&mut self, words: &'a [&'a str]) -> &'a str {
        self.rng.pick::<&str>(words)
    }

    fn command(&mut self) -> Vec<Vec<u8>> {
        let forms = match self.rng.below(12) {
            0..4 => STRINGS,
            4..6 => BITS,
            6..9 => KEYS,
            9..11 => SCRIPTS,
            _ => TRANSACTIONS,
        };
        let form = self.pick(forms);
        let mut words: Vec<Vec<u8>> = form.split(' ').flat_map(|word| self.word(word)).collect();
        // Some commands are wrong: a word too many, too few, or another one.
        let place = self.rng.below(words.len() as u64) as usize;
        match self.rng.below(40) {
            0 => drop(words.remove(place)),
            1 => words.insert(place + 1, words[place].clone()),
            2 if place > 0 => words[place] = self.pick(&["", "x", "-1", "1.5", "NX", " 1", "key1"]).into(),
            3 => words[0] = words[0].to_ascii_lowercase(),
            _ => {}
        }
        if words.is_empty() { vec![b"PING".to_vec()] } else { words }
    }

    fn word(&mut self, word: &str) -> Vec<Vec<u8>> {
        let text = match word {
            "key" => format!("key{}", self.rng.below(5)),
            "value" => match self.rng.below(8) {
                0 => return vec![vec![0, 255, b'\r', b'\n', 128]],
                1 => String::new(),
                2 => "foobar".repeat(self.rng.below(12) as usize),
                3 => self.word("float").remove(0).into_iter().map(char::from).collect(),
                _ => self.word("integer").remove(0).into_iter().map(char::from).collect(),
            },
            "integer" => match self.rng.below(8) {
                0 => self
                    .pick(&["9223372036854775807", "-9223372036854775808", "9223372036854775808", "+1", "01"])
                    .to_owned(),
                1 => format!("-{}", self.rng.below(1000)),
                _ => self.rng.below(1000).to_string(),
            },
            "float" => {
                self.pick(&["1.5", "-0.25", "3", "1e3", "5.0e-2", "0.1", "abc", "inf", "100.001"]).to_owned()
            }
            "place" => (self.rng.below(40) as i64 - 20).to_string(),
            "offset" if self.rng.below(50) == 0 => i64::MAX.to_string(),
            "offset" => self.rng.below(200).to_string(),
            "bit" => self.pick(&["0", "1", "1", "0", "2"]).to_owned(),
            "unit" => self.pick(&["BIT", "BYTE", "byte"]).to_owned(),
            "operation" => self.pick(&["AND", "OR", "XOR", "xor", "NOT"]).to_owned(),
            "overflow" => self.pick(&["WRAP", "SAT", "FAIL"]).to_owned(),
            "type" => {
                let sign = self.pick(&["i", "u"]);
                format!("{sign}{}", self.rng.below(65))
            }
            "seconds" | "milliseconds" => {
                self.times += 1;
                let unit = if word == "seconds" { 1 } else { 1000 };
                ((10_000 + self.times * 7919 % 10_007 * 100) * unit).to_string()
            }
            // A moment that has passed, or one far away.
            "moment" => self.pick(&["1", "-5", "33177117420", "33177117421", "33177117422000"]).to_owned(),
            "condition" => self.pick(&["NX", "XX", "GT", "LT", "gt"]).to_owned(),
            "database" => self.pick(&["0", "1", "2", "15", "16", "x"]).to_owned(),
            "script" => self.pick(TEXTS).to_owned(),
            // The digest of `return 1`, which no other test of the same servers loads.
            "digest" => "e0e1f9fabfc9d4800c877a703b823ac0578ff8db".to_owned(),
            "pattern" => self.pick(&["*", "key?", "key[1-3]", "key\\2", "none*", "*3"]).to_owned(),
            "option" => {
                let option =
                    self.pick(&["NX", "XX", "GET", "KEEPTTL", "EX", "PX", "EXAT", "PXAT", "PERSIST"]);
                let time = match option {
                    "EX" => "seconds",
                    "PX" => "milliseconds",
                    "EXAT" | "PXAT" => "moment",
                    _ => return vec![option.into()],
                };
                return [vec![option.into()], self.word(time)].concat();
            }
            other => other.to_owned(),
        };
        vec![text.into()]
    }
}

/// Whether two replies to a command are the same. Keys may come in another order, and times may
/// differ by what passes between the requests. An empty name stands for any command of a
/// transaction.
fn agree(name: &[u8], ours: &Reply, redis: &Reply) -> bool {
    let has_time = [&b""[..], b"TTL", b"PTTL", b"EXPIRETIME", b"PEXPIRETIME"].contains(&name);
    match (ours, redis) {
        (Reply::Array(ours), Reply::Array(redis)) => {
            let inner = if name == b"EXEC" { b"" } else { name };
            let sorted = |replies: &[Reply]| {
                let mut replies = replies.to_vec();
                replies.sort_by_key(Reply::text);
                replies
            };
            ours.len() == redis.len()
                && (ours.iter().zip(redis).all(|(ours, redis)| agree(inner, ours, redis))
                    || (matches!(name, b"" | b"KEYS") && sorted(ours) == sorted(redis)))
        }
        // Long times in milliseconds.
        (Reply::Integer(ours @ 9_900_000..), Reply::Integer(redis)) if has_time => {
            ours.abs_diff(*redis) < 30_000
        }
        // Short times in milliseconds, or long ones in seconds.
        (Reply::Integer(ours @ 9_900..), Reply::Integer(redis)) if has_time => {
            let is_in_seconds = matches!(name, b"TTL" | b"EXPIRETIME");
            ours.abs_diff(*redis) < if is_in_seconds { 30 } else { 5_000 }
        }
        _ => ours == redis,
    }
}

fn shown(command: &[Vec<u8>]) -> String {
    command.iter().map(|word| word.escape_ascii().to_string()).collect::<Vec<_>>().join(" ")
}

fn compare(ours: &mut Client, redis: &mut Client, seed: u64) -> Result<(), String> {
    let mut generator = Generator { rng: Rng::new(seed, "commands"), times: seed };
    for client in [&mut *ours, &mut *redis] {
        for command in [&["RESET"][..], &["FLUSHALL"]] {
            client.call(command).map_err(|failure| failure.to_string())?;
        }
    }
    let commands: Vec<Vec<Vec<u8>>> = (0..COMMANDS).map(|_| generator.command()).collect();
    let mut done = 0;
    while done < commands.len() {
        let count = [1, 5, 60][generator.rng.below(3) as usize].min(commands.len() - done);
        let part = &commands[done..done + count];
        let words: Vec<Vec<&[u8]>> =
            part.iter().map(|words| words.iter().map(|word| &word[..]).collect()).collect();
        let requests: Vec<&[&[u8]]> = words.iter().map(|words| &words[..]).collect();
        let found = ours.pipeline(&requests).map_err(|failure| format!("kvserver: {failure}"))?;
        let expected = redis.pipeline(&requests).map_err(|failure| format!("Redis: {failure}"))?;
        for (place, (found, expected)) in found.into_iter().zip(expected).enumerate() {
            let command = &part[place];
            let name = command[0].to_ascii_uppercase();
            if name == b"EXEC" && found == Reply::Bulk(None) && matches!(expected, Reply::Array(_)) {
                // The client watches a key that did not exist, and another key was removed. Only
                // kvserver may count that as a change, and the states differ from here on.
                // `resp_transactions` tests which changes stop a transaction.
                return Ok(());
            }
            if !agree(&name, &found, &expected) {
                let before: Vec<String> =
                    commands[..done + place].iter().map(|command| shown(command)).collect();
                return Err(format!(
                    "{}\n  kvserver: {found:?}\n  Redis:    {expected:?}\nafter\n  {}",
                    shown(command),
                    before.join("\n  ")
                ));
            }
        }
        done += count;
    }
    Ok(())
}

#[test]
fn replies_to_random_commands_are_those_of_redis() {
    let Some(redis) = Redis::start() else { return };
    let cluster = Cluster::start(&Options::nodes(1));
    let (mut ours, mut reference) = (cluster.client(0), redis.client());
    let rounds = for_each_seed(200, |seed| compare(&mut ours, &mut reference, seed));
    println!("{rounds} rounds of {COMMANDS} commands");
}

#[test]
fn functions_answer_as_in_redis() {
    let Some(redis) = Redis::start() else { return };
    let cluster = Cluster::start(&Options::nodes(1));
    let (mut ours, mut reference) = (cluster.client(0), redis.client());
    let add = "#!lua name=one\nredis.register_function('add', function(keys, args) \
               return redis.call('incrby', keys[1], args[1]) end)";
    let read = "#!lua name=two\nlocal function read(keys, args) return {redis.call('get', keys[1]), args} end\n\
                redis.register_function{function_name='read', callback=read, flags={'no-writes'}, description='d'}";
    let taken = "#!lua name=three\nredis.register_function('add', function() return 1 end)";
    let fails = "#!lua name=four\nredis.register_function('fails', function(keys) error('no') end)";
    let writes = "#!lua name=five\nredis.register_function{function_name='w', flags={'no-writes'}, \
                  callback=function(keys) return redis.call('set', keys[1], 1) end}";
    let commands: &[&[&str]] = &[
        &["FCALL", "add", "1", "k", "5"],
        &["FUNCTION", "LOAD", add],
        &["FUNCTION", "LOAD", add],
        &["FUNCTION", "LOAD", "REPLACE", add],
        &["FUNCTION", "LOAD", taken],
        &["FUNCTION", "LOAD", read],
        &["FUNCTION", "LOAD", fails],
        &["FUNCTION", "LOAD", writes],
        &["FUNCTION", "LOAD", "return 1"],
        &["FUNCTION", "LOAD", "#!lua name=x"],
        &["FUNCTION", "LOAD", "#!lua name=x\nreturn 1"],
        &["FUNCTION", "LOAD", "#!lua name=a-b\nreturn 1"],
        &["FUNCTION", "LOAD", "#!js name=x\nreturn 1"],
        &["FUNCTION", "LOAD", "#!lua name=x\nredis.register_function('a b', function() end)"],
        &["FUNCTION", "LOAD", "#!lua name=x\nredis.register_function('a')"],
        &[
            "FUNCTION",
            "LOAD",
            "#!lua name=x\nredis.register_function{function_name={}, callback=function() end}",
        ],
        &["FUNCTION", "LOAD", "#!lua name=x\nredis.register_function{callback=function() end}"],
        &["FUNCTION", "LOAD", "#!lua name=x\nredis.register_function{function_name='a'}"],
        &["FUNCTION", "LOAD", "#!lua name=x\nredis.register_function{function_name='a', callback=1}"],
        &[
            "FUNCTION",
            "LOAD",
            "#!lua name=x\nredis.register_function{function_name='a', callback=function() end, description={}}",
        ],
        &[
            "FUNCTION",
            "LOAD",
            "#!lua name=x\nredis.register_function{function_name='a', callback=function() end, flags={1}}",
        ],
        &[
            "FUNCTION",
            "LOAD",
            "#!lua name=x\nredis.register_function{function_name='a', callback=function() end, flags='no-writes'}",
        ],
        &["FUNCTION", "LOAD", "#!lua name=x\nlocal x = math.random()"],
        &["FUNCTION", "LOAD", "#!lua name=x\nlocal x = redis.call('get', 'k')"],
        &["FUNCTION", "LOAD", "#!lua name=x\nlocal x = redis.set_repl"],
        &["FUNCTION", "LOAD", "#!lua name=x\nredis.log(redis.LOG_DEBUG, redis.REDIS_VERSION)"],
        &["FUNCTION", "LOAD", "#!lua name=x\nlocal x = getmetatable(redis)"],
        &["FUNCTION", "LOAD", "#!lua name=x\nredis.x = 1"],
        &["FUNCTION", "LOAD", "#!lua name=x\nx = 1"],
        &[
            "FUNCTION",
            "LOAD",
            "#!lua name=\"q\"\nredis.register_function('Quoted', function() return redis.sha1hex('') end)",
        ],
        &["FCALL", "qUOTED", "0"],
        &["FUNCTION", "DELETE", "Q"],
        &["FUNCTION", "DELETE", "q"],
        &["FUNCTION", "LOAD", "#!lua name=\"q\nreturn 1"],
        &["FUNCTION", "LOAD", "#! name=q\nreturn 1"],
        &[
            "FUNCTION",
            "LOAD",
            "#!lua name=late\nlocal own = redis\n\
             redis.register_function('late', function() own.register_function('z', function() end) end)",
        ],
        &["FCALL", "late", "0"],
        &["FUNCTION", "DELETE", "late"],
        &["FUNCTION", "FLUSH", "SYNC", "x"],
        &["FUNCTION", "RESTORE", "x", "FLUSH", "x"],
        &["FCALL", "add", "1", "k", "5"],
        &["FCALL", "add", "1", "k", "x"],
        &["FCALL", "add", "2", "k"],
        &["FCALL", "add", "-1", "k"],
        &["FCALL", "add", "x", "k"],
        &["FCALL_RO", "add", "1", "k", "5"],
        &["FCALL_RO", "read", "1", "k", "5"],
        &["FCALL", "read", "1", "k", "5", "6"],
        &["FCALL", "fails", "1", "k"],
        &["FCALL", "w", "1", "k"],
        &["FCALL", "none", "0"],
        &["FUNCTION", "LIST", "LIBRARYNAME", "two", "WITHCODE"],
        &["FUNCTION", "LIST", "LIBRARYNAME", "o*"],
        &["FUNCTION", "LIST", "x"],
        &["FUNCTION", "STATS"],
        &["FUNCTION", "DELETE", "one"],
        &["FUNCTION", "DELETE", "one"],
        &["FUNCTION", "KILL"],
        &["FCALL", "add", "1", "k", "5"],
        &["FUNCTION", "FLUSH", "x"],
        &["FUNCTION", "FLUSH"],
        &["FUNCTION", "LIST"],
        &["FUNCTION", "NONE"],
        &["GET", "k"],
    ];
    let mut differences = Vec::new();
    for command in commands {
        let (found, expected) = (ours.call(command).unwrap(), reference.call(command).unwrap());
        if found != expected {
            differences.push(format!("{command:?}\n  kvserver: {found:?}\n  Redis:    {expected:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// A line is sent by the client `default`, or by the one that is the user `app` if it begins with a
/// blank.
const USERS: &[&str] = &[
    "ACL LIST",
    "ACL WHOAMI",
    "ACL CAT",
    "ACL CAT nosuch",
    "ACL CAT a b",
    "ACL SETUSER",
    "ACL SETUSER app on >pw ~a* %R~r* %W~w* resetchannels &c +@all -@dangerous -append",
    " AUTH app nopw",
    " AUTH pw",
    " AUTH app pw",
    " ACL WHOAMI",
    " ACL LIST",
    " SET a1 1",
    " SET b1 1",
    " SET r1 1",
    " GET r1",
    " SET w1 1",
    " SET w1 1 GET",
    " GET w1",
    " APPEND a1 x",
    " MGET a1 b1",
    " RENAME a1 a2",
    " COPY a2 r2",
    " COPY r2 a2",
    " FLUSHALL",
    " CONFIG GET port",
    " CONFIG NOSUCH",
    " NOSUCH",
    " INFO",
    " EXISTS b1",
    " TYPE r1",
    " PING",
    " WATCH b1",
    " EVAL script 1 b1",
    " EVAL get 0 a1",
    " EVAL get 0 b1",
    " EVAL pget 0 b1",
    " EVAL del 0 b1",
    " EVAL flush 0",
    " EVAL check 0 get a1",
    " EVAL check 0 get b1",
    " EVAL check 0 flushall",
    " EVAL check 0 nosuch",
    " MULTI",
    " GET b1",
    " GET a1",
    " EXEC",
    " MULTI",
    " GET a2",
    " SET a2 5",
    " PING",
    "ACL SETUSER app -get resetkeys ~z",
    " EXEC",
    " DISCARD",
    "ACL SETUSER app foo",
    "ACL SETUSER app +nosuch",
    "ACL SETUSER app +@nosuch",
    "ACL SETUSER app +config|nosuch",
    "ACL SETUSER app -get|x",
    "ACL SETUSER app +config|get|x",
    "ACL SETUSER app #12",
    "ACL SETUSER app !12",
    "ACL SETUSER app %X~a",
    "ACL SETUSER app %~a",
    "ACL SETUSER app allkeys ~a",
    "ACL SETUSER app allchannels &a",
    "ACL SETUSER app (+get",
    "ACL SETUSER app (on)",
    "ACL SETUSER app (+nosuch)",
    "ACL SETUSER app reset on nopass +@read +select|1 ~x (%R~y +get )",
    "ACL LIST",
    "ACL GETUSER app",
    "ACL SETUSER app +client|id",
    "ACL GETUSER nobody",
    " SELECT 1",
    " SELECT 2",
    " CLIENT ID x",
    " CLIENT LIST",
    " GET y",
    " STRLEN y",
    " TTL y",
    "ACL DRYRUN nobody GET a",
    "ACL DRYRUN app GET",
    "ACL DRYRUN app NOSUCH a",
    "ACL DRYRUN app GET a",
    "ACL DRYRUN app GET x",
    "ACL DRYRUN app SET x 1",
    "ACL DRYRUN app",
    "ACL GENPASS 0",
    "ACL GENPASS x",
    "ACL GENPASS 1 2",
    "ACL LOG x",
    "ACL LOG RESET",
    "ACL LOG",
    "ACL NOSUCH",
    "ACL USERS",
    "CLIENT KILL USER nobody",
    "ACL SETUSER default -debug",
    "ACL SETUSER default on >pw",
    "ACL GETUSER default",
    " AUTH pw",
    " RESET",
    " GET x",
    " HELLO 2",
    " HELLO 2 AUTH nobody any",
    " AUTH default nopw",
    " AUTH pw",
    " GET x",
    "ACL DELUSER default",
    "ACL DELUSER app nobody",
    "ACL USERS",
    "ACL SETUSER default nopass",
];

/// Lines of [`USERS`] that have the replies of Redis 7.0.
const USERS_AS_IN_7_0: &[&str] = &[
    // Moon has no arrays.
    "ACL CAT", // Redis 8.8 executes a queued command whose key the user has lost since.
    " EXEC",
];

/// Texts of scripts that the lines name.
const USER_TEXTS: &[(&str, &str)] = &[
    ("script", "return 1"),
    ("get", "return redis.call('get', ARGV[1])"),
    ("pget", "return redis.pcall('get', ARGV[1])"),
    ("del", "return redis.call('del', ARGV[1])"),
    ("flush", "return redis.call('flushall')"),
    ("check", "return tostring(redis.acl_check_cmd(unpack(ARGV)))"),
];

/// Rules under which commands are checked that are not executed.
const RULES: &[&str] = &[
    "+@all ~key1 %R~key2 %W~key3",
    "+@read +@transaction ~key*",
    "+@string -@slow +@scripting allkeys",
    "+@all -@fast -@dangerous +config|get ~key[12] (+@keyspace ~key3)",
    "-@all +get +set +mget +bitfield +eval (+@write %W~key*) (+@read %R~key*)",
];

#[test]
fn users_have_the_rights_that_redis_gives_them() {
    let Some([redis, old]) = Redis::start_both() else { return };
    let cluster = Cluster::start(&Options::nodes(1));
    let mut clients = [(); 2].map(|()| [cluster.client(0), redis.client(), old.client()]);
    for line in USERS {
        let words: Vec<&str> = line.trim_start().split(' ').collect();
        let is_script = words[0] == "EVAL";
        let text = |word: &str| USER_TEXTS.iter().find(|(name, _)| *name == word).map(|(_, text)| *text);
        let words: Vec<&str> = words
            .iter()
            .enumerate()
            .map(|(place, word)| text(word).filter(|_| is_script && place == 1).unwrap_or(word))
            .collect();
        let [found, new, old] =
            clients[usize::from(line.starts_with(' '))].each_mut().map(|client| client.call(&words).unwrap());
        assert_eq!(found, if USERS_AS_IN_7_0.contains(line) { old } else { new }, "{line}");
    }

    let mut generator = Generator { rng: Rng::new(1, "rights"), times: 0 };
    for rules in RULES {
        let set: Vec<&str> = ["ACL", "SETUSER", "u", "reset"].into_iter().chain(rules.split(' ')).collect();
        clients[0].iter_mut().for_each(|client| assert!(client.call(&set).unwrap().is_ok(), "{rules}"));
        for _ in 0..300 {
            let command = generator.command();
            let dry_run: Vec<&[u8]> = [&b"ACL"[..], b"DRYRUN", b"u"]
                .into_iter()
                .chain(command.iter().map(|word| &word[..]))
                .collect();
            let [found, expected, _] =
                clients[0].each_mut().map(|client| client.pipeline(&[&dry_run[..]]).unwrap().remove(0));
            assert_eq!(found, expected, "{rules}: {}", shown(&command));
        }
    }
}
