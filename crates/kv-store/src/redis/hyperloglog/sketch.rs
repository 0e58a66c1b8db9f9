//! A sketch: a string in Redis' format, so that both servers can merge and count it.
//!
//! ```text
//!   "HYLL" | dense 0, sparse 1 | 3 unused bytes | the last count (8 bytes); stale if the top bit is set
//!   dense    16,384 registers of 6 bits, the lowest bits first
//!   sparse   00nnnnnn: n + 1 zeros    01nnnnnn nnnnnnnn: the same    1vvvvvnn: n + 1 times v + 1
//! ```

use fiber_runtime::cpu::with_wide_vectors;
use smallvec::SmallVec;

use crate::redis::Result;

pub(super) const INDEX_BITS: u32 = 14;
pub(super) const REGISTERS: usize = 1 << INDEX_BITS;
pub(super) const HEADER_BYTES: usize = 16;
pub(super) const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * 6 / 8;

/// The sketch without elements.
pub(super) const EMPTY: &[u8] = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80\x7f\xff";

/// A longer string, or a higher register, needs the dense form.
const SPARSE_BYTES: usize = 3000;
const SPARSE_VALUE: u8 = 32;

/// The most elements that are added to a sparse sketch one by one. More are worth decoding it.
const FEW_ELEMENTS: usize = 32;

const DAMAGED: &str = "INVALIDOBJ Corrupted HLL object detected";

/// The index of a register, and the value that it gets at least.
pub(super) type Register = (usize, u8);

/// The value of adjacent registers, and their number.
type Run = (u8, usize);

/// How many registers have each value.
pub(super) type Histogram = [u32; 64];

/// Whether a string has the header of a sketch. The other functions need that.
pub(super) fn is_valid(value: &[u8]) -> bool {
    value.len() >= HEADER_BYTES
        && value.starts_with(b"HYLL")
        && (value[4] == 1 || (is_dense(value) && value.len() == DENSE_BYTES))
}

pub(super) fn is_dense(sketch: &[u8]) -> bool {
    sketch[4] == 0
}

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

pub(super) fn register(element: &[u8]) -> Register {
    let hash = hash(element);
    (hash as usize % REGISTERS, (hash >> INDEX_BITS | 1 << (64 - INDEX_BITS)).trailing_zeros() as u8 + 1)
}

/// Four registers of the dense form are three bytes.
#[inline(always)]
fn unpack([first, second, third]: [u8; 3]) -> [u8; 4] {
    [first & 63, (first >> 6 | second << 2) & 63, (second >> 4 | third << 4) & 63, third >> 2]
}

#[inline(always)]
fn pack([first, second, third, fourth]: [u8; 4]) -> [u8; 3] {
    [first | second << 6, second >> 2 | third << 4, third >> 4 | fourth << 2]
}

/// Returns the offset and the bytes that raise a register of a dense sketch, if it is lower.
pub(super) fn dense_patch(dense: &[u8], (index, value): Register) -> Option<(usize, [u8; 3])> {
    let mut four = unpack(dense[HEADER_BYTES..].as_chunks().0[index / 4]);
    let old = std::mem::replace(&mut four[index % 4], value);
    (value > old).then(|| (HEADER_BYTES + index / 4 * 3, pack(four)))
}

#[inline(always)]
fn take_run(body: &mut &[u8]) -> Result<Run> {
    let (run, rest) = match *body {
        [first @ 0x80..=0xff, rest @ ..] => (((first >> 2 & 31) + 1, usize::from(first & 3) + 1), rest),
        [first @ ..0x40, rest @ ..] => ((0, usize::from(*first) + 1), rest),
        [first, second, rest @ ..] => ((0, (usize::from(first & 63) << 8 | usize::from(*second)) + 1), rest),
        _ => return Err(DAMAGED.into()),
    };
    *body = rest;
    Ok(run)
}

/// The value is at most [`SPARSE_VALUE`].
fn put_run(out: &mut Vec<u8>, (value, count): Run) {
    match (value, count - 1) {
        (0, more @ ..64) => out.push(more as u8),
        (0, more) => out.extend([0x40 | (more >> 8) as u8, more as u8]),
        (_, more) => {
            out.extend((0..=more).rev().step_by(4).map(|more| 0x80 | (value - 1) << 2 | more.min(3) as u8))
        }
    }
}

/// Calls `visit` with each run of a sparse sketch and its first register.
///
/// # Errors
/// It does not end with the last register. `visit` may have got one run that goes beyond it.
#[inline(always)]
fn visit_runs(sparse: &[u8], mut visit: impl FnMut(usize, Run)) -> Result<()> {
    let mut body = &sparse[HEADER_BYTES..];
    let mut index = 0;
    while index < REGISTERS {
        let run = take_run(&mut body)?;
        visit(index, run);
        index += run.1;
    }
    check_end(body, index)
}

fn check_end(rest: &[u8], registers: usize) -> Result<()> {
    if rest.is_empty() && registers == REGISTERS { Ok(()) } else { Err(DAMAGED.into()) }
}

/// As [`take_run`], but takes several runs as one if they have at most `most` registers: a value
/// and the many zeros after it, or eight runs of one byte. The value then only shows whether the
/// last run is one of zeros.
#[inline(always)]
fn take_runs(body: &mut &[u8], most: usize) -> Result<Run> {
    const EACH: u64 = 0x0101_0101_0101_0101;
    const EACH_PAIR: u64 = 0x0001_0001_0001_0001;
    if let [value @ 0x80..=0xff, high @ 0x40..0x80, low, rest @ ..] = *body
        && let count = usize::from(value & 3) + (usize::from(high & 63) << 8 | usize::from(*low)) + 2
        && count <= most
    {
        *body = rest;
        return Ok((0, count));
    }
    if let Some((eight, rest)) = body.split_first_chunk()
        && let bytes = u64::from_le_bytes(*eight)
        && bytes >> 6 & !(bytes >> 7) & EACH == 0
    {
        // Six bits count zeros, and two bits count other values.
        let more = bytes & ((0x3f * EACH) ^ (0x3c * (bytes >> 7 & EACH)));
        let pairs = (more + (more >> 8)) & (0xff * EACH_PAIR);
        let count = 8 + (pairs.wrapping_mul(EACH_PAIR) >> 48) as usize;
        if count <= most {
            *body = rest;
            return Ok((eight[7] >> 7, count));
        }
    }
    take_run(body)
}

/// Raises a register of a sparse sketch. Returns whether it was lower.
fn raise_sparse(sparse: &mut Vec<u8>, (index, value): Register) -> Result<bool> {
    // The run of the register is encoded again, with those beside it that may join the register.
    let mut rest = &sparse[HEADER_BYTES..];
    let mut next = 0;
    let mut window = rest;
    let mut first = 0;
    let old = loop {
        let (own, count) = take_runs(&mut rest, index - next)?;
        next += count;
        if next > index {
            break own;
        }
        if own == 0 {
            window = rest;
            first = next;
        }
    };
    while let [0x80..=0xff, ..] = rest {
        next += take_run(&mut rest)?.1;
    }
    let mut tail = rest;
    let mut end = next;
    while end < REGISTERS {
        end += take_runs(&mut tail, REGISTERS)?.1;
    }
    check_end(tail, end)?;
    if old >= value {
        return Ok(false);
    }
    let replaced = sparse.len() - window.len()..sparse.len() - rest.len();
    let mut runs = SmallVec::<Run, 8>::new();
    while first < next {
        let (own, count) = take_run(&mut window)?;
        if (first..first + count).contains(&index) {
            runs.extend([(own, index - first), (value, 1), (own, first + count - index - 1)]);
        } else {
            runs.push((own, count));
        }
        first += count;
    }
    runs.retain(|(_, count)| *count > 0);
    let mut encoded = Vec::new();
    for equal in runs.chunk_by(|one, other| one.0 == other.0) {
        put_run(&mut encoded, (equal[0].0, equal.iter().map(|(_, count)| count).sum()));
    }
    sparse.splice(replaced, encoded);
    Ok(true)
}

/// Returns a sketch with these registers raised; `None` if none of them was lower.
pub(super) fn raised(sketch: &[u8], raises: &[Register]) -> Result<Option<Vec<u8>>> {
    let mut has_changed = false;
    let is_small =
        (1..=FEW_ELEMENTS).contains(&raises.len()) && raises.iter().all(|(_, value)| *value <= SPARSE_VALUE);
    if is_small && !is_dense(sketch) && sketch.len() <= SPARSE_BYTES {
        let mut sparse = [&EMPTY[..HEADER_BYTES], &sketch[HEADER_BYTES..]].concat();
        for register in raises {
            has_changed |= raise_sparse(&mut sparse, *register)?;
        }
        if sparse.len() <= SPARSE_BYTES {
            return Ok(has_changed.then_some(sparse));
        }
    }
    let mut registers = vec![0; REGISTERS];
    merge(&mut registers, sketch)?;
    for (index, value) in raises {
        has_changed |= *value > registers[*index];
        registers[*index] = registers[*index].max(*value);
    }
    Ok(has_changed.then(|| encode(&registers, is_dense(sketch))))
}

/// Raises `registers` to those of a sketch.
pub(super) fn merge(registers: &mut [u8], sketch: &[u8]) -> Result<()> {
    if !is_dense(sketch) {
        return visit_runs(sketch, |first, (value, count)| {
            if let (1.., Some(run)) = (value, registers.get_mut(first..first + count)) {
                run.iter_mut().for_each(|own| *own = value.max(*own));
            }
        });
    }
    let body = &sketch[HEADER_BYTES..];
    with_wide_vectors(
        #[inline(always)]
        || {
            for (own, bytes) in registers.as_chunks_mut::<4>().0.iter_mut().zip(body.as_chunks().0) {
                let [first, second, third, fourth] = unpack(*bytes);
                *own = [own[0].max(first), own[1].max(second), own[2].max(third), own[3].max(fourth)];
            }
        },
    );
    Ok(())
}

/// Returns the sketch of `registers`. It is sparse if it may be.
pub(super) fn encode(registers: &[u8], is_dense: bool) -> Vec<u8> {
    let mut out = EMPTY[..HEADER_BYTES].to_vec();
    if !is_dense && registers.iter().copied().max() <= Some(SPARSE_VALUE) {
        registers.chunk_by(|one, next| one == next).for_each(|run| put_run(&mut out, (run[0], run.len())));
        if out.len() <= SPARSE_BYTES {
            return out;
        }
    }
    out[4] = 0;
    out.resize(DENSE_BYTES, 0);
    with_wide_vectors(
        #[inline(always)]
        || {
            for (bytes, four) in out[HEADER_BYTES..].as_chunks_mut().0.iter_mut().zip(registers.as_chunks().0)
            {
                *bytes = pack(*four);
            }
        },
    );
    out
}

pub(super) fn histogram(sketch: &[u8]) -> Result<Histogram> {
    if is_dense(sketch) {
        let mut registers = vec![0; REGISTERS];
        return merge(&mut registers, sketch).map(|()| histogram_of(&registers));
    }
    let mut histogram: Histogram = [0; 64];
    visit_runs(sketch, |_, (value, count)| histogram[usize::from(value & 63)] += count as u32)?;
    Ok(histogram)
}

pub(super) fn histogram_of(registers: &[u8]) -> Histogram {
    // Neighbours are often equal, and would wait for each other at one counter.
    let mut counts: [Histogram; 8] = [[0; 64]; 8];
    for eight in registers.as_chunks::<8>().0 {
        counts.iter_mut().zip(eight).for_each(|(own, value)| own[usize::from(value & 63)] += 1);
    }
    std::array::from_fn(|value| counts.iter().map(|own| own[value]).sum())
}

#[cfg(test)]
mod tests {
    use fiber_runtime::sim::SplitMix64;

    use super::*;

    /// Registers close together make runs that are split and joined.
    #[test]
    fn a_sketch_that_is_raised_in_place_equals_the_one_of_its_registers() {
        for (seed, spread, highest) in [(1, 40, 3), (2, 300, 32), (3, REGISTERS, 3), (4, 600, 33)] {
            let mut random = SplitMix64::new(seed);
            let mut registers = vec![0; REGISTERS];
            let mut sketch = EMPTY.to_vec();
            for _ in 0..100 {
                let count = 1 + random.below(spread.min(40) as u64 / 10 * 10);
                let mut draw = |_| {
                    let index = (REGISTERS - spread / 2 + random.below(spread as u64) as usize) % REGISTERS;
                    (index, 1 + random.below(highest) as u8)
                };
                let raises = Vec::from_iter((0..if spread == 40 { 1 } else { count }).map(&mut draw));
                let has_changed = raises.iter().any(|(index, value)| *value > registers[*index]);
                raises.iter().for_each(|(index, value)| registers[*index] = registers[*index].max(*value));
                let new = raised(&sketch, &raises).unwrap();
                assert_eq!(new.is_some(), has_changed, "seed {seed}");
                let was_dense = is_dense(&sketch);
                sketch = new.unwrap_or(sketch);
                assert!(sketch == encode(&registers, was_dense), "seed {seed}: {raises:?}");
                assert_eq!(histogram(&sketch).unwrap(), histogram_of(&registers), "seed {seed}");
            }
            assert_eq!(is_dense(&sketch), seed > 2, "seed {seed}");
        }
    }

    #[test]
    fn a_patch_raises_one_register_of_a_dense_sketch() {
        let mut registers = Vec::from_iter((0..REGISTERS).map(|index| (index % 51) as u8));
        let mut dense = encode(&registers, true);
        for index in [0, 1, 2, 3, 50, REGISTERS - 1] {
            assert_eq!(dense_patch(&dense, (index, registers[index])), None);
            registers[index] = 51;
            let (offset, bytes) = dense_patch(&dense, (index, 51)).unwrap();
            dense[offset..][..3].copy_from_slice(&bytes);
            let mut decoded = vec![0; REGISTERS];
            merge(&mut decoded, &dense).unwrap();
            assert!(decoded == registers, "register {index}");
        }
    }

    #[test]
    fn a_long_string_is_not_read_beyond_the_last_register() {
        let mut visited = 0;
        let long = [&EMPTY[..HEADER_BYTES], &vec![0; 10 * REGISTERS]].concat();
        assert!(visit_runs(&long, |_, _| visited += 1).is_err());
        assert_eq!(visited, REGISTERS);
    }

    #[test]
    fn a_sparse_sketch_with_too_few_or_too_many_registers_is_damaged() {
        for body in [&b""[..], b"\x7f", b"\x7f\xfe", b"\x7f\xff\0", b"\x7f\xfd\x83", b"\x80\x7f\xff"] {
            let sketch = [&EMPTY[..HEADER_BYTES], body].concat();
            assert!(histogram(&sketch).is_err() && merge(&mut [0; REGISTERS], &sketch).is_err(), "{body:?}");
            assert!(
                [0, REGISTERS - 1].iter().all(|index| raised(&sketch, &[(*index, 1)]).is_err()),
                "{body:?}"
            );
        }
    }
}
