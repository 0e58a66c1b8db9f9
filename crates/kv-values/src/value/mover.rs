//! `Mover`: copies blocks of memory to new addresses, for one step of
//! defragmentation. Contents, shapes and counted sizes stay.

use super::allocation::Shared;

/// Looking at a block takes about as long as copying this number of bytes.
const LOOK_BYTES: usize = 64;

/// What steps have done. The names are those of Redis' `INFO`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moves {
    /// Blocks that were moved.
    pub hits: u64,
    /// Blocks that were left where they are.
    pub misses: u64,
    /// Keys whose record or value was moved.
    pub key_hits: u64,
    pub key_misses: u64,
    /// The bytes of the blocks that were moved.
    pub bytes: u64,
}

impl Moves {
    pub fn add(&mut self, other: Moves) {
        self.hits += other.hits;
        self.misses += other.misses;
        self.key_hits += other.key_hits;
        self.key_misses += other.key_misses;
        self.bytes += other.bytes;
    }

    pub fn count_keys(&mut self, keys: usize, have_moved: bool) {
        let count = if have_moved { &mut self.key_hits } else { &mut self.key_misses };
        *count += keys as u64;
    }
}

/// See the module's documentation.
pub struct Mover<'a> {
    /// Gets the address and the used length of a block, and returns whether to move it.
    pub choose: &'a mut dyn FnMut(usize, usize) -> bool,
    /// The rest of the step's work, in bytes to copy.
    pub work_bytes: usize,
    /// A snapshot or a backup may share nodes of trees, and would keep them beside their copies.
    pub has_long_pin: bool,
    pub moves: &'a mut Moves,
    /// The revision of the collection in which the step has ended, if blocks of it have moved.
    pub unfinished: Option<u64>,
}

impl Mover<'_> {
    pub fn is_spent(&self) -> bool {
        self.work_bytes == 0
    }

    /// Whether the caller is to move the block that holds `contents`.
    pub fn takes<T: ?Sized>(&mut self, contents: &T) -> bool {
        let length = size_of_val(contents);
        let is_taken = (self.choose)(std::ptr::from_ref(contents).addr(), length);
        let copied = if is_taken { length } else { 0 };
        self.work_bytes = self.work_bytes.saturating_sub(LOOK_BYTES + copied);
        self.moves.bytes += copied as u64;
        self.moves.hits += u64::from(is_taken);
        self.moves.misses += u64::from(!is_taken);
        is_taken
    }

    /// Whether `part` lies in a block that is to move. The block may be much larger than `part`.
    pub fn takes_around<T>(&mut self, part: &T) -> bool {
        (self.choose)(std::ptr::from_ref(part).addr(), u32::MAX as usize)
    }

    /// Moves the buffer of a list if it is chosen. The new one has no spare capacity.
    pub fn list<T>(&mut self, list: &mut Vec<T>) {
        if list.capacity() > 0 && self.takes(&list[..]) {
            let mut moved = Vec::with_capacity(list.len());
            moved.append(list);
            *list = moved;
        }
    }

    /// Moves the block of `shared` if it is chosen, with `take` to get its contents out. Returns
    /// the contents, or `None` if there is another owner.
    pub fn unshared<'s, T>(&mut self, shared: &'s mut Shared<T>, take: fn(&mut T) -> T) -> Option<&'s mut T> {
        let contents = Shared::get_mut(shared)?;
        if self.takes(contents) {
            *shared = Shared::new(take(contents));
        }
        Shared::get_mut(shared)
    }
}

/// How far the steps have come in one collection. The records of all its trees count, one tree
/// after the other. Edits between two steps make a pass skip or repeat some records.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// The records that are done.
    done: usize,
    /// The records that this step has passed on its way from the first one.
    passed: usize,
    /// This step has ended before the last record.
    is_paused: bool,
}

impl Progress {
    /// Whether to look at the next subtree, which has `len` records.
    pub(super) fn enters(&mut self, len: usize, mover: &Mover<'_>) -> bool {
        if self.is_paused {
            return false;
        }
        if self.passed + len <= self.done {
            self.passed += len;
            return false;
        }
        // Each step gets past one record, however little work it may do.
        self.is_paused = mover.is_spent() && self.passed > self.done;
        !self.is_paused
    }

    pub(super) fn pass(&mut self, len: usize) {
        self.passed += len;
    }

    /// Ends a step, and returns whether the collection needs another one.
    pub fn end_step(&mut self) -> bool {
        let is_paused = self.is_paused;
        *self = Progress { done: if is_paused { self.passed } else { 0 }, ..Progress::default() };
        is_paused
    }
}
