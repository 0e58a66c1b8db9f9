//! Commands on the bits of a string. Bit 0 is the highest one of the first byte.

use fiber_runtime::cpu::with_wide_vectors;
use kv_protocol::command::CommandError;
use kv_values::value::Value;

use super::spec::*;
use super::strings::{patch, window};
use super::{
    Reply, Result, SYNTAX, Words, WriteBatch, count, delete, flag, long_string, look_up_all, number, put_as,
    wrong_type,
};
use crate::keyspace::contents::Item;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    family("bitmap", "bitmap", [
        write("setbit key offset value", setbit).key(1, RW | ACCESS | UPDATE).flags(DENYOOM)
            .doc("Sets a bit and returns the one before."),
        read("getbit key offset", getbit).key(1, RO | ACCESS).flags(FAST).doc("Returns a bit."),
        read("bitcount key [start end [BYTE|BIT]]", bitcount).key(1, RO | ACCESS).doc("Counts the bits that are set."),
        read("bitpos key bit [start [end [BYTE|BIT]]]", bitpos).key(1, RO | ACCESS)
            .doc("Returns the place of the first bit that is set, or is not."),
        write("bitop (AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE) destkey key...", bitop).key(2, OW | UPDATE).keys(3, -1, 1, RO | ACCESS).flags(DENYOOM)
            .doc("Combines strings bit by bit.")
            .differs("The last four as in Redis 8.2. Refused if the longest source times the number of sources exceeds 2 GiB."),
    ])
}

/// Offsets beyond a string of 512 MiB are refused as in Redis, whatever the longest value is.
const MAX_OFFSET: i64 = 512 * 1024 * 1024 * 8;

const BAD_OFFSET: &str = "ERR bit offset is not an integer or out of range";

fn offset(word: &[u8]) -> Result<usize> {
    let offset = number::parse_integer(word).filter(|offset| (0..MAX_OFFSET).contains(offset));
    offset.and_then(|offset| usize::try_from(offset).ok()).ok_or_else(|| BAD_OFFSET.into())
}

fn setbit(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let offset = offset(words.get(2))?;
    let is_set = match words.get(3) {
        b"0" => false,
        b"1" => true,
        _ => return Err("ERR bit is not an integer or out of range".into()),
    };
    let index = offset / 8;
    let mask = 0x80 >> (offset % 8);
    let (value, length) = long_string(batch, words.get(1))?;
    let byte = window(&value, index..index + 1)[0];
    let before = byte & mask != 0;
    let has_event = batch.notifies(b'$') && (before != is_set || length <= index);
    patch(batch, words.get(1), (value, length), index, &[if is_set { byte | mask } else { byte & !mask }])?;
    if has_event {
        batch.notify(b'$', "setbit", words.get(1));
    }
    Ok(flag(before))
}

fn getbit(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let offset = offset(words.get(2))?;
    let (value, _) = long_string(batch, words.get(1))?;
    Ok(flag(window(&value, offset / 8..offset / 8 + 1)[0] & (0x80 >> (offset % 8)) != 0))
}

/// The words `start [end [BYTE | BIT]]`.
#[derive(Clone, Copy)]
struct Part {
    start: i64,
    end: i64,
    unit_bits: usize,
}

impl Part {
    /// Reads the words from `first` on. Without any, the part is the whole value.
    fn parse(words: Words<'_>, first: usize) -> Result<Part> {
        let count = words.len() - first;
        if count > 3 {
            return Err(SYNTAX);
        }
        let start = if count > 0 { words.integer(first)? } else { 0 };
        let end = if count > 1 { words.integer(first + 1)? } else { -1 };
        let unit_bits = match count {
            ..3 => 8,
            3 if words.is(first + 2, "bit") => 1,
            3 if words.is(first + 2, "byte") => 8,
            _ => return Err(SYNTAX),
        };
        Ok(Part { start, end, unit_bits })
    }

    /// The bits that this range names in a value of length `bytes`.
    fn bits(self, bytes: usize) -> std::ops::Range<usize> {
        let length = (bytes * 8 / self.unit_bits) as i64;
        let absolute = |index: i64| if index < 0 { index.saturating_add(length).max(0) } else { index };
        let first = absolute(self.start);
        let last = absolute(self.end).min(length - 1);
        if first > last {
            return 0..0;
        }
        first as usize * self.unit_bits..(last as usize + 1) * self.unit_bits
    }
}

/// Returns the string of a key and the bits that `part` names. `None` if there is no such key.
fn bitmap(batch: &WriteBatch<'_>, key: &[u8], part: Part) -> Result<Option<(Value, std::ops::Range<usize>)>> {
    let Some(Item { value, .. }) = batch.get(key) else { return Ok(None) };
    let length = value.string_len().ok_or_else(wrong_type)?;
    Ok(Some((value, part.bits(length))))
}

pub(crate) fn bitcount(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    if words.len() == 3 {
        return Err(SYNTAX);
    }
    let part = Part::parse(words, 2)?;
    // BITPOS does not compare negative positions with each other.
    let is_reversed = part.start < 0 && part.start > part.end;
    let Some((value, range)) = bitmap(batch, words.get(1), part)? else { return Ok(Reply::Integer(0)) };
    if is_reversed || range.is_empty() {
        return Ok(Reply::Integer(0));
    }
    batch.count_work(range.len() / 8);
    let first = range.start / 8;
    let last = (range.end - 1) / 8;
    let whole: usize = value.slices(first..last + 1).map(count_ones).sum();
    let before = value.part(first..first + 1)[0] & !(0xff >> (range.start % 8));
    let behind = value.part(last..last + 1)[0] & (0x7f_u8 >> ((range.end - 1) % 8));
    Ok(count(whole - (before.count_ones() + behind.count_ones()) as usize))
}

fn count_ones(bytes: &[u8]) -> usize {
    let (blocks, rest) = bytes.as_chunks::<128>();
    let in_blocks = with_wide_vectors(
        #[inline(always)]
        || {
            // Adds words bit by bit, and counts only the carries of four (Harley and Seal).
            let add = |a: u64, b: u64, c: u64| (a ^ b ^ c, a & b | (a ^ b) & c);
            let [mut ones, mut twos, mut fours] = [[0_u64; 4]; 3];
            for block in blocks {
                let word = |index: usize| u64::from_le_bytes(block.as_chunks().0[index]);
                for lane in 0..4 {
                    let (sum, first) = add(ones[lane], word(lane), word(4 + lane));
                    let (sum, second) = add(sum, word(8 + lane), word(12 + lane));
                    let (pairs, carry) = add(twos[lane], first, second);
                    ones[lane] = sum;
                    twos[lane] = pairs;
                    fours[lane] += u64::from(carry.count_ones());
                }
            }
            let of_lane = |lane: usize| {
                4 * fours[lane] + u64::from(2 * twos[lane].count_ones() + ones[lane].count_ones())
            };
            (0..4).map(of_lane).sum::<u64>()
        },
    );
    in_blocks as usize + rest.iter().map(|byte| byte.count_ones() as usize).sum::<usize>()
}

/// Reads the bit that `BITPOS` searches for.
pub(crate) fn wanted_bit(words: Words<'_>) -> Result<bool> {
    match words.integer(2)? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err("ERR The bit argument must be 1 or 0.".into()),
    }
}

pub(crate) fn bitpos(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let wanted = wanted_bit(words)?;
    let Some((value, range)) = bitmap(batch, words.get(1), Part::parse(words, 3)?)? else {
        return Ok(Reply::Integer(if wanted { -1 } else { 0 }));
    };
    if range.is_empty() {
        return Ok(Reply::Integer(-1));
    }
    batch.count_work(range.len() / 8);
    // Whole bytes without such a bit are passed over.
    let empty = if wanted { 0 } else { 0xff };
    let mut start = range.start / 8;
    for slice in value.slices(start..range.end.div_ceil(8)) {
        let skipped = 32 * slice.as_chunks().0.iter().take_while(|bytes| **bytes == [empty; 32]).count();
        for (index, byte) in (start + skipped..).zip(&slice[skipped..]).filter(|(_, byte)| **byte != empty) {
            let is_wanted = |bit: &usize| range.contains(bit) && (byte & (0x80 >> (bit % 8)) != 0) == wanted;
            if let Some(bit) = (8 * index..8 * index + 8).find(is_wanted) {
                return Ok(count(bit));
            }
        }
        start += slice.len();
    }
    // Behind a string without a given end there are zeros.
    let has_end = words.len() > 4;
    Ok(if wanted || has_end { Reply::Integer(-1) } else { count(range.end) })
}

/// How `BITOP` makes its result from the first source.
#[derive(Clone, Copy)]
enum Operation {
    /// Each part of a further source changes the same part of the result.
    Fold(fn(&mut [u8], &[u8])),
    /// As `Fold`, and the result is 0 after the end of each source.
    And,
    /// A byte of the result follows from that of the first source, the bits that any other source
    /// has, and those that several others have.
    Compare(fn(u8, u8, u8) -> u8),
}

impl Operation {
    fn parse(words: Words<'_>) -> Result<Operation> {
        Ok(match words.get(1).to_ascii_lowercase().as_slice() {
            b"and" => Operation::And,
            b"or" => Operation::Fold(|result, source| fold(result, source, |one, other| one | other)),
            b"xor" => Operation::Fold(|result, source| fold(result, source, |one, other| one ^ other)),
            b"not" if words.len() != 4 => {
                return Err("ERR BITOP NOT must be called with a single source key.".into());
            }
            b"not" => Operation::Compare(|first, _, _| !first),
            b"diff" | b"diff1" | b"andor" if words.len() == 4 => {
                let name = words.text(1).to_ascii_uppercase();
                return Err(format!("ERR BITOP {name} must be called with at least two source keys.").into());
            }
            b"diff" => Operation::Compare(|first, any, _| first & !any),
            b"diff1" => Operation::Compare(|first, any, _| !first & any),
            b"andor" => Operation::Compare(|first, any, _| first & any),
            b"one" => Operation::Compare(|first, any, several| (first ^ any) & !several),
            _ => return Err(SYNTAX),
        })
    }
}

#[inline(always)]
fn fold(result: &mut [u8], source: &[u8], join: impl Fn(u8, u8) -> u8) {
    with_wide_vectors(
        #[inline(always)]
        || result.iter_mut().zip(source).for_each(|(byte, other)| *byte = join(*byte, *other)),
    );
}

pub(crate) fn bitop(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    /// The bytes that are compared between two looks at the turn.
    const PART_BYTES: usize = 64 << 10;
    let operation = Operation::parse(words)?;
    let sources = look_up_all(batch, words.tail(3), |key| long_string(batch, key), |(_, length)| *length)?;
    let length = sources.iter().map(|(_, length)| *length).max().unwrap_or(0);
    if length == 0 {
        delete(batch, words.get(2));
        return Ok(Reply::Integer(0));
    }
    if length > batch.bounds().value_bytes {
        return Err(CommandError::ValueTooLarge.into());
    }
    let has_others = matches!(operation, Operation::Compare(_)) && sources.len() > 1;
    let copies = if has_others { 4 } else { 2 };
    if !batch.affords(length.saturating_mul(sources.len())) || !batch.hold(copies * length) {
        return Ok(Reply::Null);
    }
    batch.count_work(length);
    let mut result = Vec::with_capacity(length);
    sources[0].0.slices(0..length).for_each(|part| result.extend_from_slice(part));
    result.resize(length, 0);
    let mut others = Others::default();
    for (source, _) in sources[1..].iter().take_while(|_| batch.affords(0)) {
        batch.count_work(length);
        let mut start = 0;
        for part in source.slices(0..length) {
            match operation {
                Operation::Fold(fold) => fold(&mut result[start..], part),
                Operation::And => fold(&mut result[start..], part, |one, other| one & other),
                Operation::Compare(_) => others.add(start, part),
            }
            start += part.len();
        }
        if let Operation::And = operation {
            result[start..].fill(0);
        }
    }
    drop(sources);
    if let Operation::Compare(compare) = operation {
        let mut others = others.0.into_iter().chain(std::iter::repeat((0, 0)));
        for part in result.chunks_mut(PART_BYTES) {
            batch.take_turn(part.len());
            part.iter_mut()
                .zip(&mut others)
                .for_each(|(byte, (any, several))| *byte = compare(*byte, any, several));
        }
    }
    put_as(batch, "set", words.get(2), &result, 0)?;
    Ok(count(length))
}

/// For each byte, the bits that any of some strings has, and those that several have.
#[derive(Default)]
struct Others(Vec<(u8, u8)>);

impl Others {
    /// Adds the part of a string that begins at `start`.
    fn add(&mut self, start: usize, part: &[u8]) {
        self.0.resize(self.0.len().max(start + part.len()), (0, 0));
        for ((any, several), byte) in self.0[start..].iter_mut().zip(part) {
            *several |= *any & byte;
            *any |= byte;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ones_of_blocks_and_of_their_rest_are_counted() {
        let mixed = Vec::from_iter((0..700_u32).map(|number| (number * number / 3) as u8));
        for bytes in [mixed, vec![0xff; 700]] {
            for part in (0..bytes.len()).map(|start| &bytes[start..]) {
                assert_eq!(
                    count_ones(part),
                    part.iter().map(|byte| byte.count_ones() as usize).sum::<usize>()
                );
            }
        }
    }
}
