//! The texts of `EVAL`, kept with the data so that `EVALSHA` finds them at every later leader.
//!
//! Clients may send any number of texts. So each has a generation, and only the last two
//! generations are kept. A text that is used moves to the newest one.
//!
//! A connection outlives a leader, and client libraries send a text once for each connection. The
//! cost is that a new text needs a commit even if its script changes nothing.

use bytes::Bytes;
use kv_protocol::command::effect::Effect;

use super::reserved_keys::{kept, names};
use crate::keyspace::reserved::{self, EVALUATED};
use crate::keyspace::{RESERVED_DATABASE, WriteBatch};

/// A generation ends at `GENERATION_TEXTS` texts, or at [`GENERATION_BYTES`]. Redis keeps 500
/// texts.
const GENERATION_TEXTS: u64 = 500;
const GENERATION_BYTES: u64 = 4 << 20;

/// The key of the [`Ledger`]: that of the empty name.
const LEDGER: &[u8] = b"\xffmoon\xffevaluated\xff";

/// The number of the newest generation, and its texts and their bytes.
type Ledger = [u64; 3];

/// The numbers at the beginning of a value; 0 for those that it lacks.
fn numbers(value: &[u8]) -> Ledger {
    let (numbers, _) = value.as_chunks();
    std::array::from_fn(|index| numbers.get(index).copied().map_or(0, u64::from_be_bytes))
}

fn ledger(batch: &WriteBatch<'_>) -> Ledger {
    numbers(&kept(batch, LEDGER).unwrap_or_default())
}

/// Returns a text, and whether it is in the newest generation.
pub(super) fn find(batch: &WriteBatch<'_>, digest: &str) -> Option<(Bytes, bool)> {
    // The empty name is that of the ledger.
    if digest.is_empty() {
        return None;
    }
    let value = kept(batch, &reserved::key(EVALUATED, digest.as_bytes())).filter(|value| value.len() >= 8)?;
    Some((value.slice(8..), numbers(&value)[0] == ledger(batch)[0]))
}

/// Puts texts into the newest generation. Each comes with its digest.
pub fn keep_scripts(batch: &mut WriteBatch<'_>, scripts: &[(String, Bytes)]) {
    for (digest, text) in scripts {
        let [mut generation, mut texts, mut bytes] = ledger(batch);
        if texts >= GENERATION_TEXTS || bytes >= GENERATION_BYTES {
            for name in names(batch, EVALUATED).iter().filter(|name| !name.is_empty()) {
                let key = reserved::key(EVALUATED, name);
                if kept(batch, &key).is_some_and(|value| numbers(&value)[0] < generation) {
                    batch.apply(Effect::Remove { database: RESERVED_DATABASE, key: &key });
                }
            }
            generation += 1;
            texts = 0;
            bytes = 0;
        }
        let counts = [generation, texts + 1, bytes + text.len() as u64].map(u64::to_be_bytes).concat();
        for (name, value) in [(digest.as_bytes(), [&counts[..8], text].concat()), (b"", counts)] {
            let key = reserved::key(EVALUATED, name);
            batch.apply(Effect::Set { database: RESERVED_DATABASE, key: &key, value: &value, deadline: 0 });
        }
    }
}
