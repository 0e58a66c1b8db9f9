//! `Cursor`: how far a reader of changes has come in the log of each shard. It is pure.
//!
//! The changes of a key keep their order when its slot moves, because a cursor passes the loss of
//! the slots in the source's log before their gain in the target's log:
//!
//! ```text
//!   source   changes ──► loses the slots ──► changes of other slots
//!                              │ the move is in transit
//!   target   changes of other slots ──► gains the slots, which waits for that ──► changes
//! ```
//!
//! As text, a cursor is hexadecimal numbers with dots between them: its version, `first_move`, the
//! number of positions, the fields of each position, the moves in transit, and a CRC32C. Version 1
//! has only the first four fields of a position, and is what a node of 0.6.0 reads.

use std::collections::BTreeSet;
use std::fmt;

use kv_protocol::slots::{SHARD_BIT, ShardId};
use serde::{Deserialize, Serialize};

use crate::group::LogPoint;

/// The fields of a position in each version.
const FIELDS: [usize; 2] = [4, 7];

/// No cursor is longer.
const MAX_TEXT_BYTES: usize = 64 << 10;

/// Each shard that a cursor reads takes a fiber.
const MAX_READ_SHARDS: usize = 1024;

/// See the module's documentation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// The last move before the first cursor of this reader.
    first_move: u64,
    pub(super) positions: Vec<Position>,
    /// The moves that the cursor has passed at their source and not at their target, with that.
    pub(super) transit: Vec<(u64, ShardId)>,
}

/// The place of a cursor in the log of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) shard: ShardId,
    /// The cluster ID of the shard, which a recovery changes. 0 until the shard was asked.
    pub(super) cluster: u64,
    /// Its next entry may be [`Position::FIRST_GAIN`] or [`Position::WITHOUT_SLOTS`].
    #[serde(flatten)]
    pub(super) point: LogPoint,
    /// The shard has gained no slots after this move, as far as the cursor has come.
    pub(super) gained: u64,
    /// The next page of a first copy, which ends at `point`; 0 without one.
    #[serde(default)]
    pub(super) copy: u64,
}

impl Position {
    /// The shard is not asked, so it may be removed.
    pub(super) const WITHOUT_SLOTS: u64 = 0;

    /// Stands for the entry with which the shard gains slots after [`Position::gained`].
    pub(super) const FIRST_GAIN: u64 = 1 << SHARD_BIT;

    pub(super) fn is_read(&self) -> bool {
        self.point.next != Position::WITHOUT_SLOTS
    }

    fn fields(&self) -> [u64; 7] {
        let LogPoint { next, time, name } = self.point;
        [self.shard.into(), self.cluster, next, self.gained, time, name, self.copy]
    }

    fn of(fields: &[u64]) -> Option<Position> {
        let [shard, cluster, next, gained, time, name, copy] =
            std::array::from_fn(|it| fields.get(it).map_or(0, |it| *it));
        let shard = ShardId::try_from(shard).ok()?;
        let is_possible = next <= Position::FIRST_GAIN && (name == 0 || next > 1);
        is_possible.then_some(Position { shard, cluster, point: LogPoint { next, time, name }, gained, copy })
    }
}

/// A change of the slots of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Boundary {
    Lost { number: u64, target: ShardId, has_slots: bool },
    Gained { number: u64 },
}

impl Cursor {
    /// Makes a cursor of positions that have each slot once.
    pub(super) fn new(mut positions: Vec<Position>) -> Cursor {
        let first_move = positions.iter().map(|position| position.gained).max().unwrap_or(0);
        positions.retain(Position::is_read);
        Cursor { first_move, positions, transit: Vec::new() }
    }

    pub(super) fn read_shards(&self) -> impl Iterator<Item = ShardId> {
        self.positions.iter().filter(|position| position.is_read()).map(|position| position.shard)
    }

    /// Moves to `reached` in its shard. `boundary` is the change of slots just before it.
    pub(super) fn advance(&mut self, mut reached: Position, boundary: Option<Boundary>) {
        match boundary {
            Some(Boundary::Gained { number }) => {
                self.transit.retain(|(other, _)| *other != number);
                reached.gained = number;
            }
            Some(Boundary::Lost { number, target, has_slots }) => {
                self.transit.push((number, target));
                let point = LogPoint { next: Position::FIRST_GAIN, ..LogPoint::default() };
                match self.positions.iter_mut().find(|position| position.shard == target) {
                    Some(position) if !position.is_read() => position.point = point,
                    Some(_) => {}
                    None => {
                        let gained = self.first_move;
                        self.positions.push(Position { shard: target, cluster: 0, point, gained, copy: 0 });
                    }
                }
                if !has_slots && self.transit.iter().all(|(_, target)| *target != reached.shard) {
                    reached.point = LogPoint { next: Position::WITHOUT_SLOTS, ..LogPoint::default() };
                }
            }
            None => {}
        }
        let own = self.positions.iter_mut().find(|position| position.shard == reached.shard);
        *own.expect("only the shards of the cursor are asked") = reached;
    }

    /// Returns `None` for a text that no node has written.
    pub fn parse(text: &[u8]) -> Option<Cursor> {
        let text = str::from_utf8(text).ok().filter(|text| text.len() <= MAX_TEXT_BYTES)?;
        let numbers: Vec<u64> =
            text.split('.').map(|it| u64::from_str_radix(it, 16).ok()).collect::<Option<_>>()?;
        let [version @ 1..=2, first_move, count, ref rest @ .., _] = numbers[..] else { return None };
        let fields = FIELDS[version as usize - 1];
        let (positions, transit) =
            rest.split_at_checked(usize::try_from(count).ok()?.checked_mul(fields)?)?;
        let positions = positions.chunks(fields).map(Position::of).collect::<Option<_>>()?;
        let open_move = |&[number, target]: &[u64; 2]| Some((number, ShardId::try_from(target).ok()?));
        let transit = transit.as_chunks().0.iter().map(open_move).collect::<Option<_>>()?;
        let cursor = Cursor { first_move, positions, transit };
        let shards = BTreeSet::from_iter(cursor.positions.iter().map(|position| position.shard));
        let read = cursor.read_shards().count();
        let is_possible = shards.len() == cursor.positions.len() && (1..=MAX_READ_SHARDS).contains(&read);
        (is_possible && cursor.to_string() == text).then_some(cursor)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_short =
            self.positions.iter().all(|it| it.fields()[FIELDS[0]..].iter().all(|field| *field == 0));
        let version = usize::from(!is_short);
        let positions = self.positions.iter().flat_map(|it| it.fields().into_iter().take(FIELDS[version]));
        let head = [version as u64 + 1, self.first_move, self.positions.len() as u64];
        let transit = self.transit.iter().flat_map(|&(number, target)| [number, target.into()]);
        let mut checksum = 0;
        for number in head.into_iter().chain(positions).chain(transit) {
            checksum = crc32c::crc32c_append(checksum, &number.to_le_bytes());
            write!(f, "{number:x}.")?;
        }
        write!(f, "{checksum:08x}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(shard: ShardId, next: u64) -> Position {
        Position {
            shard,
            cluster: 0xc1 + u64::from(shard),
            point: LogPoint { next, time: 77, name: 5 },
            gained: 0,
            copy: 0,
        }
    }

    #[test]
    fn a_cursor_follows_slots_to_a_new_shard_and_survives_as_text() {
        let mut cursor = Cursor::new(vec![at(0, 10)]);
        cursor.advance(at(0, 20), Some(Boundary::Lost { number: 1, target: 4, has_slots: false }));
        let next =
            |cursor: &Cursor| Vec::from_iter(cursor.positions.iter().map(|it| (it.shard, it.point.next)));
        assert_eq!(next(&cursor), [(0, Position::WITHOUT_SLOTS), (4, Position::FIRST_GAIN)]);
        assert_eq!(Cursor::parse(cursor.to_string().as_bytes()).as_ref(), Some(&cursor));
        cursor.advance(at(4, 7), Some(Boundary::Gained { number: 1 }));
        assert_eq!((cursor.positions[1].gained, &cursor.transit[..]), (1, &[][..]));
    }

    #[test]
    fn a_cursor_has_each_shard_once() {
        assert_eq!(Cursor::parse(Cursor::new(vec![at(0, 10), at(0, 10)]).to_string().as_bytes()), None);
    }

    #[test]
    fn a_text_with_a_wrong_or_missing_character_is_no_cursor() {
        let text = Cursor::new(vec![at(0, 10), at(1, 300)]).to_string().into_bytes();
        for index in 0..text.len() {
            assert_eq!(Cursor::parse(&text[..index]), None);
            for byte in b"0123456789abcdefF.+\xff".iter().filter(|byte| **byte != text[index]) {
                assert_eq!(Cursor::parse(&[&text[..index], &[*byte], &text[index + 1..]].concat()), None);
            }
        }
    }
}
