//! The limits on the work and the time of a command, and commands on parts of large values.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kv_protocol::command::stop::Stop;
use kv_protocol::command::write::MAX_VALUE_BYTES;
use kv_protocol::command::{CommandError, Limits, Program, Reply};
use kv_values::budget::{Budget, SMALL_BYTES};
use kv_values::clock::Clock;

use super::programs::{START, call, single};
use super::{Driver, bytes};
use crate::keyspace::{Bounds, Pending, WriteBatch};
use crate::redis;

/// Returns `pattern` for each number below `count`, which replaces its `#`.
pub(super) fn each(count: usize, pattern: &str) -> String {
    (0..count).map(|number| pattern.replace('#', &number.to_string())).collect::<Vec<_>>().join(" ")
}

pub(super) fn commit(driver: &mut Driver, line: &str) -> Reply {
    let (entry, mut replies) =
        driver.entry_after(&mut Pending::default(), driver.index + 1, START, &[single(line)]);
    driver.apply(entry);
    replies.remove(0)
}

/// Returns what has stopped a command, and its work until then.
fn attempt(driver: &Driver, line: &str, time: Duration) -> (Option<Stop>, usize) {
    let (pin, summary) = driver.machine.store().view().pin_with_summary();
    let mut pending = Pending::default();
    let mut entry = Vec::new();
    let write_batch = WriteBatch::for_reads(&pin, &summary, START, Bounds::WIDEST);
    let mut write_batch = write_batch.for_writes(&mut pending, &mut entry, summary.time);
    write_batch.begin(driver.index + 1);
    write_batch.limit_time(Clock::new(Instant::now, Duration::default), time, Stop::Time);
    redis::run(&mut write_batch, &single(line));
    (write_batch.stopped(), write_batch.work())
}

#[test]
fn a_long_command_ends_soon_after_its_time() {
    let mut driver = Driver::new();
    commit(&mut driver, &format!("ZADD z {}", each(4000, "# #")));
    commit(&mut driver, "SETRANGE s 1000000 x");
    for line in [
        "ZINTERSTORE d 2 z z",
        "ZRANGESTORE d z 0 -1",
        "SORT z STORE d",
        &format!("ZUNIONSTORE d 20 {}", each(20, "z")),
        &format!("BITOP OR d {}", each(12, "s")),
        &format!("PFMERGE d {}", each(1000, "p#")),
    ] {
        let (stop, whole) = attempt(&driver, line, Duration::MAX);
        assert_eq!(stop, None, "{line:.30}");
        let (stop, part) = attempt(&driver, line, Duration::ZERO);
        assert!(stop == Some(Stop::Time) && part < whole / 2, "{line:.30}: {stop:?} after {part} of {whole}");
    }
}

#[test]
fn a_stopped_read_of_a_group_visits_no_further_stream() {
    let mut driver = Driver::new();
    for line in ["XADD s 1-0 field value", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"] {
        commit(&mut driver, line);
    }
    let (pin, summary) = driver.machine.store().view().pin_with_summary();
    let mut pending = Pending::default();
    let mut entry = Vec::new();
    let write_batch =
        WriteBatch::for_reads(&pin, &summary, START, Bounds { effect_bytes: 1, ..Bounds::WIDEST });
    let mut write_batch = write_batch.for_writes(&mut pending, &mut entry, summary.time);
    write_batch.begin(driver.index + 1);
    let reply = redis::run(&mut write_batch, &single("XREADGROUP GROUP g c STREAMS s s s 0 0 0"));
    assert_eq!(write_batch.stopped(), Some(Stop::Effects));
    assert!(matches!(&reply, Reply::Table(visited) if visited.len() == 1), "{reply:?}");
}

#[test]
fn a_union_that_is_too_large_is_refused_before_any_work() {
    let mut driver = Driver::new();
    commit(&mut driver, &format!("SADD s {}", each(2000, "#")));
    let line = format!("SUNIONSTORE d {}", each(10_000, "s"));
    assert_eq!(attempt(&driver, &line, Duration::MAX), (Some(Stop::Work), 0));
}

#[test]
fn a_sort_of_texts_that_is_too_large_is_refused_before_any_copy() {
    const TEXT_BYTES: usize = 40 * 100_000;
    let text = "x".repeat(100_000);
    let mut driver = Driver::new();
    for number in 0..40 {
        commit(&mut driver, &format!("RPUSH texts {text}"));
        commit(&mut driver, &format!("RPUSH numbers {number}"));
        commit(&mut driver, &format!("SET string{number} {text}"));
        commit(&mut driver, &format!("HSET hash{number} field {text}"));
    }
    let budget = Arc::new(Budget::default());
    budget.confine(0..=TEXT_BYTES / 2);
    budget.follow(0);
    let (pin, summary) = driver.machine.store().view().pin_with_summary();
    // A walk counts the bytes of the elements as work.
    for (line, stop, walked_bytes) in [
        ("SORT_RO texts ALPHA LIMIT 0 1", None, TEXT_BYTES),
        ("SORT_RO texts ALPHA", Some(Stop::Budget), TEXT_BYTES),
        ("SORT_RO numbers BY string* ALPHA", Some(Stop::Budget), 0),
        ("SORT_RO numbers BY hash*->field ALPHA", Some(Stop::Budget), 0),
    ] {
        let mut write_batch = WriteBatch::for_reads(&pin, &summary, START, Bounds::WIDEST);
        write_batch.set_budget(&budget);
        redis::run(&mut write_batch, &single(line));
        assert_eq!(write_batch.stopped(), stop, "{line}");
        assert!(write_batch.work() < walked_bytes + 2 * text.len(), "{line}: {}", write_batch.work());
    }
}

#[test]
fn a_sort_orders_by_elements_strings_and_fields() {
    let mut driver = Driver::new();
    for line in ["RPUSH l 10 9 2", "MSET w10 b w9 a", "HSET h10 f 1", "HSET h2 f -1"] {
        commit(&mut driver, line);
    }
    for (line, expected) in [
        ("SORT l", ["2", "9", "10"]),
        ("SORT l ALPHA", ["10", "2", "9"]),
        ("SORT l BY w* ALPHA DESC", ["10", "9", "2"]),
        ("SORT l BY h*->f", ["2", "9", "10"]),
        ("SORT l BY h*->f ALPHA", ["9", "2", "10"]),
    ] {
        assert_eq!(commit(&mut driver, line), Reply::Array(expected.map(Reply::text).into()), "{line}");
    }
}

#[test]
fn a_difference_is_the_same_from_either_side() {
    let mut driver = Driver::new();
    commit(&mut driver, &format!("SADD many {}", each(100, "#")));
    commit(&mut driver, "SADD few 7 x y");
    commit(&mut driver, "SADD one y");
    assert_eq!(commit(&mut driver, "SDIFF few many none one"), Reply::Set(vec![Reply::text("x")]));
    assert_eq!(commit(&mut driver, "SDIFFSTORE d many few one"), Reply::Integer(99));
}

#[test]
fn a_new_ttl_or_name_reads_a_long_string_once_and_copies_nothing() {
    let mut driver = Driver::new();
    let text = "v".repeat(200_000);
    for line in ["EXPIRE k 99", "GETEX k EX 99", "RENAME k k2"] {
        commit(&mut driver, &format!("SET k {text}"));
        let address = driver.get("k").unwrap().as_ptr();
        commit(&mut driver, line);
        let key = if line.ends_with("k2") { "k2" } else { "k" };
        assert_eq!(driver.get(key).unwrap().as_ptr(), address, "{line}");
        let mut restored = Driver::restored(&driver.snapshot());
        for driver in [&mut driver, &mut restored] {
            let value = driver.machine.store().view().value(0, key.as_bytes()).unwrap();
            assert!(!value.is_worth_pieces() && value.string().unwrap() == text, "{line}");
            assert_eq!(driver.get(key).unwrap().as_ptr(), value.string().unwrap().as_ptr());
            assert_eq!(commit(driver, &format!("APPEND {key} !")), Reply::Integer(200_001));
        }
        assert_eq!(driver.machine.summary().state_hash, restored.machine.summary().state_hash);
    }
}

#[test]
fn ranges_of_bits_cross_the_pieces_of_a_long_string() {
    let mut driver = Driver::new();
    for bit in [800_000, 32_767, 32_768, 32_770] {
        commit(&mut driver, &format!("SETBIT k {bit} 1"));
    }
    for (line, expected) in [
        ("BITCOUNT k", 4),
        ("BITCOUNT k 32767 32769 BIT", 2),
        ("BITCOUNT k 4096 -2", 2),
        ("BITPOS k 1 32769 -1 BIT", 32_770),
        ("BITPOS k 0 32767 -1 BIT", 32_769),
        ("BITPOS k 1 4097", 800_000),
        ("BITPOS k 1 32771 799999 BIT", -1),
    ] {
        assert_eq!(commit(&mut driver, line), Reply::Integer(expected), "{line}");
    }
}

#[test]
fn a_payload_may_be_four_times_as_large_as_a_command() {
    let limits = Limits { key_bytes: 10, value_bytes: 10, command_bytes: 200, ..Limits::default() };
    for (line, length, expected) in [
        ("restore k 0", 100, Ok(())),
        ("ONCE reply 5 RESTORE k 0", 100, Ok(())),
        ("RECORDS k 3 0", 100, Ok(())),
        ("RESTORE k 0", 680, Ok(())),
        ("RESTORE k 0", 800, Err(CommandError::CommandTooLarge)),
        ("HSET restore f", 100, Err(CommandError::ValueTooLarge)),
    ] {
        let mut call = call(0, line);
        call.words.push(bytes(&"x".repeat(length)));
        assert_eq!(Program::Single(call).check(&limits), expected, "{line}");
    }
}

#[test]
fn by_default_a_payload_may_be_about_as_large_as_dump_returns_it_and_never_larger() {
    let check = |length, limits| {
        let mut call = call(0, "RESTORE k 0");
        call.words.push(vec![0; length].into());
        Program::Single(call).check(&limits)
    };
    assert_eq!(check(MAX_VALUE_BYTES - 1024, Limits::default()), Ok(()));
    let widest = Limits { command_bytes: 48 << 20, ..Limits::default() };
    assert_eq!(check(MAX_VALUE_BYTES + 1, widest), Err(CommandError::CommandTooLarge));
}

#[test]
fn the_error_for_a_long_value_names_the_setting_but_not_in_an_old_entry() {
    let error = |end| Reply::Error(format!("ERR value exceeds the maximum allowed size{end}").into());
    assert_eq!(Driver::new().old_call(START, "SETBIT k 4000000000 1"), error(""));
    assert_eq!(commit(&mut Driver::new(), "SETBIT k 4000000000 1"), error(" (max_value_bytes)"));
}

/// What a command has cost.
struct Cost {
    stop: Option<Stop>,
    work: usize,
    effect_bytes: usize,
    reply_bytes: usize,
}

fn confined(driver: &Driver, line: &str, effect_bytes: usize, budget_bytes: usize) -> Cost {
    let budget = Arc::new(Budget::default());
    budget.confine(budget_bytes..=budget_bytes);
    budget.follow(0);
    let (pin, summary) = driver.machine.store().view().pin_with_summary();
    let mut pending = Pending::default();
    let mut entry = Vec::new();
    let write_batch = WriteBatch::for_reads(&pin, &summary, START, Bounds { effect_bytes, ..Bounds::WIDEST });
    let mut write_batch = write_batch.for_writes(&mut pending, &mut entry, summary.time);
    write_batch.set_budget(&budget);
    write_batch.begin(driver.index + 1);
    let reply = redis::run(&mut write_batch, &single(line));
    Cost {
        stop: write_batch.stopped(),
        work: write_batch.work(),
        effect_bytes: write_batch.effect_bytes(),
        reply_bytes: reply.memory_bytes(),
    }
}

/// Commands whose results the sizes of `l`, `s`, `z`, `h` and `few` show.
const STORING: &str = "SUNIONSTORE d few s, SDIFFSTORE d s few, SINTERSTORE d s, ZUNIONSTORE d 2 z few, \
    ZUNIONSTORE d 1 s, ZDIFFSTORE d 2 z few, ZRANGESTORE d z 0 -1, SORT l ALPHA STORE d, \
    SORT z BY nosort GET # GET # STORE d";
const COMBINING: &str = "SUNION s few, SDIFF s few, ZUNION 2 z s, SORT s ALPHA";
const LISTING: &str = "SMEMBERS s, LRANGE l 0 -1, RPOP l 9999, ZRANGE z 0 -1, ZPOPMIN z 9999, HGETALL h";

/// Makes those keys, with `count` elements that begin with `prefix`.
fn collections(count: usize, prefix: &str) -> Driver {
    let mut driver = Driver::new();
    for (command, pattern) in [("RPUSH l", "@#"), ("SADD s", "@#"), ("ZADD z", "#.1 @#"), ("HSET h", "# @")] {
        commit(&mut driver, &format!("{command} {}", each(count, &pattern.replace('@', prefix))));
    }
    commit(&mut driver, "SADD few x y");
    driver
}

#[test]
fn a_result_of_too_many_or_too_long_elements_is_refused_before_any_work() {
    for driver in [collections(3000, "e"), collections(40, &"e".repeat(4000))] {
        for line in STORING.split(", ") {
            let cost = confined(&driver, line, 8000, 1 << 30);
            assert_eq!((cost.stop, cost.work), (Some(Stop::Effects), 0), "{line}");
        }
        for line in [STORING, COMBINING, LISTING].iter().flat_map(|lines| lines.split(", ")) {
            let cost = confined(&driver, line, usize::MAX, 128 << 10);
            assert_eq!((cost.stop, cost.work), (Some(Stop::Budget), 0), "{line}");
        }
    }
}

#[test]
fn sizes_refuse_no_result_that_just_fits() {
    let mut expiring = collections(40, &"e".repeat(4000));
    commit(&mut expiring, &format!("HSET h {}", each(40, &format!("#{} v", "f".repeat(4000)))));
    commit(&mut expiring, &format!("HEXPIRE h 99 FIELDS 40 {}", each(40, &format!("#{}", "f".repeat(4000)))));
    for driver in [collections(1200, "e"), collections(1200, &"e".repeat(100)), expiring] {
        for line in STORING.split(", ") {
            let needed = confined(&driver, line, usize::MAX, 1 << 30).effect_bytes;
            assert_eq!(confined(&driver, line, needed, 1 << 30).stop, None, "{line}");
        }
        // The work takes a little more memory than its reply, so it may still be stopped.
        for line in LISTING.split(", ") {
            let needed = confined(&driver, line, usize::MAX, 1 << 30).reply_bytes;
            assert!(needed >= SMALL_BYTES, "{line}: {needed}");
            let cost = confined(&driver, line, usize::MAX, needed.next_multiple_of(SMALL_BYTES));
            assert!(cost.work > 0, "{line}");
        }
    }
}

#[test]
fn a_payload_beyond_the_limit_on_commands_needs_room_for_its_copies() {
    let line = format!("RESTORE k 0 {}", "x".repeat(100_000));
    let stop = |effect_bytes, budget_bytes| confined(&Driver::new(), &line, effect_bytes, budget_bytes).stop;
    assert_eq!(stop(100_000, 600_000), Some(Stop::Budget));
    assert_eq!([stop(100_000, 800_000), stop(200_000, 600_000)], [None, None]);
}

#[test]
fn a_transaction_ends_at_its_limit_on_replies_or_work() {
    let mut driver = Driver::new();
    commit(&mut driver, &format!("SET k {}", "x".repeat(1 << 20)));
    for (line, stop, executed) in [("GET k", Stop::Replies, 64), ("COPY k n REPLACE", Stop::Work, 2049)] {
        let (pin, summary) = driver.machine.store().view().pin_with_summary();
        let mut pending = Pending::default();
        let mut entry = Vec::new();
        let write_batch = WriteBatch::for_reads(&pin, &summary, START, Bounds::WIDEST);
        let mut write_batch = write_batch.for_writes(&mut pending, &mut entry, summary.time);
        write_batch.begin(driver.index + 1);
        let program = Program::Transaction { watched: Vec::new(), calls: vec![call(0, line); executed + 2] };
        let Reply::Array(replies) = redis::run(&mut write_batch, &program) else { panic!("{line}") };
        assert_eq!((write_batch.stopped(), replies.len()), (Some(stop), executed), "{line}");
    }
}
