//! LZF, the compression of strings: runs of bytes, and references to earlier ones.
//!
//! ```text
//!   000nnnnn                     n + 1 bytes follow as they are
//!   nnnbbbbb bbbbbbbb            copies n + 2 bytes from b + 1 bytes before
//!   111bbbbb nnnnnnnn bbbbbbbb   copies n + 9 bytes
//! ```

/// No input gives more bytes than this for each of its own.
const MOST: usize = 264;

/// The bytes that were compressed; `None` if they are not `length` bytes, or the input is damaged.
pub(super) fn expand(mut bytes: &[u8], length: usize) -> Option<Vec<u8>> {
    if length > bytes.len().saturating_mul(MOST) {
        return None;
    }
    let mut out = Vec::with_capacity(length);
    while let Some((first, rest)) = bytes.split_first() {
        bytes = rest;
        if *first < 32 {
            let (run, rest) = bytes.split_at_checked(usize::from(*first) + 1)?;
            out.extend_from_slice(run);
            bytes = rest;
            continue;
        }
        let mut count = usize::from(first >> 5) + 2;
        if count == 9 {
            let (more, rest) = bytes.split_first()?;
            count += usize::from(*more);
            bytes = rest;
        }
        let (low, rest) = bytes.split_first()?;
        bytes = rest;
        let back = (usize::from(first & 31) << 8 | usize::from(*low)) + 1;
        let start = out.len().checked_sub(back)?;
        if out.len() + count > length {
            return None;
        }
        // A copy may include bytes that it has made itself.
        while count > 0 {
            let part = count.min(out.len() - start);
            out.extend_from_within(start..start + part);
            count -= part;
        }
    }
    (out.len() == length).then_some(out)
}
