//! Where functions and statics of a library are in the running program, by their symbols.

use std::ffi::c_void;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use super::elf::{SymbolTable, number};

pub(super) const STATIC_TYPE: u8 = 1;
pub(super) const FUNCTION_TYPE: u8 = 2;
/// The bytes of names that are read at a time.
const PIECE_BYTES: usize = 1 << 20;
/// The searched part of a name begins at most this many bytes after the beginning of the name.
const MOST_BYTES_BEFORE: usize = 1024;

/// The addresses of the functions whose symbols contain `part`. `base` is the difference
/// between addresses in memory and in the file.
pub(super) fn functions(table: &SymbolTable, part: &[u8], base: usize) -> io::Result<Vec<Range<usize>>> {
    addresses(table, FUNCTION_TYPE, part, base)
}

/// Works as [`functions`], for symbols of the type `wanted`.
pub(super) fn addresses(
    table: &SymbolTable,
    wanted: u8,
    part: &[u8],
    base: usize,
) -> io::Result<Vec<Range<usize>>> {
    let names = names_with(table, part)?;
    let (Some(&first), Some(&last)) = (names.first(), names.last()) else { return Ok(Vec::new()) };
    let mut found = Vec::new();
    table.for_each(wanted, |symbol| {
        // This runs for each function of the program, at each start, also without optimisation.
        let name = u32::from_le_bytes([symbol[0], symbol[1], symbol[2], symbol[3]]) as u64;
        if first <= name && name <= last && names.binary_search(&name).is_ok() {
            let start = base.wrapping_add(number(symbol, 8, 8) as usize);
            found.push(start..start.saturating_add(number(symbol, 16, 8) as usize));
        }
        Ok(())
    })?;
    Ok(found)
}

/// Where the names that contain `part` begin in the table of names, in ascending order.
fn names_with(table: &SymbolTable, part: &[u8]) -> io::Result<Vec<u64>> {
    let (start, length) = table.names;
    let mut found = Vec::new();
    let mut piece = vec![0; PIECE_BYTES.min(length as usize)];
    let mut at = 0;
    while at < length {
        let count = (length - at).min(PIECE_BYTES as u64) as usize;
        table.file.read_exact_at(&mut piece[..count], start + at)?;
        let mut from = 0;
        while let Some(place) = find(&piece[from..count], part) {
            let place = from + place;
            let name = piece[..place].iter().rposition(|byte| *byte == 0).map_or(0, |end| end + 1);
            found.push(at + name as u64);
            from = place + part.len();
        }
        if at + count as u64 == length {
            break;
        }
        // A name may span two pieces. The pieces overlap, so that the second has the name from its
        // beginning to the searched part.
        at += (count - MOST_BYTES_BEFORE) as u64;
    }
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

/// Where `part` begins in `bytes`. libc's function is fast in a debug build, too.
fn find(bytes: &[u8], part: &[u8]) -> Option<usize> {
    unsafe extern "C" {
        fn memmem(
            bytes: *const c_void,
            length: usize,
            part: *const c_void,
            part_length: usize,
        ) -> *mut c_void;
    }
    // SAFETY: both are readable for their lengths.
    let place = unsafe { memmem(bytes.as_ptr().cast(), bytes.len(), part.as_ptr().cast(), part.len()) };
    (!place.is_null()).then(|| place.addr() - bytes.as_ptr().addr())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_wherever_they_are_in_the_table() {
        let name = b"_ZN10rayon_core5sleep5Sleep16wake_any_threads17h0123456789abcdefE\0";
        // The names lie at the beginning, across the end of a piece, and at the end.
        let places = [1, PIECE_BYTES - 20, PIECE_BYTES * 5 / 2];
        let mut names = vec![b'x'; places[2] + name.len()];
        names[0] = 0;
        for place in places {
            names[place - 1] = 0;
            names[place..place + name.len()].copy_from_slice(name);
        }
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&names, 7).unwrap();
        let table = SymbolTable { file, symbols: (0, 0), names: (7, names.len() as u64) };
        let found = names_with(&table, b"10rayon_core5sleep").unwrap();
        assert!(places.iter().all(|place| found.contains(&(*place as u64))), "{found:?}");
    }
}
