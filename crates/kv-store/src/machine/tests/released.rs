//! Entries of 0.2.0 give the states and the replies that 0.2.0 gave. This file uses only what that
//! release had in public: the figures were taken by compiling it against the release.

use bytes::Bytes;
use kv_protocol::command::program::{Rules, entry_with};
use kv_protocol::command::{Call, Outcome, Program};

use crate::machine::KvMachine;

/// Every command that a log can hold. K is a key, N a small number, and L a large one.
const LINES: &str = "GET K,SET K N,SET K N NX PX N,SET K N XX GET KEEPTTL,SET K N IFEQ N,SET K N IFNE N EXAT 1,SETNX K N,SETEX K N N,\
    PSETEX K N N,GETSET K N,GETDEL K,GETEX K PX N,GETEX K PERSIST,APPEND K N,APPEND K ,STRLEN K,GETRANGE K 1 N,SUBSTR K 0 N,LCS K K IDX,\
    SETRANGE K N x,SETRANGE K L yz,MGET K K,MSET K N K N,MSETNX K N K N,INCR K,DECR K,INCRBY K N,DECRBY K N,INCRBYFLOAT K 0.1,CAS K N N,\
    DELIFEQ K N,DELEX K IFNE N,SETBIT K L 1,SETBIT K N 0,GETBIT K N,BITCOUNT K,BITPOS K 1,BITOP AND K K K,BITOP OR K K K K,\
    BITOP XOR K K K,BITOP NOT K K,BITFIELD K SET u8 N N INCRBY i5 L N GET u4 N,BITFIELD K OVERFLOW FAIL INCRBY u2 N N,\
    BITFIELD_RO K GET i16 N,EXPIRE K N,PEXPIRE K N GT,EXPIREAT K N,PEXPIREAT K 1800000000000,TTL K,PTTL K,EXPIRETIME K,PEXPIRETIME K,\
    PERSIST K,DEL K K,UNLINK K,EXISTS K K,TOUCH K,TYPE K,KEYS k*1,SCAN 0 COUNT N MATCH *1*,RANDOMKEY,RENAME K K,RENAMENX K K,\
    COPY K K DB 1 REPLACE,COPY K K,MOVE K 1,OBJECT ENCODING K,MEMORY USAGE K,DBSIZE,WATCH K,REVISION K,ONCE K N INCR K,EVAL N 0,\
    EVAL_RO N 0,EVALSHA N 0,EVALSHA_RO N 0,SCRIPT FLUSH,FCALL N 0,FCALL_RO N 0,FUNCTION FLUSH,FLUSHDB,FLUSHALL";

/// Returns the state hash after 3,000 entries, and a hash of all their replies.
/// It has its own generator, because the released hashes were recorded with this sequence.
fn hashes(rules: Rules, seed: u64) -> (u64, u64) {
    let lines: Vec<&str> = LINES.split(',').collect();
    let mut state = seed;
    let mut below = |bound: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % bound
    };
    let mut machine = KvMachine::new();
    let mut replies = 0_u64;
    for index in 1..=3000 {
        let mut programs = Vec::new();
        for _ in 0..1 + below(6) {
            let mut calls = Vec::new();
            for _ in 0..1 + below(3) {
                // The last two remove everything, so they are rare.
                let count = lines.len() - if below(20) == 0 { 0 } else { 2 };
                let words = lines[below(count)].split(' ').map(|word| match word {
                    "K" => Bytes::from(format!("k{}", below(25))),
                    "N" => below(40).to_string().into(),
                    "L" => below(700).to_string().into(),
                    word => word.into(),
                });
                calls.push(Call { words: words.collect(), database: below(2) as u8 });
            }
            programs.push(match calls.len() {
                1 => Program::Single(calls.remove(0)),
                _ => Program::Transaction { watched: Vec::new(), calls },
            });
        }
        // Small limits cut many entries short, at a place that depends on replies and work.
        let entry = entry_with(rules, 1_700_000_000_000 + 7 * index, 600, 1 << below(14), &programs);
        let Outcome::Stored { previous: Some(bytes), .. } = machine.apply_command(index, entry) else {
            panic!("entry {index}")
        };
        replies =
            bytes.iter().fold(replies, |hash, byte| hash.wrapping_mul(31).wrapping_add(u64::from(*byte)));
        machine.publish(index);
    }
    (machine.summary().state_hash, replies)
}

#[test]
fn old_entries_have_the_outcomes_that_they_had() {
    let found = [hashes(Rules::Original, 1), hashes(Rules::Corrected, 2)];
    assert_eq!(
        found,
        [
            (14_537_795_153_777_993_704, 1_467_399_572_455_649_176),
            (10_532_627_503_349_622_425, 17_064_229_683_673_056_410)
        ]
    );
}
