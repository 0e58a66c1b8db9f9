//! HyperLogLog: a string in Redis' format, so that both servers can merge and count it.
//!
//! ```text
//!   "HYLL" | dense 0, sparse 1 | 3 unused bytes | the last count (8 bytes); stale if the top bit is set
//!   dense    16,384 registers of 6 bits, the lowest bits first
//!   sparse   00nnnnnn: n + 1 zeros    01nnnnnn nnnnnnnn: the same    1vvvvvnn: n + 1 times v + 1
//! ```
//!
//! The estimate is that of Ertl, "New cardinality estimation algorithms for HyperLogLog sketches".

use bytes::Bytes;
use kv_protocol::command::since::TYPES_SINCE;

use super::spec::*;
use super::strings::patch;
use super::{Reply, Result, Words, WriteBatch, flag, put, string};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    family("hyperloglog", "hyperloglog", TYPES_SINCE, [
        write("pfadd key [element...]", add).key(1, RW | INSERT).flags(DENYOOM | FAST).doc("Adds elements to a HyperLogLog."),
        read("pfcount key...", count).keys(1, -1, 1, RW | ACCESS).doc("Estimates the cardinality: the number of distinct elements.")
            .differs("Does not cache its result in the key."),
        write("pfmerge destkey [sourcekey...]", merge).key(1, RW | ACCESS | INSERT).keys(2, -1, 1, RO | ACCESS).flags(DENYOOM)
            .doc("Merges HyperLogLogs."),
    ])
}

const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
const HEADER_BYTES: usize = 16;
const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * 6 / 8;

/// A longer string, or a higher register, needs the dense form.
const SPARSE_BYTES: usize = 3000;
const SPARSE_VALUE: u8 = 32;

const FOREIGN: &str = "WRONGTYPE Key is not a valid HyperLogLog string value.";
const DAMAGED: &str = "INVALIDOBJ Corrupted HLL object detected";

/// MurmurHash64A with Redis' seed.
fn hash(element: &[u8]) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let mix = |number: u64| (number ^ number >> 47).wrapping_mul(FACTOR);
    let (words, rest) = element.as_chunks();
    let start = 0xadc8_3b19 ^ (element.len() as u64).wrapping_mul(FACTOR);
    let mut hash = words.iter().fold(start, |hash, word| {
        (hash ^ mix(u64::from_le_bytes(*word).wrapping_mul(FACTOR))).wrapping_mul(FACTOR)
    });
    if !rest.is_empty() {
        hash = (hash ^ rest.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte)))
            .wrapping_mul(FACTOR);
    }
    mix(hash) ^ mix(hash) >> 47
}

/// The register of an element, and the value that it has at least.
fn register(element: &[u8]) -> (usize, u8) {
    let hash = hash(element);
    (hash as usize % REGISTERS, (hash >> INDEX_BITS | 1 << (64 - INDEX_BITS)).trailing_zeros() as u8 + 1)
}

/// Four registers of the dense form are three bytes.
fn unpack(bytes: &[u8]) -> [u8; 4] {
    let bits = u32::from_le_bytes([bytes[0], bytes[1], bytes[2], 0]);
    [0, 6, 12, 18].map(|shift| (bits >> shift & 63) as u8)
}

fn pack(registers: &[u8]) -> [u8; 3] {
    let [bytes @ .., _] =
        registers.iter().rev().fold(0_u32, |bits, register| bits << 6 | u32::from(*register)).to_le_bytes();
    bytes
}

/// Returns the string of a key and its deadline, if it has the form of an estimate.
fn sketch(batch: &WriteBatch<'_>, key: &[u8]) -> Result<Option<(Bytes, u64)>> {
    let is_valid = |(value, _): &(Bytes, u64)| {
        value.len() >= HEADER_BYTES
            && value.starts_with(b"HYLL")
            && (value[4] == 1 || (value[4] == 0 && value.len() == DENSE_BYTES))
    };
    batch.count_work(DENSE_BYTES);
    Some(string(batch, key)?).filter(|found| found.as_ref().is_none_or(is_valid)).ok_or(FOREIGN.into())
}

/// Raises `registers` to those of a sketch.
fn raise(registers: &mut [u8], sketch: &[u8]) -> Result<()> {
    let mut body = &sketch[HEADER_BYTES..];
    let mut index = 0;
    if sketch[4] == 0 {
        registers
            .iter_mut()
            .zip(body.chunks(3).flat_map(unpack))
            .for_each(|(own, other)| *own = other.max(*own));
        return Ok(());
    }
    while !body.is_empty() {
        let (value, run, rest) = match body {
            [first @ ..0x40, rest @ ..] => (0, usize::from(*first), rest),
            [first @ ..0x80, second, rest @ ..] => {
                (0, usize::from(first & 63) << 8 | usize::from(*second), rest)
            }
            [first @ 0x80..=0xff, rest @ ..] => ((first >> 2 & 31) + 1, usize::from(first & 3), rest),
            _ => return Err(DAMAGED.into()),
        };
        registers
            .get_mut(index..=index + run)
            .ok_or(DAMAGED)?
            .iter_mut()
            .for_each(|own| *own = value.max(*own));
        body = rest;
        index = index + run + 1;
    }
    if index == REGISTERS { Ok(()) } else { Err(DAMAGED.into()) }
}

fn encode(registers: &[u8], mut is_dense: bool) -> Bytes {
    let mut out = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80".to_vec();
    for run in registers.chunk_by(|one, next| one == next) {
        match (run[0], run.len() - 1) {
            (0, more @ ..64) => out.push(more as u8),
            (0, more) => out.extend([0x40 | (more >> 8) as u8, more as u8]),
            (value @ ..=SPARSE_VALUE, _) => {
                out.extend(run.chunks(4).map(|some| 0x80 | (value - 1) << 2 | (some.len() as u8 - 1)))
            }
            _ => is_dense = true,
        }
    }
    if is_dense || out.len() > SPARSE_BYTES {
        out.truncate(HEADER_BYTES);
        out[4] = 0;
        out.extend(registers.chunks(4).flat_map(pack));
    }
    out.into()
}

fn add(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let key = words.get(1);
    let found = sketch(batch, words.get(1))?;
    let mut has_changed = found.is_none();
    if let (Some((dense, _)), [element]) = (found.as_ref().filter(|(value, _)| value[4] == 0), words.tail(2))
    {
        let (index, value) = register(element);
        let offset = HEADER_BYTES + index / 4 * 3;
        let mut four = unpack(&dense[offset..]);
        has_changed = value > four[index % 4];
        if has_changed {
            four[index % 4] = value;
            patch(batch, key, offset, &pack(&four))?;
            if dense[HEADER_BYTES - 1] < 0x80 {
                patch(batch, key, HEADER_BYTES - 1, &[0x80])?;
            }
        }
    } else {
        let mut registers = vec![0; REGISTERS];
        found.iter().try_for_each(|(value, _)| raise(&mut registers, value))?;
        for (index, value) in words.tail(2).iter().map(|element| register(element)) {
            has_changed |= value > registers[index];
            registers[index] = value.max(registers[index]);
        }
        if has_changed {
            let (is_dense, deadline) =
                found.map_or((false, 0), |(value, deadline)| (value[4] == 0, deadline));
            put(batch, key, &encode(&registers, is_dense), deadline)?;
        }
    }
    if has_changed {
        batch.notify(b'$', "pfadd", key);
    }
    Ok(flag(has_changed))
}

/// Returns the registers of the union, and whether one of the sketches is dense.
fn union(batch: &WriteBatch<'_>, keys: &[&[u8]]) -> Result<(Vec<u8>, bool)> {
    let mut registers = vec![0; REGISTERS];
    let mut is_dense = false;
    if !batch.affords(keys.len() * DENSE_BYTES) {
        return Ok((registers, is_dense));
    }
    for key in keys.iter().take_while(|_| batch.affords(0)) {
        if let Some((value, _)) = sketch(batch, key)? {
            raise(&mut registers, &value)?;
            is_dense |= value[4] == 0;
        }
    }
    Ok((registers, is_dense))
}

fn merge(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let (registers, is_dense) = union(batch, words.tail(1))?;
    let key = words.get(1);
    put(batch, key, &encode(&registers, is_dense), batch.get(key).map_or(0, |item| item.deadline))?;
    batch.notify(b'$', "pfadd", key);
    Ok(Reply::OK)
}

fn count(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    const HIGHEST: usize = 64 - INDEX_BITS as usize + 1;
    let mut histogram = [0.0; 64];
    let all = REGISTERS as f64;
    union(batch, words.tail(1))?.0.into_iter().for_each(|value| histogram[usize::from(value)] += 1.0);
    let start = all * tau(1.0 - histogram[HIGHEST] / all);
    let sum = histogram[1..HIGHEST].iter().rev().fold(start, |sum, count| (sum + count) / 2.0);
    let estimate = all * all / (2.0 * std::f64::consts::LN_2) / (sum + all * sigma(histogram[0] / all));
    Ok(Reply::Integer(estimate.round() as i64))
}

/// x + the sum of x^(2^k) × 2^(k - 1) for k from 1 on.
fn sigma(x: f64) -> f64 {
    let terms =
        std::iter::successors(Some((x * x, 1.0)), |(power, weight)| Some((power * power, weight * 2.0)));
    if x == 1.0 { f64::INFINITY } else { terms.take(64).fold(x, |sum, (power, weight)| sum + power * weight) }
}

/// A third of: 1 - x - the sum of (1 - x^(2^-k))² × 2^-k for k from 1 on.
fn tau(x: f64) -> f64 {
    let terms =
        std::iter::successors(Some((x.sqrt(), 0.5)), |(root, weight)| Some((root.sqrt(), weight / 2.0)));
    terms.take(64).fold(1.0 - x, |sum, (root, weight)| sum - (1.0 - root).powi(2) * weight) / 3.0
}
