//! Chooses where large payloads lie in memory, so that the kernel copies them fast.
//!
//! A processor's string copy is several times slower when the destination is 1 to 63 bytes ahead of
//! the source, counted within pages: the processor takes the two for overlapping. The C library
//! avoids such copies; the kernel's copies to and from sockets do not. Both addresses of such a
//! copy are predictable. The C library puts large buffers 16 bytes into a page. The kernel fills
//! its pages with the sent bytes in order, and begins with a fresh page when everything before has
//! been received. So a payload lies as many bytes into a page there as its header is long.
//!
//! A receiver therefore puts a payload into the middle of a page, far from the length of any
//! header. From there it can also be sent fast. A sender puts a padding frame before a payload that
//! would otherwise lie just behind its own position.
//!
//! At an unfavourable distance, sending 1 MiB takes 770 to 1000 us of processor time, else 160 to
//! 350 us. Receiving it takes 450 us, else 120 us (AMD EPYC, Linux 6.18).
//!
//! The padding takes up to 192 bytes.

/// Distances are counted modulo this size.
pub(super) const PAGE: usize = 4096;
/// Distances below this are slow.
const NEAR: usize = 64;
/// Each part of a long message is moved on by a header. This many bytes are left for the headers of
/// the first parts.
const DRIFT: usize = 128;
/// The longest padding.
pub(super) const MAX_PADDING: usize = NEAR + DRIFT;

/// Returns how many bytes to leave free at the beginning of an empty buffer, so that a payload
/// behind them lies in the middle of a page. `buffer` is the memory of that buffer.
pub(super) fn gap_before_payload(buffer: &[u8]) -> usize {
    (PAGE + PAGE / 2 - offset_in_page(buffer)) % PAGE
}

/// Returns the bytes of padding to send before a payload that would be sent `position` bytes behind
/// the beginning of a page.
pub(super) fn padding(position: usize, payload: &[u8]) -> usize {
    padding_between(position % PAGE, offset_in_page(payload))
}

/// In a simulation, addresses must not decide what is sent: they differ between runs of a seed.
fn offset_in_page(bytes: &[u8]) -> usize {
    if fiber_runtime::sim::is_simulated() { 0 } else { bytes.as_ptr().addr() % PAGE }
}

fn padding_between(position: usize, from: usize) -> usize {
    let ahead = (position + PAGE + DRIFT - from) % PAGE;
    MAX_PADDING.saturating_sub(ahead)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_decide_nothing_in_a_simulation() {
        let page = [0; PAGE];
        let placement = |start: usize| (padding(0, &page[start..]), gap_before_payload(&page[start..]));
        let is_uniform = || (0..PAGE).all(|start| placement(start) == placement(0));
        assert!(!is_uniform());
        assert!(crate::testing::simulation(1).run(is_uniform));
    }

    #[test]
    fn payload_is_moved_from_just_behind_its_own_place_and_from_nowhere_else() {
        for from in 0..PAGE {
            for position in 0..PAGE {
                let padding = padding_between(position, from);
                assert!(padding <= MAX_PADDING);
                let ahead = (position + padding + PAGE - from) % PAGE;
                assert!(!(1..NEAR).contains(&ahead), "{position} {from}: {ahead} ahead after {padding}");
            }
        }
        assert_eq!(padding_between(40, 16), 40);
        assert_eq!(padding_between(12, PAGE / 2), 0);
    }

    #[test]
    fn payload_behind_the_gap_lies_in_the_middle_of_a_page() {
        for size in [5000, 200_000, 2 << 20] {
            let mut buffer: Vec<u8> = Vec::with_capacity(size + PAGE);
            buffer.resize(gap_before_payload(&buffer), 0);
            assert!(buffer.len() < PAGE);
            assert_eq!((buffer.as_ptr().addr() + buffer.len()) % PAGE, PAGE / 2);
        }
    }
}
