//! The commands of HyperLogLog, on a [sketch].
//!
//! The estimate is that of Ertl, "New cardinality estimation algorithms for HyperLogLog sketches".
//!
//! `PFCOUNT` remembers its last results in each thread, and not in the key, so that it stays a
//! read. That takes up to 400 KiB for each thread.

mod sketch;

use std::cell::RefCell;

use bytes::Bytes;
use kv_protocol::turn;
use kv_values::gauge::{Amount, SKETCHES};
use kv_values::value::Value;
use smallvec::SmallVec;

use super::spec::*;
use super::strings::patch;
use super::{Reply, Result, Words, WriteBatch, flag, long_string, put, string};
use sketch::{DENSE_BYTES, HEADER_BYTES, Histogram, INDEX_BITS, REGISTERS, Register};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    family("hyperloglog", "hyperloglog", [
        write("pfadd key [element...]", add).key(1, RW | INSERT).flags(DENYOOM | FAST).doc("Adds elements to a HyperLogLog."),
        read("pfcount key...", count).keys(1, -1, 1, RW | ACCESS).doc("Estimates the cardinality: the number of distinct elements.")
            .differs("Does not cache its result in the key."),
        write("pfmerge destkey [sourcekey...]", merge).key(1, RW | ACCESS | INSERT).keys(2, -1, 1, RO | ACCESS).flags(DENYOOM)
            .doc("Merges HyperLogLogs."),
    ])
}

const FOREIGN: &str = "WRONGTYPE Key is not a valid HyperLogLog string value.";

/// If more registers of a dense sketch rise, the log gets all of it.
const MAX_PATCHES: usize = 8;

/// The number of sketches whose estimates each thread caches, in at most 400 KiB. A read cannot
/// keep them in their keys.
const REMEMBERED: usize = 32;

thread_local! {
    /// The last sketch that was counted and its estimate, by the hash of its key.
    static ESTIMATES: RefCell<[(Vec<u8>, i64); REMEMBERED]> =
        const { RefCell::new([const { (Vec::new(), 0) }; REMEMBERED]) };
    static COUNTED: RefCell<Amount> = const { RefCell::new(SKETCHES.amount()) };
}

/// Returns the sketch of a key and its deadline.
fn find(batch: &WriteBatch<'_>, key: &[u8]) -> Result<Option<(Bytes, u64)>> {
    batch.count_work(DENSE_BYTES);
    match string(batch, key)? {
        Some((value, _)) if !sketch::is_valid(&value) => Err(FOREIGN.into()),
        found => Ok(found),
    }
}

fn add(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let key = words.get(1);
    let found = find(batch, key)?;
    let is_new = found.is_none();
    let (old, deadline) = found.unwrap_or((Bytes::from_static(sketch::EMPTY), 0));
    let is_dense = sketch::is_dense(&old);
    let raises = turn::paced(words.tail(2).iter()).map(|element| sketch::register(element));
    let raises: SmallVec<Register, MAX_PATCHES> =
        raises.filter(|register| !is_dense || sketch::dense_patch(&old, *register).is_some()).collect();
    let has_changed = if is_dense && raises.len() <= MAX_PATCHES {
        patch_dense(batch, key, old, &raises)?;
        !raises.is_empty()
    } else {
        let new = sketch::raised(&old, &raises)?;
        let new = new.as_deref().or(is_new.then_some(sketch::EMPTY));
        new.map(|new| put(batch, key, new, deadline)).transpose()?.is_some()
    };
    if has_changed {
        batch.notify(b'$', "pfadd", key);
    }
    Ok(flag(has_changed))
}

fn patch_dense(batch: &mut WriteBatch<'_>, key: &[u8], dense: Bytes, raises: &[Register]) -> Result<()> {
    if !raises.is_empty() && dense[HEADER_BYTES - 1] < 0x80 {
        // The count that Redis has left in the header becomes stale.
        patch(batch, key, long_string(batch, key)?, HEADER_BYTES - 1, &[0x80])?;
    }
    let mut known = Some(dense);
    for register in raises {
        // Neighbours share their bytes, so each but the first reads the sketch again.
        let found = if known.is_some() { known.take() } else { find(batch, key)?.map(|(dense, _)| dense) };
        let Some(dense) = found else { break };
        if let Some((offset, bytes)) = sketch::dense_patch(&dense, *register) {
            patch(batch, key, (Value::String(dense), DENSE_BYTES), offset, &bytes)?;
        }
    }
    Ok(())
}

/// Returns the registers of the union, and whether one of the sketches is dense.
fn union(batch: &WriteBatch<'_>, keys: &[&[u8]]) -> Result<(Vec<u8>, bool)> {
    let mut registers = vec![0; REGISTERS];
    let mut is_dense = false;
    if !batch.affords(keys.len() * DENSE_BYTES) {
        return Ok((registers, is_dense));
    }
    for key in keys.iter().take_while(|_| batch.affords(0)) {
        if let Some((value, _)) = find(batch, key)? {
            sketch::merge(&mut registers, &value)?;
            is_dense |= sketch::is_dense(&value);
        }
    }
    Ok((registers, is_dense))
}

fn merge(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let (registers, is_dense) = union(batch, words.tail(1))?;
    let key = words.get(1);
    put(batch, key, &sketch::encode(&registers, is_dense), batch.get(key).map_or(0, |item| item.deadline))?;
    batch.notify(b'$', "pfadd", key);
    Ok(Reply::OK)
}

fn count(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let [key] = words.tail(1) else {
        return Ok(Reply::Integer(estimate(&sketch::histogram_of(&union(batch, words.tail(1))?.0))));
    };
    let Some((value, _)) = find(batch, key)? else { return Ok(Reply::Integer(0)) };
    ESTIMATES.with_borrow_mut(|estimates| {
        let (last, count) = &mut estimates[batch.hashed(key).hash as usize % REMEMBERED];
        if *last == value {
            return Ok(Reply::Integer(*count));
        }
        let new = estimate(&sketch::histogram(&value)?);
        if value.len() <= DENSE_BYTES {
            *last = value.to_vec();
            *count = new;
            let bytes = estimates.iter().map(|(sketch, _)| sketch.len()).sum();
            COUNTED.with_borrow_mut(|counted| counted.set(bytes));
        }
        Ok(Reply::Integer(new))
    })
}

fn estimate(histogram: &Histogram) -> i64 {
    const HIGHEST: usize = 64 - INDEX_BITS as usize + 1;
    let histogram = histogram.map(f64::from);
    let all = REGISTERS as f64;
    let start = all * tau(1.0 - histogram[HIGHEST] / all);
    let sum = histogram[1..HIGHEST].iter().rev().fold(start, |sum, count| (sum + count) / 2.0);
    (all * all / (2.0 * std::f64::consts::LN_2) / (sum + all * sigma(histogram[0] / all))).round() as i64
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
