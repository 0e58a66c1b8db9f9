//! `SlotEpoch`: the slots of a shard from one entry of its log on. Watches follow moves by it.

use serde::{Deserialize, Serialize};

use super::{FIRST_SHARD, Ownership, ShardId, Slots, slot};
use crate::command::change::Scope;

/// The changes of these slots pass this shard's log, until its next epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotEpoch {
    /// The index of the first entry that it holds for.
    pub index: u64,
    pub shard: ShardId,
    pub slots: Slots,
    /// See [`Ownership::gained`].
    pub gained: u64,
    /// The number and the target of the shard's last move. `None` after a repair.
    pub last: Option<(u64, ShardId)>,
}

impl SlotEpoch {
    /// A cluster without shards counts as shard 0 with all slots.
    pub fn of(index: u64, own: Option<&Ownership>) -> SlotEpoch {
        SlotEpoch {
            index,
            shard: own.map_or(FIRST_SHARD, |own| own.shard),
            slots: own.map_or_else(Slots::all, |own| own.slots.clone()),
            gained: own.map_or(0, |own| own.gained),
            last: own
                .and_then(|own| own.last.as_ref())
                .filter(|(last, _)| last.from != last.to)
                .map(|(last, _)| (last.number, last.to)),
        }
    }
}

impl Slots {
    /// Returns the slots that the keys of a watch can have: one for a key, and for a prefix with a
    /// hash tag.
    pub fn of_scope(Scope { key, is_prefix }: &Scope) -> Slots {
        let tag = key.iter().skip_while(|byte| **byte != b'{').position(|byte| *byte == b'}');
        if *is_prefix && tag.is_none_or(|end| end == 1) {
            Slots::all()
        } else {
            [slot(key)].into_iter().collect()
        }
    }

    /// Whether each of these slots is in exactly one of `parts`.
    pub fn is_divided_among<'a>(&self, parts: impl IntoIterator<Item = &'a Slots>) -> bool {
        let mut left = self.clone();
        let mut count = 0;
        for part in parts {
            left = left.without(part);
            count += part.within(self).len();
        }
        left.is_empty() && count == self.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_prefix_with_a_whole_hash_tag_has_one_slot() {
        let slots = |prefix: &'static str| Slots::of_scope(&Scope { key: prefix.into(), is_prefix: true });
        assert_eq!(slots("a{user}:").iter().collect::<Vec<_>>(), [slot(b"user")]);
        for prefix in ["", "user:", "{user", "}{", "{}{user}"] {
            assert_eq!(slots(prefix), Slots::all(), "{prefix}");
        }
    }

    #[test]
    fn parts_with_a_gap_or_an_overlap_divide_nothing() {
        let divide = |parts: [&str; 2]| Slots::all().is_divided_among(&parts.map(|it| it.parse().unwrap()));
        assert!(divide(["0-99", "100-16383"]));
        assert!(!divide(["0-98", "100-16383"]) && !divide(["0-100", "100-16383"]));
        assert!(!divide(["1-100", "100-16383"]));
    }
}
