//! `Turn`: how long the work for a command may keep its worker.
//!
//! Any worker may also run the Raft owner, or a connection that carries heartbeats. Long work
//! therefore looks at the clock every few dozen microseconds, and yields when its turn is over. A
//! count of steps alone cannot decide that: the step that grows a table takes a thousand times as
//! long.
//!
//! The long works of one worker share [`ROUND`]. So a heartbeat waits about as long behind a
//! hundred of them as behind ten.
//!
//! Virtual time stands still while a fiber computes, so no turn ends in a simulation.

use std::cell::Cell;
use std::time::{Duration, Instant};

use fiber_runtime::time;

/// The first turn is short, because many commands may begin before any is known to be long.
const FIRST: Duration = Duration::from_micros(200);

/// Each later turn takes at most `LONGEST`, and its share of `ROUND`.
const LONGEST: Duration = Duration::from_millis(1);
const ROUND: Duration = Duration::from_millis(10);

/// The items between two looks at the clock. A loop over no more never looks.
const STEP_ITEMS: usize = 256;

/// The length from which a vector grows in turns.
const LONG_VECTOR: usize = 64 << 10;

/// The length from which a buffer of bytes grows in turns, and the bytes between two looks.
const LONG_BUFFER: usize = 16 << 20;
const STEP_BYTES: usize = 256 << 10;

thread_local! {
    /// The fibers of this worker that wait for their next turn.
    static WAITING: Cell<u32> = const { Cell::new(0) };
}

/// See the module's documentation.
#[derive(Default)]
pub struct Turn {
    /// `None` before the first look.
    end: Cell<Option<Instant>>,
    waited: Cell<Duration>,
}

impl Turn {
    /// Looks at the clock, and yields if the turn is over.
    pub fn look(&self) {
        let now = time::now();
        match self.end.get() {
            None => self.end.set(Some(now + FIRST)),
            Some(end) if now < end => {}
            Some(_) => self.pass(),
        }
    }

    /// Notes that a loop has done `items` items. It [looks](Turn::look) now and then.
    #[inline(always)]
    pub fn count(&self, items: usize) {
        if items.is_multiple_of(STEP_ITEMS) {
            self.look();
        }
    }

    /// Lets the other fibers of the worker run, and begins the next turn.
    pub fn pass(&self) {
        let waiting = Waiting::begin();
        let began = time::now();
        fiber_runtime::yield_now();
        let now = time::now();
        self.waited.update(|waited| waited + now.saturating_duration_since(began));
        self.end.set(Some(now + LONGEST.min(ROUND / WAITING.get())));
        drop(waiting);
    }

    /// The time that other fibers have run between its turns.
    pub fn waited(&self) -> Duration {
        self.waited.get()
    }
}

/// Counts a fiber in [`WAITING`]. A cancelled fiber unwinds from its yield.
struct Waiting;

impl Waiting {
    fn begin() -> Waiting {
        WAITING.set(WAITING.get() + 1);
        Waiting
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        WAITING.set(WAITING.get() - 1);
    }
}

/// Calls `work` for each item. It may yield.
#[inline(always)]
pub fn for_each<I: ExactSizeIterator>(items: I, mut work: impl FnMut(I::Item)) {
    if is_short(items.len()) {
        for item in items {
            work(item);
        }
    } else {
        for_many(items, work);
    }
}

#[inline(never)]
fn for_many<I: Iterator>(items: I, work: impl FnMut(I::Item)) {
    paced(items).for_each(work);
}

/// Adds up the sizes of the items. It may yield.
#[inline(always)]
pub fn sum<T>(items: &[T], size: impl Fn(&T) -> usize) -> usize {
    if is_short(items.len()) { items.iter().map(size).sum() } else { sum_of_many(items, size) }
}

#[inline(never)]
fn sum_of_many<T>(items: &[T], size: impl Fn(&T) -> usize) -> usize {
    paced(items.iter()).map(size).sum()
}

/// Whether a loop over `items` items needs no turns.
#[inline(always)]
pub fn is_short(items: usize) -> bool {
    items <= STEP_ITEMS
}

/// Returns the items, and may yield between them.
#[inline]
pub fn paced<I: Iterator>(items: I) -> impl Iterator<Item = I::Item> {
    let turn = Turn::default();
    let mut count = 0_usize;
    items.inspect(move |_| {
        count += 1;
        turn.count(count);
    })
}

/// Appends an item. It may yield while the others move to a larger allocation.
#[inline(always)]
pub fn push<T>(items: &mut Vec<T>, item: T) {
    if items.len() == items.capacity() && items.len() >= LONG_VECTOR {
        grow(items);
    }
    items.push(item);
}

#[cold]
fn grow<T>(items: &mut Vec<T>) {
    let former = std::mem::replace(items, Vec::with_capacity(2 * items.len()));
    items.extend(paced(former.into_iter()));
}

/// Appends bytes. It may yield if the buffer is long then.
#[inline(always)]
pub fn append(buffer: &mut Vec<u8>, bytes: &[u8]) {
    if buffer.len() + bytes.len() < LONG_BUFFER {
        buffer.extend_from_slice(bytes);
    } else {
        append_long(buffer, bytes);
    }
}

#[inline(never)]
fn append_long(buffer: &mut Vec<u8>, bytes: &[u8]) {
    reserve(buffer, bytes.len() + STEP_BYTES);
    let turn = Turn::default();
    for piece in bytes.chunks(STEP_BYTES) {
        if piece.len() == STEP_BYTES {
            turn.look();
        }
        buffer.extend_from_slice(piece);
    }
}

/// Makes room for `bytes` more if the buffer is long then. It may yield while the buffer moves.
#[inline(always)]
pub fn reserve(buffer: &mut Vec<u8>, bytes: usize) {
    let length = buffer.len() + bytes;
    if length >= LONG_BUFFER && length > buffer.capacity() {
        move_buffer(buffer, length.max(2 * buffer.capacity()));
    }
}

#[cold]
fn move_buffer(buffer: &mut Vec<u8>, capacity: usize) {
    let mut larger = Vec::with_capacity(capacity);
    let turn = Turn::default();
    for piece in buffer.chunks(STEP_BYTES) {
        turn.look();
        larger.extend_from_slice(piece);
    }
    *buffer = larger;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_long_works_of_a_worker_share_one_round() {
        for (others, length) in [(0, LONGEST), (99, ROUND / 100)] {
            let _others = Vec::from_iter((0..others).map(|_| Waiting::begin()));
            let turn = Turn::default();
            let before = time::now();
            turn.pass();
            assert!((before..=time::now()).contains(&(turn.end.get().unwrap() - length)), "{others}");
        }
        assert_eq!(WAITING.get(), 0);
    }

    #[test]
    fn a_long_buffer_keeps_its_bytes_when_it_grows() {
        let piece = Vec::from_iter(0..=250_u8).repeat(30_000);
        let mut buffer = Vec::new();
        (0..5).for_each(|_| append(&mut buffer, &piece));
        assert!(buffer == piece.repeat(5));
    }

    #[test]
    fn a_long_vector_keeps_its_items_when_it_grows() {
        let mut items = Vec::new();
        (0..3 * LONG_VECTOR).for_each(|item| push(&mut items, item));
        assert!(items.into_iter().eq(0..3 * LONG_VECTOR));
    }
}
