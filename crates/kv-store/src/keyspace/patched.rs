//! `Patched`: a version of a string in the [history for watches](super::changes), as the first
//! version of its [run](super::edit_run) and the patches since then. Only a watch makes the string.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_values::value::{Value, with_patches};

#[derive(Debug)]
pub(super) struct Patched {
    base: Value,
    /// The patches of the whole run. All its versions share them.
    patches: Bytes,
    /// The bytes of `patches` that lead to this version.
    version: usize,
}

/// Makes versions in the order of their revisions, and applies each patch once.
#[derive(Default)]
pub(super) struct Replay {
    /// The last version of each [run](Patched::run), and its string.
    last: BTreeMap<usize, (usize, Bytes)>,
    /// Bytes of the patches that it has applied.
    pub(super) patch_bytes: usize,
}

impl Patched {
    pub(super) fn new(base: Value, patches: Bytes, version: usize) -> Patched {
        Patched { base, patches, version }
    }

    /// Returns the version that is `string` itself.
    pub(super) fn whole(string: &Value) -> Patched {
        Patched::new(string.clone(), Bytes::new(), 0)
    }

    /// Identifies its run among those of all versions that exist; `None` for a whole string.
    pub(super) fn run(&self) -> Option<usize> {
        (self.version > 0).then(|| self.patches.as_ptr().addr())
    }

    /// The bytes that it keeps in memory, together with the other versions of its run.
    pub(super) fn bytes(&self) -> usize {
        self.base.len() + self.patches.len()
    }
}

impl Replay {
    pub(super) fn string(&mut self, patched: &Patched) -> Bytes {
        let base = || patched.base.string().expect("only a string has patches");
        let Some(run) = patched.run() else { return base() };
        let (version, string) = self.last.entry(run).or_insert_with(|| (0, base()));
        let patches = &patched.patches[*version..patched.version];
        self.patch_bytes += patches.len();
        *version = patched.version;
        *string = with_patches(std::mem::take(string), patches);
        string.clone()
    }
}

#[cfg(test)]
mod tests {
    use kv_values::value::put_patch;

    use super::*;

    #[test]
    fn the_versions_of_two_runs_in_turns_apply_each_patch_once() {
        let mut patches = Vec::new();
        let versions = Vec::from_iter((1..100).map(|offset| {
            put_patch(&mut patches, offset, b"x");
            patches.len()
        }));
        let runs = ["a", "b"].map(|base| (base, Bytes::copy_from_slice(&patches)));
        let mut replay = Replay::default();
        for (count, version) in (1..).zip(versions) {
            for (base, patches) in &runs {
                let patched = Patched::new(Value::String(Bytes::from(*base)), patches.clone(), version);
                assert_eq!(replay.string(&patched), format!("{base}{}", "x".repeat(count)));
            }
        }
        assert_eq!(replay.patch_bytes, 2 * patches.len());
    }
}
