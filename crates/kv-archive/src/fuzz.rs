//! The readers of the format, as the fuzz target `archive` calls them.

use kv_store::machine::KvMachine;
use raft_core::replica::StateMachine as _;

use crate::catalog::{Catalog, Stored};
use crate::format::{Kind, Log, Name, Timeline, flushes, read_base, time_of};
use crate::pack;
use crate::retention::obsolete;

/// Reads a listing with a name on each line, and `object` under the first name. The checksum at the
/// end of the object is corrected first, since a fuzzer cannot guess it.
///
/// # Panics
/// If a reader does, or if retention would remove the base that it relies on.
pub fn read_archive(listing: &str, object: &[u8]) {
    let objects = listing.lines().filter_map(Name::parse).map(|name| Stored { name, bytes: 1 });
    let catalog =
        Catalog::of(objects.collect(), listing.lines().filter_map(Timeline::of_branch_note).collect());
    for shard in catalog.clusters.values().flat_map(|shards| shards.values()) {
        assert!(shard.gaps().iter().all(|(before, after)| before < after));
        for range in &shard.ranges {
            let mut index = range.bases[0].name.last;
            for log in range.logs_after(index) {
                assert!(log.name.after() <= index, "entries are missing before {}", log.name);
                index = log.name.last;
            }
            assert_eq!(index, range.last);
            assert!(
                range.crossings(range.from_ms).iter().all(|crossing| crossing.before.last <= crossing.end)
            );
            let parts = obsolete(shard, range.timeline(), range.until_ms, range.until_ms);
            assert!(parts.iter().all(|one| parts.iter().all(|other| !other.objects.contains(&one.kept))));
        }
    }
    let Some(name) = listing.lines().next().and_then(Name::parse) else { return };
    let mut object = object.to_vec();
    if let Some((content, checksum)) = object.split_last_chunk_mut::<4>() {
        *checksum = crc32c::crc32c(content).to_le_bytes();
    }
    if name.kind == Kind::Base {
        drop(read_base(&name, object.len() as u64, &object[..], |state| KvMachine::new().restore(state)));
        return;
    }
    let parts = match name.kind {
        Kind::Pack { .. } => pack::read(&name, &object.into()).unwrap_or_default(),
        _ => vec![(name, object.into())],
    };
    for (name, object) in parts {
        let Ok(log) = Log::read(&name, &object) else { continue };
        assert_eq!(log.entries.len() as u64, name.last - name.after());
        for entry in &log.entries {
            std::hint::black_box((time_of(entry), flushes(entry)));
        }
    }
}
