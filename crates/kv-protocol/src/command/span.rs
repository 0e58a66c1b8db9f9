//! `Span`: a range of 32 bits. Lists of them take half the cache that ranges would.

use std::ops::Range;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    start: u32,
    end: u32,
}

impl From<Range<usize>> for Span {
    /// The caller has limited its numbers to [`Span::MAX`].
    #[inline(always)]
    fn from(Range { start, end }: Range<usize>) -> Span {
        debug_assert!(start <= end && end <= Span::MAX, "{start}..{end} is no span");
        Span { start: start as u32, end: end as u32 }
    }
}

impl Span {
    pub const MAX: usize = u32::MAX as usize;

    #[inline(always)]
    pub fn range(self) -> Range<usize> {
        self.start()..self.end()
    }

    #[inline(always)]
    pub fn start(self) -> usize {
        self.start as usize
    }

    #[inline(always)]
    pub fn end(self) -> usize {
        self.end as usize
    }

    #[inline(always)]
    pub fn len(self) -> usize {
        (self.end - self.start) as usize
    }

    #[inline(always)]
    pub fn is_empty(self) -> bool {
        self.start == self.end
    }
}
