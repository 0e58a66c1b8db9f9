//! What `kvctl top` asks a node about its hot keys, as a question of `KvClients`.

use std::collections::BTreeMap;

/// The only word of the question. The `lines` of the answer are [`KeyTotals`] as JSON.
pub const TOP: &str = "hot-keys";

/// Keys with what was counted for them, the highest first.
pub type KeyTotals = Vec<(Vec<u8>, u64)>;

/// Returns the `count` keys with the highest totals.
pub fn heaviest(totals: BTreeMap<Vec<u8>, u64>, count: usize) -> KeyTotals {
    let mut keys = Vec::from_iter(totals);
    keys.sort_by_key(|(_, total)| std::cmp::Reverse(*total));
    keys.truncate(count);
    keys
}
