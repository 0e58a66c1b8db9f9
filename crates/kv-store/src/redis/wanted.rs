//! What a [blocked](super::blocking) client waits for.

use bytes::Bytes;
use kv_values::value::stream::Id;
use smallvec::SmallVec;

/// What a blocked client needs of a key. The variants for streams are last.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wanted {
    Element,
    Member,
    /// `XREAD`
    Entries,
    /// `XREADGROUP`, which also ends when its group is gone.
    Group(Bytes),
}

/// The keys that a request waits for, each with the ID after which `XREAD` reads.
pub(crate) type Needed = SmallVec<(Bytes, Wanted, Id), 2>;
