//! `Plan`: the blocks that one pass of defragmentation moves. It only compares addresses, so a plan
//! that is out of date wastes time and does no harm.

use rustc_hash::FxHashMap;

use crate::mimalloc::Area;

/// Areas consist of aligned slices of 64 KiB, and share none.
const SLICE_BITS: u32 = 16;

/// A larger block has an area of its own.
const MAX_BLOCK_BYTES: usize = 64 << 10;

/// An area is worth emptying if it is at most this full.
const MAX_USED_PERCENT: usize = 88;

/// See the module's documentation.
pub struct Plan {
    slices: FxHashMap<usize, Slice>,
    /// The bytes that may still be copied only because their blocks are too large for them.
    spare_bytes: usize,
    /// The bytes of all areas.
    pub active_bytes: usize,
}

#[derive(Clone, Copy)]
struct Slice {
    block_bytes: u32,
    is_chosen: bool,
}

impl Plan {
    /// Chooses the emptiest areas, until their blocks have `copy_bytes`. An area is freed only with
    /// its last block, so a pass may need that much more memory.
    pub fn new(mut areas: Vec<Area>, copy_bytes: usize) -> Plan {
        let mut plan = Plan {
            slices: FxHashMap::default(),
            spare_bytes: copy_bytes,
            active_bytes: areas.iter().map(|area| area.bytes).sum(),
        };
        let used_percent = |area: &Area| area.used_bytes * 100 / area.bytes;
        areas.retain(|area| area.bytes > 0 && area.block_bytes <= MAX_BLOCK_BYTES);
        areas.sort_by_cached_key(used_percent);
        for area in &areas {
            let is_chosen = used_percent(area) <= MAX_USED_PERCENT && area.used_bytes <= plan.spare_bytes;
            if is_chosen {
                plan.spare_bytes -= area.used_bytes;
            }
            let slice = Slice { block_bytes: area.block_bytes as u32, is_chosen };
            let numbers = area.address >> SLICE_BITS..=(area.address + area.bytes - 1) >> SLICE_BITS;
            plan.slices.extend(numbers.map(|number| (number, slice)));
        }
        plan
    }

    /// Whether to copy the `length` bytes at `address`: their area is to be emptied, or their block
    /// is too large for them, as after a value has shrunk.
    pub fn moves(&mut self, address: usize, length: usize) -> bool {
        let Some(slice) = self.slices.get(&(address >> SLICE_BITS)) else { return false };
        if slice.is_chosen {
            return true;
        }
        let shrinks = length <= self.spare_bytes && slice.block_bytes as usize > length + length / 2 + 32;
        if shrinks {
            self.spare_bytes -= length;
        }
        shrinks
    }
}
