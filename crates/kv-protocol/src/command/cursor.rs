//! `SCAN` cursors: a [position](super::position) in the order of the keys' hashes, as a number of
//! 53 bits.
//!
//! ```text
//!   bit 52 ........ 32 | 31 | 30 ......... 0
//!   position, high 21  |  1 | position, low 31
//! ```
//!
//! Bit 31 distinguishes them from the cursors of the last release, which counted pages in their low
//! 32 bits: those are refused, as they would continue a scan in the wrong place. The cursor 0
//! begins and ends a scan.

use super::position::POSITION_BITS;

const LOW_BITS: u32 = 31;
const MARK: u64 = 1 << LOW_BITS;

/// The cursor that continues at a position.
pub fn from_position(position: u64) -> u64 {
    assert!(position >> POSITION_BITS == 0, "{position:x} is no position");
    position >> LOW_BITS << (LOW_BITS + 1) | MARK | position & (MARK - 1)
}

/// The position where a cursor continues; `None` if it is not one of ours.
pub fn position(cursor: u64) -> Option<u64> {
    if cursor == 0 {
        return Some(0);
    }
    let position = cursor >> (LOW_BITS + 1) << LOW_BITS | cursor & (MARK - 1);
    (cursor & MARK != 0 && position >> POSITION_BITS == 0).then_some(position)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_hold_any_position_and_fit_a_double() {
        let most = (1 << POSITION_BITS) - 1;
        for expected in [1, 2, MARK - 1, MARK, MARK + 1, most / 3, most - 1, most] {
            let cursor = from_position(expected);
            assert_eq!(position(cursor), Some(expected), "{expected:x}");
            assert_eq!(cursor as f64 as u64, cursor, "{expected:x}");
            assert!(cursor < 1 << 53, "{expected:x}");
        }
        assert_eq!(position(0), Some(0));
    }

    #[test]
    fn cursors_of_the_last_release_and_invented_ones_are_refused() {
        for (pid, node, page) in [(1_u64, 0_u64, 1_u64), (7, 2, 5000), (4242, 1, 1 << 30), (4_000_000, 0, 2)]
        {
            assert_eq!(position(pid << 40 | node << 32 | page), None);
        }
        for cursor in [1, 12345, 1 << 53 | MARK, u64::MAX] {
            assert_eq!(position(cursor), None, "{cursor}");
        }
    }
}
