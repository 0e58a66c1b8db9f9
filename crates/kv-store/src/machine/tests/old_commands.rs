//! Each rule in which a command of an old entry differs from today's command.

use kv_protocol::command::Write;
use kv_protocol::command::program::{Program, ProgramBatch, Reply, Rules, encode_replies_with};
use kv_protocol::command::reply::Types;
use kv_protocol::command::write::MAX_KEY_BYTES;
use kv_values::value::Value;

use super::programs::{START, call, single};
use super::scripts::session;
use super::{Driver, bytes};
use crate::keyspace::{Pending, WriteBatch};
use crate::legacy::execute;
use crate::redis::WRONG_TYPE;

const SYNTAX: &str = "ERR syntax error";
const NO_INTEGER: &str = "ERR value is not an integer or out of range";
const NO_FLOAT: &str = "ERR value is not a valid float";

/// Returns a store in which `k` holds five bytes.
fn store() -> Driver {
    let mut driver = Driver::new();
    driver.old_call(START, "SET k 12345");
    driver
}

/// Executes commands as one old entry that is not stored, and inspects its write batch.
fn after<T>(driver: &Driver, lines: &[&str], inspect: impl FnOnce(&WriteBatch<'_>) -> T) -> T {
    let programs: Vec<Program> = lines.iter().map(|line| single(line)).collect();
    let entry =
        ProgramBatch { rules: Rules::Corrected, value_bytes: 1 << 20, reply_bytes: usize::MAX, programs };
    let counts = driver.machine.counts();
    let mut pending = Pending::default();
    let mut batch = WriteBatch::for_entry(&driver.machine.contents, &counts, driver.index + 1, START)
        .with_old_rules(entry.rules, entry.value_bytes);
    batch.set_pending(&mut pending);
    batch.begin_committed(driver.index + 1, 0, false);
    assert_eq!(execute(&mut batch, &entry).len(), lines.len());
    inspect(&batch)
}

fn work(driver: &Driver, lines: &[&str]) -> usize {
    after(driver, lines, |batch| batch.work())
}

#[track_caller]
fn assert_errors(driver: &mut Driver, error: &str, lines: &[&str]) {
    for line in lines {
        assert_eq!(driver.old_call(START, line), Reply::Error(error.to_owned().into()), "{line}");
    }
}

#[test]
fn later_commands_are_unknown() {
    assert_errors(&mut store(), "ERR unknown command 'LPUSH'", &["LPUSH l x", "ONCE o 1 LPUSH l x"]);
    for word in ["STATS", &"x".repeat(200)] {
        let error = format!("ERR unknown subcommand '{word}'. Try MEMORY HELP.");
        assert_errors(&mut store(), &error, &[&format!("MEMORY {word}")]);
    }
}

#[test]
fn set_takes_one_comparison_and_no_digest() {
    let lines = ["SET k v IFEQ 1 IFEQ 2", "SET k v IFNE 1 IFNE 2", "SET k v IFDEQ 1", "SET k v IFDNE 1"];
    assert_errors(&mut store(), SYNTAX, &lines);
}

#[test]
fn delex_takes_no_digest() {
    assert_errors(&mut store(), SYNTAX, &["DELEX k IFDEQ 1", "DELEX k IFDNE 1"]);
}

#[test]
fn set_with_a_past_deadline_changes_a_missing_key() {
    assert_eq!(after(&store(), &["SET missing v PXAT 1"], |batch| batch.change_count()), 1);
}

#[test]
fn getex_with_the_same_deadline_changes_nothing() {
    let mut driver = store();
    driver.old_call(START, "PEXPIRE k 50");
    let changes = |line| after(&driver, &[line], |batch| batch.change_count());
    assert_eq!(["GETEX k PX 50", "GETEX k", "GETEX k PX 51", "GETEX k PERSIST"].map(changes), [0, 0, 1, 1]);
}

#[test]
fn errors_name_no_setting_of_a_node() {
    let error = "ERR string exceeds maximum allowed size (proto-max-bulk-len)";
    assert_errors(&mut store(), error, &["SETRANGE k 1048576 x"]);
    for line in ["SETBIT k 9000000 1", &format!("SET {} v", "k".repeat(MAX_KEY_BYTES + 1))] {
        let reply = store().old_call(START, line);
        assert!(matches!(&reply, Reply::Error(error) if !error.contains("max_")), "{reply:?}");
    }
}

#[test]
fn a_reply_that_is_too_large_has_an_error_without_figures() {
    let mut driver = store();
    driver.old_call(START, "SETRANGE k 1048575 x");
    let error = "ERR the reply is too large: ask for less at a time";
    assert_errors(&mut driver, error, &[&format!("MGET{}", " k".repeat(129))]);
}

#[test]
fn incrbyfloat_takes_only_short_decimal_numbers() {
    let mut driver = store();
    let one = |length: usize| format!("1.{}", "0".repeat(length - 2));
    driver.old_call(START, &format!("SET long {}", one(256)));
    let lines = ["INCRBYFLOAT k 0x10", "INCRBYFLOAT long 1", &format!("INCRBYFLOAT k {}", one(256))];
    assert_errors(&mut driver, NO_FLOAT, &lines);
    assert_eq!(driver.old_call(START, &format!("INCRBYFLOAT k {}", one(255))), Reply::Bulk(bytes("12346")));
}

#[test]
fn a_range_of_bits_is_checked_only_for_a_string() {
    let mut driver = store();
    let replies =
        ["BITCOUNT no 1", "BITPOS no 1 x", "BITPOS no 0 x"].map(|line| driver.old_call(START, line));
    assert_eq!(replies, [0, -1, 0].map(Reply::Integer));
    let entry = driver.entry(START, &[single("LPUSH list x")]);
    driver.apply(entry);
    assert_errors(&mut driver, WRONG_TYPE, &["BITCOUNT list 1", "BITPOS list 1 x"]);
}

#[test]
fn the_offsets_of_bits_are_checked_before_the_number_of_words() {
    assert_errors(&mut store(), NO_INTEGER, &["BITCOUNT k x 1 BIT y", "BITPOS k 1 0 x BIT y"]);
    assert_errors(&mut store(), SYNTAX, &["BITCOUNT k x", "BITCOUNT k 0 1 BIT y", "BITPOS k 1 0 1 BIT y"]);
    assert_errors(&mut store(), "ERR The bit argument must be 1 or 0.", &["BITPOS k 2 x x BIT y"]);
}

#[test]
fn bitop_has_four_operations() {
    let lines = ["BITOP DIFF d k", "BITOP DIFF1 d k k", "BITOP ANDOR d k k", "BITOP ONE d k k"];
    assert_errors(&mut store(), SYNTAX, &lines);
}

#[test]
fn bit_fields_count_no_lookups() {
    let lines = ["BITFIELD_RO k GET u8 0", "BITFIELD k GET u8 0", "BITFIELD k SET u8 0 1 SET u8 8 1"];
    assert_eq!(lines.map(|line| work(&store(), &[line])), [0, 0, 5]);
}

#[test]
fn patches_count_one_copy_unless_the_string_grows() {
    assert_eq!(work(&store(), &["SETRANGE k 0 x", "SETBIT k 0 1", "SETRANGE k 4 x"]), 5);
    assert_eq!(work(&store(), &["SETRANGE k 0 x", "SETRANGE k 5 x"]), 5 + 6);
}

#[test]
fn a_patched_string_stays_whole() {
    let item = after(&store(), &["SETRANGE k 100000 x", "SETRANGE k 1 y"], |batch| batch.get(b"k"));
    assert!(
        matches!(item.unwrap().value, Value::String(it) if it.len() == 100_001 && it.starts_with(b"1y3"))
    );
}

#[test]
fn only_copy_counts_the_value_that_gets_another_key() {
    let refused = format!("COPY k {}", "k".repeat(MAX_KEY_BYTES + 1));
    let lines = ["RENAME k n", "RENAMENX k n", "MOVE k 1", "COPY k n", &refused, "COPY no n"];
    assert_eq!(lines.map(|line| work(&store(), &[line])), [0, 0, 0, 5, 5, 0]);
}

#[test]
fn patterns_count_no_steps() {
    let mut driver = Driver::new();
    driver.old_call(START, &format!("SET {} v", "a".repeat(1000)));
    for command in ["KEYS", "SCAN 0 MATCH"] {
        assert_eq!(work(&driver, &[&format!("{command} *{}b*", "[a]".repeat(200))]), 1024, "{command}");
    }
}

#[test]
fn the_time_chooses_a_random_key() {
    let mut driver = Driver::new();
    driver.old_call(START, "MSET a 1 b 1 c 1 d 1 e 1 f 1");
    let key = |step| match driver.old_call(START + step, "RANDOMKEY") {
        Reply::Bulk(key) => char::from(key[0]),
        other => panic!("{other:?}"),
    };
    assert_eq!((0..24).map(key).collect::<String>(), "affccfcbffcffffffdcfceff");
}

#[test]
fn memory_usage_adds_a_fixed_overhead() {
    assert_eq!(store().old_call(START, "MEMORY USAGE k SAMPLES 0"), Reply::Integer(1 + 5 + 32));
    assert_errors(&mut store(), SYNTAX, &["MEMORY USAGE k SAMPLES -1"]);
}

#[test]
fn once_reads_no_reply_of_a_later_type() {
    let mut driver = Driver::new();
    let reply = encode_replies_with(&[Reply::Double(bytes("1.5"))], Types::All);
    driver.old_write(Write::Put { key: bytes("o"), value: [&b"\xffonce\x01"[..], &reply].concat().into() });
    assert_errors(&mut driver, "ERR the key holds something else than a reply of ONCE", &["ONCE o 1 INCR k"]);
}

#[test]
fn scripts_do_not_run_even_on_a_thread_with_a_session() {
    let lines = "EVAL x 0,EVAL_RO x 0,EVALSHA x 0,EVALSHA_RO x 0,SCRIPT LOAD x,SCRIPT EXISTS x,SCRIPT FLUSH x,\
        FCALL x 0,FCALL_RO x 0,FUNCTION LOAD x,FUNCTION DELETE x,FUNCTION LIST x,FUNCTION FLUSH,FUNCTION RESTORE x";
    let lines: Vec<_> = lines.split(',').collect();
    session().run(|| assert_errors(&mut store(), "ERR scripts cannot run here", &lines));
    assert_errors(&mut store(), "ERR FUNCTION FLUSH only supports SYNC|ASYNC option", &["FUNCTION FLUSH x"]);
}

#[test]
fn the_oldest_transactions_reply_to_each_command_after_a_limit() {
    for (line, count, reason) in [
        ("GET k", 66, "the replies of the transaction are too large"),
        ("COPY k n REPLACE", 2051, "the transaction takes too long"),
    ] {
        let mut driver = store();
        driver.old_call(START, "SETRANGE k 1048575 x");
        let transaction = Program::Transaction { watched: Vec::new(), calls: vec![call(0, line); count] };
        let replies = driver.run_with(Rules::Original, START, &[transaction]);
        let [Reply::Array(replies)] = &replies[..] else { panic!("{line}") };
        let error = Reply::Error(format!("ERR not executed: {reason}").into());
        assert_eq!(replies.len(), count);
        assert_eq!(replies.iter().position(|reply| *reply == error), Some(count - 2), "{line}");
    }
}
