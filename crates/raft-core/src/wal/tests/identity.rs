//! The owner of a log, and logs of format version 1, which do not record it.

use super::*;
use crate::core::{Member, Membership, Standing};
use crate::wal::{Beginning, Identity};

fn identity() -> Identity {
    let mut member = Member::new(NODE).with(Standing::Voter);
    (member.incarnation, member.addresses) = (config().new_store_id, vec!["127.0.0.1:21920".to_owned()]);
    let other = Member::new(NodeId(4)).with(Standing::Voter);
    let members = Membership::new(77, [member, other]);
    Identity { cluster: "orders".to_owned(), members, forgotten_term: 6, votes_at_once: true }
}

/// Makes every segment look as an older version wrote it. Only the header differs, if the log has
/// no records of newer kinds.
fn to_version(disk: &SimDisk, version: u8) {
    for path in segments(disk) {
        disk.damage(&path, |content| {
            content[8] = version;
            let crc = crc32c::crc32c(&content[..60]);
            content[60..64].copy_from_slice(&crc.to_le_bytes());
        });
    }
}

fn versions(disk: &SimDisk) -> Vec<u8> {
    segments(disk).into_iter().map(|path| disk.content(&path).expect("it is listed")[8]).collect()
}

#[test]
fn a_new_log_says_whose_it_is_and_in_which_term_it_begins() {
    let disk = SimDisk::new(1);
    let hard_state = HardState { term: 7, ..HardState::default() };
    let beginning = Beginning { identity: Some(identity()), hard_state };
    let (wal, recovered) = Wal::open_or_begin(Arc::new(disk.clone()), dir(), config(), beginning).unwrap();
    assert_eq!((wal.identity(), recovered.hard_state), (Some(&identity()), hard_state));
    drop(wal);
    // The settings for a new log do not change an existing one.
    let (wal, recovered) = open(&disk).unwrap();
    assert_eq!((wal.identity(), recovered.hard_state), (Some(&identity()), hard_state));
    assert_eq!(wal.incarnation(), config().new_store_id);
}

#[test]
fn the_identity_outlives_the_segments_that_said_it() {
    let disk = SimDisk::new(2);
    let beginning = Beginning { identity: Some(identity()), ..Beginning::default() };
    let (mut wal, _) = Wal::open_or_begin(Arc::new(disk.clone()), dir(), config(), beginning).unwrap();
    wal.append(&[vote(1, 1, 0)]).unwrap();
    for index in 1..=40 {
        wal.append(&[entries(1, index..=index, 700)]).unwrap();
    }
    wal.compact(&meta(1, 40)).unwrap();
    assert!(!segments(&disk).contains(&first_segment()));
    drop(wal);
    let (wal, recovered) = open(&disk).unwrap();
    assert_eq!((wal.identity(), recovered.last_index()), (Some(&identity()), 40));
}

#[test]
fn a_log_of_version_2_stays_whole_and_goes_on() {
    let disk = SimDisk::new(3);
    let (mut wal, _) = open(&disk).unwrap();
    wal.identify(identity()).unwrap();
    wal.append(&[entries(1, 1..=5, 600)]).unwrap();
    drop(wal);
    to_version(&disk, 2);
    open(&disk).unwrap().0.append(&[entries(1, 6..=15, 600)]).unwrap();
    assert_eq!(versions(&disk), [2, 2, 3]);
    let (wal, recovered) = open(&disk).unwrap();
    assert_eq!((wal.identity(), recovered.entries), (Some(&identity()), entries(1, 1..=15, 600).entries));
}

#[test]
fn a_log_of_version_1_stays_whole_and_gets_an_identity() {
    let disk = SimDisk::new(3);
    let (mut wal, _) = open(&disk).unwrap();
    let (mut model, mut last) = (Model::default(), 0);
    let mut append = |wal: &mut Wal<SimDisk>, write: Write| {
        model.write(&write);
        wal.append(std::slice::from_ref(&write)).unwrap();
        last = write.entries.last().map_or(last, |entry| entry.id.index);
        model.clone()
    };
    append(&mut wal, vote(3, 1, 0));
    for index in 1..=20 {
        append(&mut wal, entries(3, index..=index, 600));
    }
    drop(wal);
    to_version(&disk, 1);
    let (mut wal, _) = open(&disk).unwrap();
    assert_eq!(wal.identity(), None);
    wal.identify(identity()).unwrap();
    append(&mut wal, vote(4, 2, 20));
    let expected = append(&mut wal, entries(4, 21..=21, 600));
    drop(wal);
    let versions = versions(&disk);
    assert_eq!((versions.first(), versions.last()), (Some(&1), Some(&3)));
    let (wal, recovered) = open(&disk).unwrap();
    assert!(expected.is(&recovered), "{recovered:?}");
    assert_eq!(wal.identity(), Some(&identity()));
}

#[test]
fn a_log_without_room_for_another_segment_gets_its_identity_later() {
    let disk = SimDisk::new(4);
    drop(open(&disk).unwrap());
    to_version(&disk, 1);
    disk.set_capacity(Some(0));
    let (mut wal, _) = open(&disk).unwrap();
    wal.identify(identity()).unwrap();
    assert_eq!(versions(&disk), [1]);
    disk.set_capacity(None);
    wal.append(&[vote(1, 1, 0)]).unwrap();
    for index in 1..=20 {
        wal.append(&[entries(1, index..=index, 700)]).unwrap();
    }
    drop(wal);
    assert_eq!(open(&disk).unwrap().0.identity(), Some(&identity()));
}
