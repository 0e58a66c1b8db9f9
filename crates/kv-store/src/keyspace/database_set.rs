//! `DatabaseSet`: some of the databases, as one bit each.

use std::num::NonZero;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DatabaseSet(pub(super) u16);

/// The databases of a set, in ascending order.
pub(crate) struct Databases(u16);

impl DatabaseSet {
    pub(crate) fn insert(&mut self, database: u8) {
        self.0 |= 1 << database;
    }
}

impl IntoIterator for DatabaseSet {
    type Item = u8;
    type IntoIter = Databases;

    #[inline]
    fn into_iter(self) -> Databases {
        Databases(self.0)
    }
}

impl Iterator for Databases {
    type Item = u8;

    #[inline]
    fn next(&mut self) -> Option<u8> {
        let database = NonZero::new(self.0)?.trailing_zeros();
        self.0 &= self.0 - 1;
        Some(database as u8)
    }
}
