//! Tests of the snapshot store and the spool.

use std::io::{Read, Write};
use std::sync::Arc;

use super::*;
use crate::core::{ConfState, EntryId, Member, Membership, NodeId, SnapshotMeta, Standing, Term};
use crate::sim::SimDisk;
use crate::sim::rng::Rng;
use crate::wal::{Disk, RealDisk};

const DIR: &str = "/node/snapshots";

fn store(disk: &SimDisk) -> Arc<SnapshotStore<SimDisk>> {
    let config = SnapshotStoreConfig { keep: 2, max_bytes: 1 << 20 };
    Arc::new(SnapshotStore::open(Arc::new(disk.clone()), DIR, config).unwrap())
}

fn meta(term: Term, index: u64) -> SnapshotMeta {
    SnapshotMeta { last: EntryId { term, index }, conf: ConfState { voters: vec![NodeId(0), NodeId(2)] } }
}

fn state(bytes: usize, seed: u64) -> Vec<u8> {
    let mut random = Rng::new(seed, "state");
    (0..bytes).map(|_| random.draw() as u8).collect()
}

fn save<D: Disk>(store: &SnapshotStore<D>, meta: &SnapshotMeta, state: &[u8]) {
    let mut writer = store.create(meta).unwrap();
    writer.write_all(state).unwrap();
    writer.finish().unwrap();
}

fn load<D: Disk>(store: &SnapshotStore<D>, id: EntryId) -> Result<Vec<u8>, SnapshotError> {
    let mut reader = store.reader(id)?;
    let mut state = Vec::new();
    reader.read_to_end(&mut state).unwrap();
    assert_eq!(state.len() as u64, reader.state_bytes());
    Ok(state)
}

/// A leader that sends the snapshot `meta` of a store.
struct Sender {
    file: SnapshotFile<SimDisk>,
    from: NodeId,
    term: Term,
    /// Bytes at once.
    size: usize,
    /// Bytes sent so far.
    sent: usize,
}

impl Sender {
    fn new(store: &SnapshotStore<SimDisk>, meta: &SnapshotMeta, term: Term, size: usize) -> Sender {
        Sender { file: store.file(meta.last).unwrap(), from: NodeId(1), term, size, sent: 0 }
    }

    fn chunk(&self, offset: u64) -> SnapshotChunk {
        SnapshotChunk {
            from: self.from,
            to: NodeId(2),
            term: self.term,
            meta: self.file.meta().clone(),
            total: self.file.bytes(),
            offset,
            data: self.file.chunk(offset, self.size).unwrap(),
        }
    }

    /// Sends the requested chunks, up to `last` bytes of the file. Returns the answer to the last
    /// chunk.
    fn send_up_to(&mut self, spool: &mut Spool<SimDisk>, last: u64) -> Result<SnapshotAck, SnapshotError> {
        let mut chunk = self.chunk(self.file.bytes() - CHECKSUM_BYTES);
        loop {
            self.sent += chunk.data.len();
            match spool.receive(&chunk)? {
                SnapshotAck::Wanted { offset } if offset < last => chunk = self.chunk(offset),
                answer => return Ok(answer),
            }
        }
    }

    fn send(&mut self, spool: &mut Spool<SimDisk>) -> Result<SnapshotAck, SnapshotError> {
        self.send_up_to(spool, u64::MAX)
    }
}

#[test]
fn a_saved_snapshot_can_be_loaded() {
    let disk = SimDisk::new(1);
    let store = store(&disk);
    for bytes in [0, 1, 1000, 300_000, 600_000] {
        let state = state(bytes, 1);
        let meta = meta(3, bytes as u64 + 1);
        save(&store, &meta, &state);
        assert_eq!(load(&store, meta.last).unwrap(), state);
    }
    assert_eq!(store.list().unwrap()[0].index, 600_001);
}

#[test]
fn the_real_disk_keeps_snapshots() {
    let root = tempfile::tempdir().unwrap();
    let open =
        || SnapshotStore::open(Arc::new(RealDisk), root.path(), SnapshotStoreConfig::default()).unwrap();
    save(&open(), &meta(1, 5), b"state");
    assert_eq!(load(&open(), meta(1, 5).last).unwrap(), b"state");
}

#[test]
fn a_crash_while_saving_leaves_the_older_snapshot_or_the_newer() {
    let disk = SimDisk::new(1);
    let (old, new) = (state(3000, 1), state(3000, 2));
    save(&store(&disk), &meta(1, 5), &old);
    disk.record_history();
    save(&store(&disk), &meta(1, 9), &new);
    for point in disk.take_history() {
        for _ in 0..50 {
            let after = store(&point.crash());
            let newest = after.list().unwrap()[0];
            let expected = if newest.index == 9 { &new } else { &old };
            assert_eq!(&load(&after, newest).unwrap(), expected);
            assert_eq!(load(&after, meta(1, 5).last).unwrap(), old);
        }
    }
    let finished = store(&disk.crash());
    assert_eq!(load(&finished, meta(1, 9).last).unwrap(), new, "a finished snapshot is durable");
}

#[test]
fn an_empty_file_is_no_snapshot() {
    let disk = SimDisk::new(1);
    let store = store(&disk);
    save(&store, &meta(1, 5), b"state");
    let path = store.path(meta(1, 9).last);
    disk.create(&path).unwrap();
    assert!(matches!(store.reader(meta(1, 9).last), Err(SnapshotError::Corrupt { .. })));
    assert_eq!(load(&store, meta(1, 5).last).unwrap(), b"state");
}

#[test]
fn every_flipped_bit_and_every_truncation_is_noticed() {
    let disk = SimDisk::new(1);
    let id = meta(1, 5).last;
    save(&store(&disk), &meta(1, 5), &state(150, 1));
    let path = store(&disk).path(id);
    let length = disk.content(&path).unwrap().len();
    for byte in 0..length {
        for bit in 0..8 {
            let damaged = disk.fork();
            damaged.flip_bit(&path, byte, bit);
            // The four zeros after the header's checksum are covered by the checksum of the file.
            let error = load(&store(&damaged), id).unwrap_err();
            assert!(matches!(error, SnapshotError::Corrupt { .. }), "bit {bit} of byte {byte}: {error}");
        }
        let damaged = disk.fork();
        damaged.damage(&path, |content| content.truncate(byte));
        assert!(load(&store(&damaged), id).is_err(), "cut at {byte}");
    }
}

#[test]
fn a_missing_snapshot_is_named() {
    let disk = SimDisk::new(1);
    let error = store(&disk).reader(meta(4, 7).last).map(drop).unwrap_err();
    assert_eq!(error.to_string(), "the snapshot of entry 7 (term 4) is missing in /node/snapshots");
}

#[test]
fn the_newest_are_kept_and_unfinished_ones_removed() {
    let disk = SimDisk::new(1);
    let store = store(&disk);
    for index in [5, 9, 14, 20] {
        save(&store, &meta(1, index), b"state");
    }
    // As after a crash.
    disk.create(&store.dir.join("unfinished.tmp")).unwrap();
    store.prune(meta(1, 14).last, 4).unwrap();
    assert_eq!(store.list().unwrap().len(), 4, "nothing is applied yet");
    store.prune(meta(1, 14).last, 14).unwrap();
    let indices =
        |store: &SnapshotStore<SimDisk>| store.list().unwrap().iter().map(|id| id.index).collect::<Vec<_>>();
    assert_eq!(indices(&store), [20, 14, 9], "two up to the one the log names, and the newer one");
    let reopened = self::store(&disk);
    assert_eq!(disk.paths().len(), 3, "{:?}", disk.paths());
    assert_eq!(indices(&reopened), [20, 14, 9]);
}

#[test]
fn a_snapshot_over_the_limit_is_not_written() {
    let disk = SimDisk::new(1);
    let store = store(&disk);
    let mut writer = store.create(&meta(1, 5)).unwrap();
    let error = writer.write_all(&vec![1; 2 << 20]).unwrap_err();
    assert!(error.to_string().contains("larger than the limit"), "{error}");
}

#[test]
fn a_full_disk_while_saving_leaves_nothing_behind() {
    let disk = SimDisk::new(1);
    let store = store(&disk);
    save(&store, &meta(1, 5), b"state");
    disk.set_capacity(Some(1000));
    let mut writer = store.create(&meta(1, 9)).unwrap();
    writer.write_all(&[7; 5000]).unwrap();
    assert!(writer.finish().is_err());
    assert_eq!(disk.paths().len(), 1);
}

#[test]
fn a_snapshot_that_is_given_up_leaves_nothing_behind() {
    let disk = SimDisk::new(1);
    let store = store(&disk);
    disk.set_capacity(Some(300_000));
    let mut writer = store.create(&meta(1, 9)).unwrap();
    let full = (0..20).find_map(|_| writer.write_all(&vec![7; 30_000]).err());
    assert!(full.is_some(), "600,000 bytes do not fit");
    assert_eq!(disk.paths().len(), 1);
    drop(writer);
    assert_eq!(disk.paths().len(), 0);
}

#[test]
fn a_transfer_that_finds_the_disk_full_leaves_nothing_behind() {
    let (leader, receiver) = (store(&SimDisk::new(1)), SimDisk::new(2));
    save(&leader, &meta(2, 40), &state(5000, 3));
    let mut spool = Spool::new(store(&receiver));
    receiver.set_capacity(Some(2000));
    assert!(Sender::new(&leader, &meta(2, 40), 7, 900).send(&mut spool).is_err());
    assert_eq!(receiver.paths().len(), 0);
    receiver.set_capacity(None);
    let answer = Sender::new(&leader, &meta(2, 40), 7, 900).send(&mut spool).unwrap();
    assert_eq!(answer, SnapshotAck::Complete(meta(2, 40)), "it starts over");
}

#[test]
fn by_default_a_snapshot_of_any_size_is_received() {
    let store = SnapshotStore::open(Arc::new(SimDisk::new(1)), DIR, SnapshotStoreConfig::default()).unwrap();
    let total = 1 << 50;
    let (offset, data) = (total - CHECKSUM_BYTES, vec![0; CHECKSUM_BYTES as usize].into());
    let checksum =
        SnapshotChunk { from: NodeId(0), to: NodeId(2), term: 7, meta: meta(2, 40), total, offset, data };
    assert_eq!(Spool::new(Arc::new(store)).receive(&checksum).unwrap(), SnapshotAck::Wanted { offset: 0 });
}

#[test]
fn chunks_in_order_make_a_snapshot() {
    let (leader, receiver) = (store(&SimDisk::new(1)), SimDisk::new(2));
    let state = state(5000, 3);
    save(&leader, &meta(2, 40), &state);
    let mut spool = Spool::new(store(&receiver));
    let mut sender = Sender::new(&leader, &meta(2, 40), 7, 900);
    assert_eq!(sender.send_up_to(&mut spool, 4000).unwrap(), SnapshotAck::Wanted { offset: 4500 });
    assert_eq!(spool.progress().unwrap().1, 4500);
    let last = sender.chunk(4500);
    assert_eq!(spool.receive(&last).unwrap(), SnapshotAck::Complete(meta(2, 40)));
    assert_eq!(spool.receive(&last).unwrap(), SnapshotAck::Complete(meta(2, 40)), "its answer was lost");
    assert_eq!(load(&self::store(&receiver.crash_with(&mut |_| 0)), meta(2, 40).last).unwrap(), state);
}

#[test]
fn a_snapshot_in_one_chunk_is_complete_at_once() {
    let (leader, receiver) = (store(&SimDisk::new(1)), SimDisk::new(2));
    save(&leader, &meta(2, 40), b"state");
    let mut spool = Spool::new(store(&receiver));
    let whole = Sender::new(&leader, &meta(2, 40), 7, 1000).chunk(0);
    assert_eq!(spool.receive(&whole).unwrap(), SnapshotAck::Complete(meta(2, 40)));
}

/// The leader of a later term may be another node; only the file matters.
#[test]
fn a_transfer_that_broke_off_goes_on_with_the_same_file_only() {
    let (leader, other) = (store(&SimDisk::new(1)), store(&SimDisk::new(2)));
    let (same, different) = (state(50_000, 3), state(50_000, 4));
    save(&leader, &meta(2, 40), &same);
    for (state, is_same) in [(&same, true), (&different, false)] {
        let receiver = store(&SimDisk::new(3));
        let mut spool = Spool::new(receiver.clone());
        Sender::new(&leader, &meta(2, 40), 7, 900).send_up_to(&mut spool, 40_000).unwrap();
        save(&other, &meta(2, 40), state);
        let mut next = Sender { from: NodeId(0), ..Sender::new(&other, &meta(2, 40), 8, 900) };
        assert_eq!(next.send(&mut spool).unwrap(), SnapshotAck::Complete(meta(2, 40)));
        assert_eq!(&load(&receiver, meta(2, 40).last).unwrap(), state);
        assert_eq!(next.sent < 11_000, is_same, "{} bytes sent", next.sent);
    }
}

#[test]
fn a_transfer_goes_on_after_a_restart_of_the_receiver() {
    let (leader, disk) = (store(&SimDisk::new(1)), SimDisk::new(2));
    let state = state(50_000, 3);
    save(&leader, &meta(2, 40), &state);
    let whole = leader.file(meta(2, 40).last).unwrap().chunk(0, usize::MAX).unwrap();
    // Also if all but the last bytes, or all of them, had arrived.
    for arrived in [40_000, whole.len() - 10, whole.len() - 4, whole.len()] {
        let mut spool = Spool::new(store(&disk));
        Sender::new(&leader, &meta(2, 40), 7, 900).send_up_to(&mut spool, 30_000).unwrap();
        drop(spool);
        disk.damage(&disk.paths()[0], |content| *content = whole[..arrived].to_vec());
        let receiver = store(&disk);
        let mut next = Sender::new(&leader, &meta(2, 40), 7, 900);
        let answer = next.send(&mut Spool::new(receiver.clone())).unwrap();
        assert_eq!(answer, SnapshotAck::Complete(meta(2, 40)), "{arrived} bytes had arrived");
        assert!(next.sent < 12_000, "{} bytes sent after {arrived} had arrived", next.sent);
        assert_eq!(load(&receiver, meta(2, 40).last).unwrap(), state);
        assert_eq!(disk.paths().len(), 1);
        disk.remove(&receiver.path(meta(2, 40).last)).unwrap();
    }
}

#[test]
fn a_transfer_starts_over_if_a_power_cut_damaged_its_first_part() {
    let (leader, disk) = (store(&SimDisk::new(1)), SimDisk::new(2));
    save(&leader, &meta(2, 40), &state(5000, 3));
    let mut spool = Spool::new(store(&disk));
    Sender::new(&leader, &meta(2, 40), 7, 900).send_up_to(&mut spool, 4000).unwrap();
    disk.flip_bit(&disk.paths()[0], 1000, 3);
    let mut spool = Spool::new(store(&disk));
    let mut sender = Sender::new(&leader, &meta(2, 40), 7, 900);
    assert_eq!(sender.send(&mut spool).unwrap(), SnapshotAck::Refused(ChunkRefusal::Damaged));
    assert_eq!(sender.send(&mut spool).unwrap(), SnapshotAck::Complete(meta(2, 40)));
}

#[test]
fn a_part_that_nothing_needs_any_more_is_removed() {
    let (leader, disk) = (store(&SimDisk::new(1)), SimDisk::new(2));
    let parts = |disk: &SimDisk| {
        disk.paths().iter().filter(|path| path.extension().is_some_and(|kind| kind == "part")).count()
    };
    let receive = |index| {
        save(&leader, &meta(2, index), &state(5000, index));
        let mut spool = Spool::new(store(&disk));
        Sender::new(&leader, &meta(2, index), 7, 900).send_up_to(&mut spool, 2000).unwrap();
    };
    receive(40);
    receive(60);
    assert_eq!(parts(&disk), 1, "another snapshot is received");
    let receiver = store(&disk);
    save(&receiver, &meta(2, 50), b"state");
    assert_eq!(parts(&disk), 1, "the node is not that far");
    save(&receiver, &meta(2, 60), b"state");
    assert_eq!(parts(&disk), 0, "the node is as far by itself");
    disk.create(&receiver.dir.join("incoming.part")).unwrap();
    store(&disk);
    assert_eq!(parts(&disk), 0, "an earlier release left it");
}

/// Otherwise the log and the last chunk would wait for a sync of the whole file.
#[test]
fn a_large_snapshot_is_synced_while_it_is_written_and_while_it_arrives() {
    let config = SnapshotStoreConfig { keep: 2, max_bytes: 100 << 20 };
    let open = |disk: &SimDisk| Arc::new(SnapshotStore::open(Arc::new(disk.clone()), DIR, config).unwrap());
    let (sender, receiver) = (SimDisk::new(1), SimDisk::new(2));
    let leader = open(&sender);
    let mut writer = leader.create(&meta(2, 40)).unwrap();
    (0..17).for_each(|_| writer.write_all(&vec![7; 1 << 20]).unwrap());
    writer.finish().unwrap();
    assert_eq!(sender.syncs(), 17 + 1);
    let mut spool = Spool::new(open(&receiver));
    let mut sender = Sender::new(&leader, &meta(2, 40), 7, 1 << 20);
    sender.send_up_to(&mut spool, 17 << 20).unwrap();
    assert_eq!(receiver.syncs(), 17);
    assert_eq!(sender.send(&mut spool).unwrap(), SnapshotAck::Complete(meta(2, 40)));
}

#[test]
fn chunks_of_two_transfers_in_any_order_make_the_newer_snapshot() {
    let leader = store(&SimDisk::new(1));
    let (old, new) = (state(3000, 3), state(4000, 4));
    save(&leader, &meta(2, 40), &old);
    save(&leader, &meta(2, 60), &new);
    for seed in 0..200 {
        let mut random = Rng::new(seed, "order");
        let disk = SimDisk::new(seed);
        let store = store(&disk);
        let mut spool = Spool::new(store.clone());
        // Two senders follow the answers; their chunks are doubled, delayed and lost.
        let senders =
            [Sender::new(&leader, &meta(2, 40), 5, 512), Sender::new(&leader, &meta(2, 60), 6, 512)];
        let mut late: Vec<SnapshotChunk> = Vec::new();
        let mut next = [0, 0];
        let mut complete = false;
        for _ in 0..2000 {
            let which = random.below(2) as usize;
            let chunk = if !late.is_empty() && random.chance(0.3) {
                late.swap_remove(random.below(late.len() as u64) as usize)
            } else {
                senders[which].chunk(next[which])
            };
            if random.chance(0.2) {
                late.push(chunk.clone());
            }
            if random.chance(0.2) {
                continue;
            }
            let which = usize::from(chunk.term == 6);
            match spool.receive(&chunk).unwrap() {
                SnapshotAck::Wanted { offset } => next[which] = offset,
                SnapshotAck::Complete(meta) => complete |= meta.last.index == 60,
                SnapshotAck::Refused(ChunkRefusal::Stale) => assert_eq!(which, 0, "seed {seed}"),
                SnapshotAck::Refused(reason) => panic!("seed {seed}: {reason:?}"),
            }
        }
        assert!(complete, "seed {seed}: the newer one never arrived");
        assert_eq!(load(&store, meta(2, 60).last).unwrap(), new, "seed {seed}");
    }
}

#[test]
fn a_damaged_transfer_is_refused_and_can_start_over() {
    let (leader, receiver) = (store(&SimDisk::new(1)), SimDisk::new(2));
    save(&leader, &meta(2, 40), &state(2000, 3));
    let store = store(&receiver);
    let mut spool = Spool::new(store.clone());
    let mut sender = Sender::new(&leader, &meta(2, 40), 7, 600);
    assert_eq!(sender.send_up_to(&mut spool, 600).unwrap(), SnapshotAck::Wanted { offset: 600 });
    let mut chunk = sender.chunk(600);
    let mut data = chunk.data.to_vec();
    data[17] ^= 4;
    chunk.data = data.into();
    assert_eq!(spool.receive(&chunk).unwrap(), SnapshotAck::Wanted { offset: 1200 });
    assert_eq!(sender.send(&mut spool).unwrap(), SnapshotAck::Refused(ChunkRefusal::Damaged));
    assert!(receiver.paths().is_empty());
    assert_eq!(sender.send(&mut spool).unwrap(), SnapshotAck::Complete(meta(2, 40)));
}

#[test]
fn impossible_chunks_are_refused_before_anything_is_stored() {
    let leader = store(&SimDisk::new(1));
    save(&leader, &meta(2, 40), &state(2000, 3));
    let good = Sender::new(&leader, &meta(2, 40), 7, 600).chunk(0);
    let receiver = SimDisk::new(2);
    let mut spool = Spool::new(store(&receiver));
    let malformed = || SnapshotAck::Refused(ChunkRefusal::Malformed);
    let checksum_at = good.total - CHECKSUM_BYTES;
    let cases = [
        (SnapshotChunk { data: bytes::Bytes::new(), ..good.clone() }, malformed()),
        (SnapshotChunk { offset: u64::MAX, ..good.clone() }, malformed()),
        (SnapshotChunk { offset: good.total - 1, ..good.clone() }, malformed()),
        (SnapshotChunk { total: 3, data: good.data.slice(..3), ..good.clone() }, malformed()),
        (SnapshotChunk { total: 2 << 20, ..good.clone() }, SnapshotAck::Refused(ChunkRefusal::TooLarge)),
        (SnapshotChunk { offset: 600, ..good }, SnapshotAck::Wanted { offset: checksum_at }),
    ];
    for (chunk, expected) in cases {
        assert_eq!(spool.receive(&chunk).unwrap(), expected);
    }
    assert!(receiver.paths().is_empty());
}

#[test]
fn a_snapshot_names_all_members_and_damage_is_noticed() {
    let disk = SimDisk::new(1);
    let mut learner = Member::new(NodeId(7));
    learner.addresses = vec!["192.0.2.7:21920".to_owned()];
    let voters = [0, 2].map(|id| Member::new(NodeId(id)).with(Standing::Voter));
    let members = Membership::new(5, voters.into_iter().chain([learner]));
    let saved = store(&disk);
    let mut writer = saved.create_with(&meta(1, 5), &members).unwrap();
    writer.write_all(b"state").unwrap();
    writer.finish().unwrap();
    let id = meta(1, 5).last;
    assert_eq!(store(&disk).reader(id).unwrap().members(), &members);
    assert_eq!(load(&store(&disk), id).unwrap(), b"state");
    let path = store(&disk).path(id);
    for byte in 0..disk.content(&path).unwrap().len() {
        let damaged = disk.fork();
        damaged.flip_bit(&path, byte, 3);
        let error = load(&store(&damaged), id).unwrap_err();
        assert!(matches!(error, SnapshotError::Corrupt { .. }), "byte {byte}: {error}");
    }
}

#[test]
fn a_long_list_of_members_is_read_whole() {
    let store = store(&SimDisk::new(1));
    let member = |id| {
        let mut member = Member::new(NodeId(id)).with(Standing::Voter);
        member.addresses = vec!["a".repeat(500); 16];
        member
    };
    let members = Membership::new(5, [0, 2].map(member));
    store.create_with(&meta(1, 5), &members).unwrap().finish().unwrap();
    assert_eq!(store.reader(meta(1, 5).last).unwrap().members(), &members);
}

#[test]
fn a_snapshot_of_plain_voters_can_be_read_by_earlier_releases() {
    let disk = SimDisk::new(1);
    let store = store(&disk);
    let voters = Membership::of_voters(&meta(1, 5).conf.voters);
    store.create_with(&meta(1, 5), &voters).unwrap().finish().unwrap();
    save(&store, &meta(1, 6), b"");
    let content = |index| disk.content(&store.path(meta(1, index).last)).unwrap();
    assert_eq!(content(5)[8..12], 1_u32.to_le_bytes());
    assert_eq!(content(5).len(), content(6).len());
    assert_eq!(store.reader(meta(1, 5).last).unwrap().members(), &voters);
}

/// Builds a snapshot of entry 5 of term 1 without the encoder. `behind_voters` is the part that the
/// version adds.
fn file_of_version(version: u32, behind_voters: &[u8], state: &[u8]) -> Vec<u8> {
    let with_checksum = |mut bytes: Vec<u8>| {
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    };
    let numbers =
        |numbers: &[u64]| numbers.iter().flat_map(|number| number.to_le_bytes()).collect::<Vec<_>>();
    let mut file = b"MOONSNAP".to_vec();
    file.extend([version, 2].iter().flat_map(|number| number.to_le_bytes()));
    file.extend(numbers(&[1, 5, 0, 2]));
    file.extend(behind_voters);
    file.resize(file.len().next_multiple_of(8), 0);
    file = with_checksum(file);
    file.extend([0; 4]);
    file.extend(state);
    file.extend(b"SNAPEND\0");
    file.extend(numbers(&[state.len() as u64]));
    file.extend([0; 4]);
    with_checksum(file)
}

/// Puts such a file where a store expects the snapshot of that entry.
fn store_with(file: Vec<u8>) -> Arc<SnapshotStore<SimDisk>> {
    let disk = SimDisk::new(1);
    let store = store(&disk);
    save(&store, &meta(1, 5), b"");
    disk.damage(&store.path(meta(1, 5).last), |content| *content = file);
    store
}

#[test]
fn snapshots_of_both_versions_open() {
    let id = meta(1, 5).last;
    let old = store_with(file_of_version(1, &[], b"old state"));
    assert_eq!(load(&old, id).unwrap(), b"old state");
    assert_eq!(old.reader(id).unwrap().members(), &Membership::of_voters(&[NodeId(0), NodeId(2)]));
    let members = Membership::new(5, [0, 2].map(|id| Member::new(NodeId(id)).with(Standing::Voter)));
    let list = members.encode();
    let behind_voters = [&(list.len() as u64).to_le_bytes()[..], &list].concat();
    let new = store_with(file_of_version(2, &behind_voters, b"new state"));
    assert_eq!(load(&new, id).unwrap(), b"new state");
    assert_eq!(new.reader(id).unwrap().members(), &members);
}

#[test]
fn a_snapshot_of_another_group_is_refused_and_not_taken_for_damage() {
    let list = Membership::new(5, [0, 2].map(|id| Member::new(NodeId(id)).with(Standing::Voter))).encode();
    let behind_voters = [&(list.len() as u32).to_le_bytes()[..], &7_u32.to_le_bytes(), &list].concat();
    let store = store_with(file_of_version(2, &behind_voters, b"state"));
    let error = store.reader(meta(1, 5).last).map(drop).unwrap_err();
    let reason = "it belongs to Raft group 7, and this program keeps group 0 only";
    assert!(error.to_string().ends_with(reason), "{error}");
    assert!(!matches!(error, SnapshotError::Corrupt { .. }), "{error}");
}
