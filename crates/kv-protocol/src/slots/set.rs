//! The slots of Redis Cluster: the slot of a key, and sets of slots.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// How many slots there are.
pub const SLOTS: u16 = 16_384;

const WORDS: usize = SLOTS as usize / 64;

/// The slot of a key: CRC16 (XMODEM) of the part between the first braces, or of all of it.
pub fn slot(key: &[u8]) -> u16 {
    static CRC: crc::Crc<u16, crc::Table<16>> = crc::Crc::<u16, crc::Table<16>>::new(&crc::CRC_16_XMODEM);
    let tag = key.iter().position(|&byte| byte == b'{').and_then(|open| {
        let rest = &key[open + 1..];
        rest.iter().position(|&byte| byte == b'}').filter(|&length| length > 0).map(|length| &rest[..length])
    });
    CRC.checksum(tag.unwrap_or(key)) % SLOTS
}

/// A set of slots. Its text is like `0-100,200`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Slots(Box<[u64; WORDS]>);

impl Slots {
    pub fn all() -> Slots {
        Slots(Box::new([u64::MAX; WORDS]))
    }

    pub fn contains(&self, slot: u16) -> bool {
        self.0[usize::from(slot / 64)] >> (slot % 64) & 1 == 1
    }

    pub fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = u16> {
        (0..SLOTS).filter(|slot| self.contains(*slot))
    }

    pub fn first(&self) -> Option<u16> {
        let index = self.0.iter().position(|word| *word != 0)?;
        Some(index as u16 * 64 + self.0[index].trailing_zeros() as u16)
    }

    /// The runs of neighbouring slots, in ascending order.
    pub fn ranges(&self) -> Vec<RangeInclusive<u16>> {
        // A bit for each slot that differs from the one before it.
        let mut edges = Vec::new();
        let mut carry = 0;
        for (first, word) in (0..).step_by(64).zip(self.0.iter()) {
            let mut bits = word ^ (word << 1 | carry);
            while bits != 0 {
                edges.push(first + bits.trailing_zeros() as u16);
                bits &= bits - 1;
            }
            carry = word >> 63;
        }
        edges.chunks(2).map(|run| run[0]..=run.get(1).unwrap_or(&SLOTS) - 1).collect()
    }

    pub fn with(&self, other: &Slots) -> Slots {
        self.combine(other, |own, other| own | other)
    }

    pub fn without(&self, other: &Slots) -> Slots {
        self.combine(other, |own, other| own & !other)
    }

    pub fn within(&self, other: &Slots) -> Slots {
        self.combine(other, |own, other| own & other)
    }

    fn combine(&self, other: &Slots, word: fn(u64, u64) -> u64) -> Slots {
        Slots(Box::new(std::array::from_fn(|index| word(self.0[index], other.0[index]))))
    }
}

impl Default for Slots {
    fn default() -> Slots {
        Slots(Box::new([0; WORDS]))
    }
}

impl FromIterator<u16> for Slots {
    fn from_iter<I: IntoIterator<Item = u16>>(slots: I) -> Slots {
        let mut set = Slots::default();
        slots.into_iter().for_each(|slot| set.0[usize::from(slot / 64)] |= 1 << (slot % 64));
        set
    }
}

impl FromStr for Slots {
    type Err = String;

    fn from_str(text: &str) -> Result<Slots, String> {
        let mut set = Slots::default();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let number = |text: &str| text.trim().parse::<u16>().ok().filter(|slot| *slot < SLOTS);
            let Some((first, last)) = number(first).zip(number(last)).filter(|(first, last)| first <= last)
            else {
                return Err(format!(
                    "{part:?} is no slot from 0 to {} and no range such as 0-100",
                    SLOTS - 1
                ));
            };
            for word in first / 64..=last / 64 {
                let low = first.saturating_sub(word * 64);
                let high = (last - word * 64).min(63);
                set.0[usize::from(word)] |= u64::MAX << low & u64::MAX >> (63 - high);
            }
        }
        Ok(set)
    }
}

impl fmt::Display for Slots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |range: RangeInclusive<u16>| match range.into_inner() {
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first}-{last}"),
        };
        f.pad(&self.ranges().into_iter().map(text).collect::<Vec<_>>().join(","))
    }
}

impl fmt::Debug for Slots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{self}]")
    }
}

impl From<Slots> for String {
    fn from(slots: Slots) -> String {
        slots.to_string()
    }
}

impl TryFrom<String> for Slots {
    type Error = String;

    fn try_from(text: String) -> Result<Slots, String> {
        text.parse()
    }
}
