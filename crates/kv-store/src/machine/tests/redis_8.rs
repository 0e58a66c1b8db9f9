//! What Redis 8 has added or changed. The replies are those of Redis 8.8.

use kv_protocol::command::Reply;

use super::Driver;
use super::programs::{START, single};
use crate::keyspace::Pending;

fn shown(reply: &Reply) -> String {
    match reply {
        Reply::Null | Reply::NullArray => "nil".into(),
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(text) | Reply::Double(text) => text.escape_ascii().to_string(),
        Reply::Status(text) | Reply::Error(text) => text.to_string(),
        Reply::Array(parts) => format!("[{}]", Vec::from_iter(parts.iter().map(shown)).join(" ")),
        Reply::Map(pairs) => {
            shown(&Reply::Array(pairs.iter().cloned().flat_map(<[Reply; 2]>::from).collect()))
        }
        Reply::Table(pairs) => shown(&Reply::Array(
            pairs.iter().map(|(key, value)| Reply::Array(vec![key.clone(), value.clone()])).collect(),
        )),
        other => panic!("{other:?}"),
    }
}

/// Executes the command before each `=>`, and compares its reply with what follows.
#[track_caller]
fn expect(driver: &mut Driver, time: u64, lines: &[&str]) {
    for (line, expected) in lines.iter().map(|line| line.split_once(" => ").unwrap()) {
        let (entry, replies) =
            driver.entry_after(&mut Pending::default(), driver.index + 1, time, &[single(line)]);
        driver.apply(entry);
        assert_eq!(shown(&replies[0]), expected, "{line}");
    }
}

#[test]
fn increx_adds_within_its_bounds_and_sets_the_expiry_only_then() {
    let lines = [
        "INCREX n UBOUND 0 EX 100 => [0 0]",
        "EXISTS n => 0",
        "INCREX n BYINT 4 UBOUND 5 PXAT 4000000000000 ENX => [4 4]",
        "INCREX n BYINT 4 UBOUND 5 PERSIST => [4 0]",
        "INCREX n BYINT 4 UBOUND 5 SATURATE PXAT 1 ENX => [5 1]",
        "PEXPIRETIME n => 4000000000000",
        "INCREX n BYINT 9223372036854775807 => [5 0]",
        "INCREX n SATURATE UBOUND -9223372036854775808 => ERR applied increment would overflow",
        "INCREX n BYFLOAT -7.5 LBOUND 0.25 SATURATE PERSIST => [0.25 -4.75]",
        "TTL n => -1",
        "INCREX n BYFLOAT 1 LBOUND inf => ERR LBOUND can't be greater than UBOUND",
        "INCREX n BYFLOAT 1 LBOUND inf UBOUND inf SATURATE => ERR applied increment would be Infinity",
        "INCREX n ENX => ERR ENX flag requires an expiration",
        "INCREX n EX 1 EX 1 => ERR syntax error",
        "INCREX n BYFLOAT 1 PXAT 1 => [1.25 1]",
        "EXISTS n => 0",
    ];
    expect(&mut Driver::new(), START, &lines);
}

#[test]
fn hsetex_sets_fields_under_its_conditions_with_their_expiry() {
    let lines = [
        "HSETEX h FXX FIELDS 1 a 0 => 0",
        "EXISTS h => 0",
        "HSETEX h FIELDS 2 a 1 b 2 => 1",
        "HSETEX h FNX FIELDS 2 c 3 a 3 => 0",
        "HSETEX h FXX PXAT 4000000000000 FIELDS 1 a 3 => 1",
        "HSETEX h KEEPTTL FIELDS 1 a 4 => 1",
        "HPEXPIRETIME h FIELDS 3 a b c => [4000000000000 -1 -2]",
        "HSETEX h FIELDS 1 a 5 => 1",
        "HPEXPIRETIME h FIELDS 1 a => [-1]",
        "HSETEX h PXAT 1 FIELDS 1 b 6 => 1",
        "HMGET h a b => [5 nil]",
        "HSETEX h FIELDS 2 a 1 => ERR wrong number of arguments",
        "HSETEX h EX 1 PX 1 FIELDS 1 a 1 => ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified",
    ];
    expect(&mut Driver::new(), START, &lines);
}

#[test]
fn hgetex_and_hgetdel_return_the_values_from_before_their_change() {
    let lines = [
        "HSET h a 1 b 2 c 3 => 3",
        "HGETEX h PXAT 4000000000000 FIELDS 3 a b z => [1 2 nil]",
        "HGETEX h PERSIST FIELDS 1 b => [2]",
        "HGETEX h FIELDS 1 a => [1]",
        "HPEXPIRETIME h FIELDS 2 a b => [4000000000000 -1]",
        "HGETEX h PXAT 1 FIELDS 2 a a => [1 nil]",
        "HGETDEL h FIELDS 3 b c z => [2 3 nil]",
        "EXISTS h => 0",
    ];
    expect(&mut Driver::new(), START, &lines);
}

#[test]
fn msetex_sets_all_keys_or_none() {
    let lines = [
        "MSETEX 2 a 1 b 2 PXAT 4000000000000 => 1",
        "MSETEX 2 c 3 a 3 NX => 0",
        "MSETEX 2 a 3 c 3 XX => 0",
        "MGET a b c => [1 2 nil]",
        "MSETEX 1 a 4 XX KEEPTTL => 1",
        "MSETEX 1 b 4 => 1",
        "PEXPIRETIME a => 4000000000000",
        "PEXPIRETIME b => -1",
        "MSETEX 2 a 1 => ERR wrong number of key-value pairs",
    ];
    expect(&mut Driver::new(), START, &lines);
}

#[test]
fn bitop_gives_strings_in_pieces_the_result_of_whole_ones() {
    let mut driver = super::Driver::new();
    let mut run = |line: String| driver.effects(super::programs::START, &line);
    for (number, length) in [90_001, 70_000, 81_920].into_iter().enumerate() {
        let value: String =
            (0..length).map(|at: usize| char::from(b'0' + (at * at / (7 + number) % 70) as u8)).collect();
        run(format!("MSET whole{number} {value} cut{number} {value}"));
        run(format!("SETRANGE cut{number} 0 0"));
    }
    for operation in ["AND", "OR", "XOR", "DIFF", "ONE"] {
        run(format!("BITOP {operation} whole{operation} whole2 whole0 whole1"));
        run(format!("BITOP {operation} cut{operation} cut2 cut0 cut1"));
    }
    let sources = [2, 0, 1].map(|number| driver.get(&format!("whole{number}")).unwrap());
    let and = (0..90_001).map(|at| sources.iter().fold(0xff, |all, it| all & it.get(at).unwrap_or(&0)));
    assert!(and.eq(driver.get("cutAND").unwrap()));
    for operation in ["AND", "OR", "XOR", "DIFF", "ONE"] {
        assert!(
            driver.get(&format!("cut{operation}")) == driver.get(&format!("whole{operation}")),
            "{operation}"
        );
    }
}

#[test]
fn bitop_compares_the_first_source_with_the_others() {
    let lines = [
        "BITFIELD a SET u8 0 240 => [0]",
        "BITFIELD b SET u16 0 52225 => [0]",
        "BITFIELD c SET u8 0 170 => [0]",
        "BITOP DIFF d a b c => 2",
        "BITFIELD d GET u8 0 GET u8 8 => [16 0]",
        "BITOP DIFF1 d a b c => 2",
        "BITFIELD d GET u8 0 GET u8 8 => [14 1]",
        "BITOP ANDOR d a b c => 2",
        "BITFIELD d GET u8 0 GET u8 8 => [224 0]",
        "BITOP ONE d a b c => 2",
        "BITFIELD d GET u8 0 GET u8 8 => [22 1]",
        "BITOP DIFF d a => ERR BITOP DIFF must be called with at least two source keys.",
    ];
    expect(&mut Driver::new(), START, &lines);
}

#[test]
fn an_acknowledged_entry_is_removed_when_no_group_needs_it() {
    let lines = [
        "XADD s 1 f v => 1-0",
        "XADD s 2 f v => 2-0",
        "XADD s 3 f v => 3-0",
        "XADD s 4 f v => 4-0",
        "XGROUP CREATE s g 0 => OK",
        "XGROUP CREATE s h 0 => OK",
        "XREADGROUP GROUP g c COUNT 3 STREAMS s > => [[s [[1-0 [f v]] [2-0 [f v]] [3-0 [f v]]]]]",
        "XREADGROUP GROUP h c COUNT 3 STREAMS s > => [[s [[1-0 [f v]] [2-0 [f v]] [3-0 [f v]]]]]",
        "XACKDEL s g ACKED IDS 2 1 9 => [2 -1]",
        "XACKDEL s h ACKED IDS 1 1 => [1]",
        "XDELEX s ACKED IDS 3 1 2 4 => [-1 2 2]",
        "XTRIM s MAXLEN 0 ACKED => 0",
        "XDELEX s DELREF IDS 1 2 => [1]",
        "XDELEX s KEEPREF IDS 1 3 => [1]",
        "XPENDING s h => [1 3-0 3-0 [[c 1]]]",
        "XLEN s => 1",
    ];
    expect(&mut Driver::new(), START, &lines);
}

#[test]
fn a_released_entry_is_claimed_at_once() {
    let lines = [
        "XADD s 1 f v => 1-0",
        "XADD s 2 f v => 2-0",
        "XGROUP CREATE s g 0 => OK",
        "XREADGROUP GROUP g c STREAMS s > => [[s [[1-0 [f v]] [2-0 [f v]]]]]",
        "XREADGROUP GROUP g d CLAIM 99999 STREAMS s > => nil",
        "XNACK s g FAIL IDS 2 2 9 RETRYCOUNT 7 => 1",
        "XPENDING s g 2 + 1 => [[2-0  -1 7]]",
        "XAUTOCLAIM s g d 99999 0 JUSTID => [0-0 [2-0] []]",
        "XNACK s g SILENT IDS 1 1 => 1",
        "XPENDING s g - 1 1 => [[1-0  -1 0]]",
    ];
    expect(&mut Driver::new(), START, &lines);
}

#[test]
fn a_group_has_not_read_more_entries_than_were_added() {
    let lines = [
        "XADD s 1 f v => 1-0",
        "XGROUP CREATE s g 1 ENTRIESREAD 9 => OK",
        "XINFO GROUPS s => [[name g consumers 0 pending 0 last-delivered-id 1-0 entries-read 1 lag 0]]",
    ];
    expect(&mut Driver::new(), START, &lines);
}

#[test]
fn an_increment_may_be_a_hexadecimal_integer() {
    expect(&mut Driver::new(), START, &["INCRBYFLOAT k 0x10 => 16", "HINCRBYFLOAT h f -0xff => -255"]);
}

#[test]
fn a_read_claims_idle_entries_before_it_takes_new_ones() {
    let mut driver = Driver::new();
    let first = [
        "XADD s 1 f v => 1-0",
        "XGROUP CREATE s g 0 => OK",
        "XREADGROUP GROUP g c STREAMS s > => [[s [[1-0 [f v]]]]]",
    ];
    expect(&mut driver, START, &first);
    expect(
        &mut driver,
        START + 99,
        &["XREADGROUP GROUP g d CLAIM 100 STREAMS s > => nil", "XADD s 2 f w => 2-0"],
    );
    let claim = "XREADGROUP GROUP g d CLAIM 100 STREAMS s > => [[s [[1-0 [f v] 100 1] [2-0 [f w] 0 0]]]]";
    expect(&mut driver, START + 100, &[claim, "XPENDING s g - + 9 => [[1-0 d 0 2] [2-0 d 0 1]]"]);
}

#[test]
fn a_read_claims_the_longest_idle_entries_among_any_number_of_pending_ones() {
    let mut driver = Driver::new();
    for number in 1..=10_004 {
        driver.effects(START, &format!("XADD s {number} f v"));
    }
    driver.effects(START, "XGROUP CREATE s g 0");
    driver.effects(START, "XREADGROUP GROUP g c STREAMS s >");
    let lines = [
        "XREADGROUP GROUP g d CLAIM 100 STREAMS s > => nil",
        "XCLAIM s g c 0 10001 10002 IDLE 100 JUSTID => [10001-0 10002-0]",
        "XCLAIM s g c 0 10003 IDLE 200 JUSTID => [10003-0]",
        "XNACK s g FAIL IDS 1 10004 => 1",
        "XDEL s 10001 => 1",
        "XREADGROUP GROUP g d CLAIM 1800000000000 STREAMS s > => [[s [[10004-0 [f v] 1700000000000 1]]]]",
        "XREADGROUP GROUP g d CLAIM 100 STREAMS s > => [[s [[10003-0 [f v] 200 1] [10002-0 [f v] 100 1]]]]",
        "XREADGROUP GROUP g d CLAIM 100 STREAMS s > => nil",
        "XTRIM s MINID 10000 => 9999",
        "XREADGROUP GROUP g d COUNT 1 CLAIM 0 STREAMS s > => [[s [[10000-0 [f v] 0 1]]]]",
    ];
    expect(&mut driver, START, &lines);
}

#[test]
fn a_message_of_a_producer_is_added_once_while_it_is_remembered() {
    let mut driver = Driver::new();
    let lines = [
        "XADD s IDMP p m * f v => 1700000000000-0",
        "XADD s IDMP p m * f w => 1700000000000-0",
        "XADD s IDMP q m * f v => 1700000000000-1",
        "XADD s IDMPAUTO p * a 1 b 2 => 1700000000000-2",
        "XADD s IDMPAUTO p * b 2 a 1 => 1700000000000-2",
        "XCFGSET s IDMP-DURATION 5 => OK",
    ];
    expect(&mut driver, START, &lines);
    expect(&mut driver, START + 5000, &["XADD s IDMP p m * f v => 1700000000000-0"]);
    expect(&mut driver, START + 5001, &["XADD s IDMP p m * f v => 1700000005001-0", "XLEN s => 4"]);
}

#[test]
fn a_digest_is_a_condition_of_set_and_delex() {
    let lines = [
        "SET k hello IFDEQ 9555e8555c62dcfd => nil",
        "SET k hello IFDNE 9555e8555c62dcfd => OK",
        "DIGEST k => 9555e8555c62dcfd",
        "SET k new IFDNE 9555E8555C62DCFD => nil",
        "SET k new IFDEQ 95 => ERR must be exactly 16 hexadecimal characters",
        "SET k new IFDEQ 9555e8555c62dcfd IFEQ hello => ERR syntax error",
        "DELEX k IFDNE 9555e8555c62dcfd => 0",
        "DELEX k IFDEQ 9555e8555c62dcfd => 1",
        "DIGEST k => nil",
    ];
    expect(&mut Driver::new(), START, &lines);
}

#[test]
fn the_conditions_of_hexpire_may_follow_the_fields() {
    let lines = [
        "HSET h a 1 nx 2 => 2",
        "HEXPIRE h 100 FIELDS 2 a nx XX => [0 0]",
        "HEXPIRE h 100 FIELDS 1 nx NX => [1]",
        "HEXPIRE h 50 XX LT FIELDS 2 a nx => [0 1]",
        "HEXPIRE h 50 NX FIELDS 1 a GT => ERR Multiple condition flags specified",
        "HEXPIRE h 50 FIELDS 1 a b => ERR The `numfields` parameter must match the number of arguments",
        "HEXPIRE h 50 NX NX NX => ERR Mandatory argument FIELDS is missing or not at the right position",
    ];
    expect(&mut Driver::new(), START, &lines);
}

#[test]
fn a_recorded_message_is_not_added_again() {
    let lines = [
        "XADD s * f v => 1700000000000-0",
        "XIDMPRECORD s p m 1-1 => ERR No such message in stream",
        "XIDMPRECORD s p m 1700000000000-0 => OK",
        "XADD s IDMP p m * f w => 1700000000000-0",
    ];
    expect(&mut Driver::new(), START, &lines);
}

#[test]
fn a_count_of_read_entries_that_is_too_low_ends_with_the_last_entry() {
    let lines = [
        "XADD s 1 a b => 1-0",
        "XADD s 2 a b => 2-0",
        "XGROUP CREATE s g 2 ENTRIESREAD 1 => OK",
        "XINFO GROUPS s => [[name g consumers 0 pending 0 last-delivered-id 2-0 entries-read 1 lag 0]]",
        "XADD s 3 a b => 3-0",
        "XREADGROUP GROUP g c STREAMS s > => [[s [[3-0 [a b]]]]]",
        "XADD s 4 a b => 4-0",
        "XINFO GROUPS s => [[name g consumers 1 pending 1 last-delivered-id 3-0 entries-read 3 lag 1]]",
    ];
    expect(&mut Driver::new(), START, &lines);
}

#[test]
fn old_entries_keep_their_limit_for_floats_and_their_order_of_checks() {
    let long = format!("INCRBYFLOAT f 1.{}", "0".repeat(300));
    for (line, old, new) in [
        (&long[..], "ERR value is not a valid float", "1"),
        ("BITCOUNT none 0", "0", "ERR syntax error"),
        ("BITPOS none 1 0 1 x", "-1", "ERR syntax error"),
    ] {
        assert_eq!(shown(&Driver::new().old_run(START, &[single(line)])[0]), old, "{line}");
        expect(&mut Driver::new(), START, &[&format!("{line} => {new}")]);
    }
}
