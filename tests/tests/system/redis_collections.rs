//! Random commands on collections, for `kvserver` and for Redis: all replies must be the same, and
//! so must the contents after a restart from a snapshot and at the other nodes.

use std::time::Duration;

use moon_testkit::resp::{Client, Reply};
use moon_testkit::wait::wait_until;
use moon_tests::cluster::{Cluster, Options, TIMEOUT};
use raft_core::sim::rng::Rng;
use raft_core::sim::seeds::for_each_seed;

use crate::redis::Redis;

/// Commands of one round.
const COMMANDS: usize = 120;

/// The forms of the commands, by type. Words in lower case stand for random ones, see [`word`]. The
/// first form fills a key, and the second reads all of it.
const TYPES: &[&[&str]] = &[
    &[
        "HSET hash member member",
        "HGETALL hash",
        "HSET hash member member member integer",
        "HSETNX hash member integer",
        "HMSET hash member integer",
        "HGET hash member",
        "HMGET hash member member",
        "HDEL hash member member",
        "HEXISTS hash member",
        "HSTRLEN hash member",
        "HLEN hash",
        "HKEYS hash",
        "HVALS hash",
        "HINCRBY hash member integer",
        "HINCRBYFLOAT hash member score",
        "COPY hash hash REPLACE",
    ],
    &[
        "RPUSH list member",
        "LRANGE list 0 -1",
        "LPUSH list member member",
        "LPUSHX list member",
        "RPUSHX list member",
        "LPOP list",
        "RPOP list count",
        "LMPOP 2 list list side COUNT count",
        "LLEN list",
        "LINDEX list place",
        "LSET list place member",
        "LRANGE list place place",
        "LTRIM list count place",
        "LINSERT list BEFORE member member",
        "LINSERT list AFTER member member",
        "LREM list integer member",
        "LPOS list member RANK integer COUNT count",
        "LPOS list member MAXLEN count",
        "LMOVE list list side side",
        "RPOPLPUSH list list",
        "SORT list ALPHA DESC LIMIT count count",
        "SORT list BY nosort GET # STORE list",
        "RENAME list list",
    ],
    &[
        "SADD set member",
        "SMEMBERS set",
        "SADD set member integer integer",
        "SREM set member member",
        "SCARD set",
        "SISMEMBER set member",
        "SMISMEMBER set member integer",
        "SMOVE set set member",
        "SINTER set set",
        "SUNION set set",
        "SDIFF set set",
        "SINTERCARD 2 set set LIMIT count",
        "SINTERSTORE set set set",
        "SUNIONSTORE set set set",
        "SDIFFSTORE set set set",
        "SORT set ALPHA",
    ],
    &[
        "ZADD zset score member",
        "ZRANGE zset 0 -1 WITHSCORES",
        "ZADD zset condition CH score member score member",
        "ZADD zset condition INCR score member",
        "ZINCRBY zset score member",
        "ZREM zset member member",
        "ZCARD zset",
        "ZSCORE zset member",
        "ZMSCORE zset member member",
        "ZRANK zset member",
        "ZREVRANK zset member",
        "ZCOUNT zset bound bound",
        "ZRANGE zset place place REV",
        "ZRANGE zset bound bound BYSCORE LIMIT count integer WITHSCORES",
        "ZREVRANGEBYSCORE zset bound bound LIMIT count count",
        "ZRANGESTORE zset zset place place",
        "ZREMRANGEBYRANK zset count count",
        "ZREMRANGEBYSCORE zset bound bound",
        "ZPOPMIN zset",
        "ZPOPMAX zset count",
        "ZMPOP 2 zset zset MIN COUNT count",
        "ZUNION 2 zset set WEIGHTS 2 3 WITHSCORES",
        "ZINTER 2 zset zset AGGREGATE MAX WITHSCORES",
        "ZDIFF 2 zset zset WITHSCORES",
        "ZINTERCARD 2 zset zset",
        "ZUNIONSTORE zset 2 zset zset AGGREGATE MIN",
    ],
    &[
        "XADD stream next member member",
        "XRANGE stream - +",
        "XADD stream MAXLEN size next a member b member",
        "XADD stream NOMKSTREAM next a b",
        "XADD stream id a b",
        "XLEN stream",
        "XRANGE stream id + COUNT count",
        "XREVRANGE stream id - COUNT count",
        "XREAD COUNT count STREAMS stream stream id id",
        "XDEL stream id id",
        "XTRIM stream MINID id",
        "XGROUP CREATE stream group 0 MKSTREAM",
        "XGROUP CREATE stream group 0",
        "XGROUP SETID stream group id",
        "XGROUP DELCONSUMER stream group consumer",
        "XREADGROUP GROUP group consumer COUNT count STREAMS stream >",
        "XREADGROUP GROUP group consumer COUNT count STREAMS stream >",
        "XREADGROUP GROUP group consumer STREAMS stream 0",
        "XACK stream group id id",
        "XPENDING stream group",
        "XCLAIM stream group consumer 0 id id",
        "XAUTOCLAIM stream group consumer 0 id COUNT count",
    ],
    &[
        "ZADD names 0 member",
        "ZRANGE names 0 -1",
        "ZRANGE names (m1 [m5 BYLEX",
        "ZREMRANGEBYLEX names [m2 (m3",
    ],
    &["PFADD log member", "PFCOUNT log", "PFADD log member integer", "PFCOUNT log log", "PFMERGE log log"],
    &[
        "GEOADD geo degree degree member",
        "ZRANGE geo 0 -1",
        "GEOHASH geo member member",
        "GEODIST geo member member KM",
        "GEOSEARCH geo FROMLONLAT degree degree BYRADIUS 1500 KM ASC COUNT 3 WITHDIST",
        "GEOSEARCH geo FROMMEMBER member BYBOX 900 2000 KM DESC WITHHASH",
    ],
];

/// Commands whose replies have no order.
const UNORDERED: &[&str] = &["HKEYS", "HVALS", "SMEMBERS", "SINTER", "SUNION", "SDIFF"];

/// What a round draws its words from.
struct Words {
    rng: Rng,
    /// The elements of a collection: few, about as many as are packed, or more.
    size: u64,
    /// The number of the newest entry of all streams.
    entries: u64,
}

fn word(words: &mut Words, word: &str) -> String {
    let Words { rng, size, entries } = words;
    let pick = |rng: &mut Rng, choices: &[&str]| (*rng.pick::<&str>(choices)).to_owned();
    match word {
        "hash" | "list" | "set" | "zset" | "stream" if rng.below(40) == 0 => {
            pick(rng, &["hash0", "list0", "set0", "stream0"])
        }
        "hash" | "list" | "set" | "zset" | "stream" | "names" | "log" | "geo" | "group" | "consumer" => {
            format!("{word}{}", rng.below(2))
        }
        "member" if rng.below(4 * *size) == 0 => "long".repeat(20),
        "member" => format!("m{}", rng.below(*size)),
        "integer" => (rng.below(9) as i64 - 4).to_string(),
        "count" => rng.below(5).to_string(),
        "size" => size.to_string(),
        "place" => (rng.below(2 * *size + 2) as i64 - *size as i64 - 1).to_string(),
        // Quarters have the same digits in every version of Redis.
        "score" => (rng.below(80) as f64 / 4.0 - 9.0).to_string(),
        "bound" => pick(rng, &["-inf", "+inf", "0", "(0", "2.5", "(-3", "7"]),
        "degree" => (rng.below(4_000_000) as f64 / 100_000.0 - 20.0).to_string(),
        "side" => pick(rng, &["LEFT", "RIGHT"]),
        "condition" => pick(rng, &["NX", "XX", "GT", "LT"]),
        "next" => {
            *entries += 1;
            format!("{entries}-0")
        }
        "id" => format!("{}-0", 1 + rng.below(*entries + 1)),
        other => other.to_owned(),
    }
}

/// Returns the replies to the commands, those without an order sorted.
fn replies(client: &mut Client, commands: &[Vec<String>]) -> Vec<Reply> {
    let words: Vec<Vec<&[u8]>> =
        commands.iter().map(|words| words.iter().map(String::as_bytes).collect()).collect();
    let mut replies = client.pipeline(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()).unwrap();
    for (command, reply) in commands.iter().zip(&mut replies) {
        match (command[0].as_str(), reply) {
            (name, Reply::Array(parts)) if UNORDERED.contains(&name) => parts.sort_by_key(Reply::text),
            ("HGETALL", Reply::Array(parts)) => {
                *parts = parts.chunks(2).map(|pair| Reply::Array(pair.to_vec())).collect();
                parts.sort_by_cached_key(|pair| format!("{pair:?}"));
            }
            _ => {}
        }
    }
    replies
}

fn compare(ours: &mut Client, redis: &mut Client, commands: &[Vec<String>]) -> Result<(), String> {
    let pairs = replies(ours, commands).into_iter().zip(replies(redis, commands));
    match pairs.enumerate().find(|(_, (found, expected))| found != expected) {
        None => Ok(()),
        Some((at, (found, expected))) => {
            let last: Vec<String> =
                commands[at.saturating_sub(30)..=at].iter().map(|c| c.join(" ")).collect();
            Err(format!("{}\n  kvserver: {found:?}\n  Redis:    {expected:?}", last.join("\n")))
        }
    }
}

/// Returns commands that fill the keys of a type, and then do anything with them.
fn round(seed: u64, forms: &[&str], size: u64) -> Vec<Vec<String>> {
    let mut words = Words { rng: Rng::new(seed, "collections"), size, entries: 0 };
    let filling = 3 * size as usize;
    let command = |at| {
        let form = if at < filling { forms[0] } else { *words.rng.pick::<&str>(forms) };
        form.split(' ').map(|form| word(&mut words, form)).collect()
    };
    (0..filling + COMMANDS).map(command).collect()
}

/// Returns commands that read all keys.
fn readings() -> Vec<Vec<String>> {
    let reading = |form: &str, number| {
        let mut words: Vec<String> = form.split(' ').map(str::to_owned).collect();
        words[1] = format!("{}{number}", words[1]);
        words
    };
    TYPES.iter().flat_map(|forms| [reading(forms[1], 0), reading(forms[1], 1)]).collect()
}

fn wait_until_served(cluster: &Cluster, node: usize) {
    wait_until("a read", TIMEOUT, || matches!(cluster.client(node).call(&["DBSIZE"]), Ok(Reply::Integer(_))));
}

#[test]
fn replies_to_random_commands_on_collections_are_those_of_redis() {
    let Some(redis) = Redis::start() else { return };
    // One batch has a thousand commands, and other tests share the CPU.
    let cluster = Cluster::start(&Options::nodes(1).set("request_timeout_ms", TIMEOUT.as_millis()));
    let [mut ours, mut reference] =
        [cluster.addresses(0).resp, redis.address].map(|it| Client::new(it, TIMEOUT));
    for_each_seed(10 * TYPES.len() as u64, |seed| {
        let size = [3, 8, 20, 160, 700][(seed / TYPES.len() as u64 % 5) as usize];
        let commands = round(seed, TYPES[seed as usize % TYPES.len()], size);
        compare(
            &mut ours,
            &mut reference,
            &[vec![vec!["FLUSHALL".to_owned()]], commands, readings()].concat(),
        )
    });
}

#[test]
fn the_lag_of_groups_is_that_of_redis_while_entries_are_trimmed_and_deleted() {
    const FORMS: &[&str] = &[
        "XADD s next a b",
        "XADD s next a b",
        "XADD s MAXLEN size next a b",
        "XTRIM s MAXLEN count",
        "XDEL s id",
        "XDEL s id id id",
        "XGROUP CREATE s group id",
        "XREADGROUP GROUP group c COUNT count STREAMS s >",
        "XREADGROUP GROUP group c COUNT 1 STREAMS s >",
    ];
    let Some(redis) = Redis::start() else { return };
    let cluster = Cluster::start(&Options::nodes(1).set("request_timeout_ms", TIMEOUT.as_millis()));
    let [mut ours, mut reference] =
        [cluster.addresses(0).resp, redis.address].map(|it| Client::new(it, TIMEOUT));
    let words = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
    for_each_seed(40, |seed| {
        let steps = round(seed, FORMS, 3).into_iter().flat_map(|step| [step, words("XINFO GROUPS s")]);
        compare(&mut ours, &mut reference, &Vec::from_iter([words("DEL s")].into_iter().chain(steps)))
    });
}

#[test]
fn collections_outlive_snapshots_restarts_and_a_replaced_disk() {
    let Some(redis) = Redis::start() else { return };
    let mut reference = Client::new(redis.address, Duration::from_secs(10));
    let mut cluster = Cluster::start(&Options::nodes(3).set("snapshot_log_bytes", "64KiB"));
    let leader = cluster.wait_for_leader();
    let (emptied, follower) = ((leader + 1) % 3, (leader + 2) % 3);
    for (seed, forms) in TYPES.iter().enumerate() {
        for commands in round(seed as u64, forms, 200).chunks(20) {
            compare(&mut cluster.client(follower), &mut reference, commands).unwrap();
        }
    }
    cluster.kill(emptied);
    std::fs::remove_dir_all(cluster.data().join(format!("node-{emptied}"))).unwrap();
    cluster.start_node(emptied);
    wait_until_served(&cluster, emptied);
    cluster.wait_for_agreement();

    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.start_node(node));
    (0..3).for_each(|node| wait_until_served(&cluster, node));
    cluster.wait_for_agreement();
    compare(&mut cluster.client(emptied), &mut reference, &readings()).unwrap();
}

#[test]
fn commands_that_multiply_their_input_or_reach_hidden_keys_are_refused_without_effect() {
    // A command is refused when it has filled the budget. These would take eight times as much.
    let cluster = Cluster::start(&Options::nodes(1).set("memory_budget", "64MiB"));
    let mut client = cluster.client(0);
    let (long, keys, ids) = ("x".repeat(1 << 20), "s ".repeat(500), "0 ".repeat(500));
    let mut call = |command: &str| client.call(&command.split_whitespace().collect::<Vec<_>>()).unwrap();
    call(&format!("XADD s 1-0 field {long}"));
    call("XGROUP CREATE s group 0");
    call("XREADGROUP GROUP group a STREAMS s >");
    (2..100).for_each(|id| drop(call(&format!("XADD s {id}-0 field value"))));
    call(&format!("HSET weight field {long}"));
    call(&format!("RPUSH list {}", "t ".repeat(500)));
    let before = call("XPENDING s group");
    for command in [
        format!("XREADGROUP GROUP group a STREAMS {keys} {ids}"),
        "SORT_RO list BY weigh*->field ALPHA".to_owned(),
    ] {
        assert!(matches!(call(&command), Reply::Error(_)), "{command:.40}");
        assert_eq!(call("XPENDING s group"), before);
    }
    // Each pending entry records the name of its consumer, so only a few fit into one write.
    call(&format!("XREADGROUP GROUP group {long} STREAMS s >"));
    let Reply::Array(summary) = call("XPENDING s group") else { panic!("no array") };
    assert!(matches!(summary[0], Reply::Integer(2..20)), "{:?}", summary[0]);

    client.call_bytes(&[b"SET", b"\xffmoon\xffusers", b"value"]).unwrap();
    assert!(matches!(client.call(&["SWAPDB", "0", "15"]).unwrap(), Reply::Error(_)));
    assert!(client.call(&["SWAPDB", "0", "1"]).unwrap().is_ok());
}
