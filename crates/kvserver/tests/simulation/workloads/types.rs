//! Transactions on all types, packed and large, with TTLs. The replies and the final contents
//! equal those of the [`Model`].
//!
//! Each transaction begins with a script that appends to a journal: its number, its time, and the
//! member that a random `SPOP` has taken. So the model replays them in the order of their commits.

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use kvserver::daemon::sim::Model;

use super::session::{Outcome, Session, ask_healthy};
use crate::client::{Value, words};
use crate::draw::{below, pause, pick};
use crate::run::{Run, TAGS};
use crate::simulate::concurrently;

const JOURNAL: &str = "EVAL \"redis.call('SET', KEYS[2], '', 'PX', 60000) \
    local time = redis.call('PEXPIRETIME', KEYS[2]) - 60000 \
    local member = ARGV[1] % 8 == 0 and redis.call('SPOP', KEYS[3]) or '-' \
    redis.call('RPUSH', KEYS[1], ARGV[1] .. ' ' .. time .. ' ' .. member)\" 3 @journal @clock @set";

/// `@` is the hash tag. [`expand`] replaces the words that begin with `%`.
#[rustfmt::skip]
const COMMANDS: &[&str] = &[
    "SET @string %value", "SET @string %number PX %ttl GET", "APPEND @string %value", "INCR @string",
    "SETRANGE @string %number %value", "SETBIT @bits %offset 1", "BITCOUNT @bits", "GETEX @string PERSIST",
    "HSET @hash %name %value", "HSET @hash %pairs", "HDEL @hash %name", "HINCRBY @hash %name 1", "HLEN @hash",
    "HPEXPIRE @hash %ttl FIELDS 2 %name %name", "HPTTL @hash FIELDS 1 %name", "HGET @hash %name",
    "RPUSH @list %value", "LPUSH @list %pairs", "LPOP @list 2", "LSET @list %number %value",
    "LTRIM @list 1 200", "LMOVE @list @list LEFT RIGHT", "LREM @list 0 %name", "LRANGE @list -3 -1",
    "SADD @set %number", "SADD @set %value", "SADD @set %pairs", "SREM @set %name", "SCARD @set",
    "ZADD @zset %number %value", "ZADD @zset %pairs", "ZINCRBY @zset 1.5 %name", "ZPOPMIN @zset",
    "ZREMRANGEBYRANK @zset 1 2", "ZRANK @zset %name", "ZUNIONSTORE @copy 2 @zset @set",
    "XADD @stream * %name %value", "XADD @stream MAXLEN 20 * %name %value", "XLEN @stream",
    "XGROUP CREATE @stream group 0 MKSTREAM", "XREADGROUP GROUP group %name COUNT 2 STREAMS @stream >",
    "XAUTOCLAIM @stream group %name 500 0 COUNT 2", "XPENDING @stream group - + 3",
    "XGROUP DELCONSUMER @stream group %name", "PFADD @log %value", "PFCOUNT @log",
    "GEOADD @zset %number %number %name", "COPY %key @copy REPLACE", "RENAME %key @copy",
    "PEXPIRE %key %ttl", "PERSIST %key", "PTTL %key", "DEL %key",
];

const KEYS: [&str; 8] = ["@string", "@bits", "@hash", "@list", "@set", "@zset", "@stream", "@log"];

/// Read all that the commands store. Those for other types fail alike on both sides.
#[rustfmt::skip]
const CONTENTS: [&str; 7] = [
    "PEXPIRETIME #", "GET #", "HGETALL #", "LRANGE # 0 -1", "SMEMBERS #", "ZRANGE # 0 -1 WITHSCORES",
    "XINFO STREAM # FULL COUNT 0",
];

struct Transaction {
    commands: Vec<String>,
    outcome: Outcome,
}

pub(super) fn run(run: &Run) {
    // The model does not know which keys a leader evicts.
    if run.evicts {
        return;
    }
    let tag = pick(&TAGS);
    let transactions = Spin::<Vec<Transaction>>::default();
    let execute = |commands: Vec<String>, send: &mut dyn FnMut(&str) -> Outcome| {
        let number = transactions.lock(|all| all.len());
        let request = format!("MULTI\n{JOURNAL} {number}\n{}\nEXEC", commands.join("\n"));
        transactions.lock(|all| all.push(Transaction { commands, outcome: Outcome::Unknown }));
        let outcome = send(&request.replace('@', tag));
        transactions.lock(|all| all[number].outcome = outcome);
    };
    concurrently(2, |_| {
        let mut session = Session::new(run);
        while run.is_on() {
            let commands = (0..=below(6)).map(|_| expand(pick(COMMANDS))).collect();
            execute(commands, &mut |request| session.ask(request));
            pause(1..400);
        }
    });
    let reads = KEYS.iter().chain(&["@copy"]).flat_map(|key| CONTENTS.map(|read| read.replace('#', key)));
    execute(reads.collect(), &mut |request| Outcome::Done(ask_healthy(run, request)));
    let journal = ask_healthy(run, &format!("LRANGE {tag}journal 0 -1"));
    replay(tag, &journal.texts(), &transactions.lock(std::mem::take));
    compare_listings(run, tag);
}

/// A command of its own has its reply written as RESP, and one in a transaction gets objects.
fn compare_listings(run: &Run, tag: &str) {
    for read in ["HGETALL @hash", "LRANGE @list 0 -1", "SMEMBERS @set", "ZRANGE @zset 0 -1 REV WITHSCORES"] {
        let read = read.replace('@', tag);
        let transaction = format!("MULTI\n{read}\nEXEC");
        let [before, alone, after] = [&transaction, &read, &transaction].map(|it| ask_healthy(run, it));
        // Otherwise something has expired meanwhile.
        if before == after {
            assert_eq!(alone, before.items()[0], "{read} differs from its reply in a transaction");
        }
    }
}

fn expand(template: &str) -> String {
    let expand = |word: &str| match word {
        "%key" => pick(&KEYS).to_owned(),
        "%name" => format!("n{}", below(6)),
        "%number" => below(20).to_string(),
        // The second makes a string that is stored in pieces.
        "%offset" => (pick(&[0, 0, 0, 600_000]) + below(100)).to_string(),
        "%ttl" => pick(&[1, 300, 3000, 600_000]).to_string(),
        // A long value, like many pairs, ends the packed form of a collection.
        "%value" => format!("n{}", below(6)).repeat(pick(&[1, 1, 1, 1, 3, 50])),
        "%pairs" => (0..pick(&[2, 10, 150])).map(|index| format!("{index} n{index} ")).collect(),
        word => word.to_owned(),
    };
    template.split(' ').map(expand).collect::<Vec<_>>().join(" ")
}

fn replay(tag: &str, journal: &[&str], transactions: &[Transaction]) {
    let mut model = Model::default();
    let mut is_executed = vec![false; transactions.len()];
    let split = |line: &String| words(line).iter().map(|word| Bytes::from(word.replace('@', tag))).collect();
    for line in journal {
        let [number, date_ms, member] = words(line)[..] else { panic!("the journal has {line}") };
        let number: usize = number.parse().unwrap();
        let Transaction { commands, outcome } = &transactions[number];
        assert!(!is_executed[number], "transaction {number} is executed twice");
        assert!(!outcome.is_not_executed(), "transaction {number} is executed after its refusal");
        is_executed[number] = true;
        let calls: Vec<_> = [format!("SREM @set {member}")].iter().chain(commands).map(split).collect();
        let expected = Value::parse(&mut &model.execute(date_ms.parse().unwrap(), &calls)[..]).unwrap();
        assert_eq!(expected.items()[0].number(), usize::from(member != "-"), "SPOP of {line}");
        let Outcome::Done(replies) = outcome else { continue };
        for (index, command) in (1..).zip(commands) {
            let [found, expected] = [replies, &expected].map(|all| normalized(command, &all.items()[index]));
            assert_eq!(found, expected, "{command:.80} of transaction {number} differs from the model");
        }
    }
    for (number, transaction) in transactions.iter().enumerate() {
        let is_acknowledged = matches!(transaction.outcome, Outcome::Done(_));
        assert!(is_executed[number] || !is_acknowledged, "transaction {number} is lost");
    }
}

/// Sorts the replies that have no order.
fn normalized(command: &str, reply: &Value) -> Value {
    let (width, items) = match (words(command)[0], reply) {
        ("HGETALL", Value::Array(items)) => (2, items),
        ("SMEMBERS", Value::Array(items)) => (1, items),
        _ => return reply.clone(),
    };
    let mut records: Vec<_> = items.chunks(width).collect();
    records.sort_unstable();
    Value::Array(records.concat())
}
