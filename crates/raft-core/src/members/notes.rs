//! The small files that a directory has beside its log and snapshots.
//!
//! `starts` exposes a directory that is an older copy of itself. A directory counts its starts and
//! draws a random number at each. The others record the newest start of each directory, and accept
//! Raft messages from that start only. A copy lacks the recorded start among its own.
//!
//! ```text
//! # crc32c 5c0a1f33
//! # earlier 61d2c0a95b1e7f04 0be4471a9c3d5528       the own starts before the present one
//! # stand-in 0 FORMER INCARNATION 2 TERM INDEX      see StandIn
//! # ancestor 4eb913e833c623b6                       see Data::ancestors
//! 1 5b1c53a9c1d0f1e2 3 9f0e7a3b5c2d1e48             node, directory, start, random number
//! ```
//!
//! Version 0.2 wrote the last kind of line only, without a checksum. A damaged file is replaced:
//! the others report their starts again. A copy that was made while the node ran, and is started
//! before the original was started again, is not noticed.
//!
//! `refused` holds the reason why the directory must not serve again. It stops each later start.
//!
//! `peers` has a line `ID ADDRESS` for each member that the settings lack. A node whose log is
//! damaged finds its cluster by them.
//!
//! `recovered` holds the new cluster ID from a recovery until the first start after it.

use std::io;
use std::path::Path;

use crate::core::{EntryId, NodeId};
use crate::wal::{Disk, DiskFile, is_damage};

use super::facts::{PeerAddress, StandIn};
use super::random_number;
use super::start::Start;

pub(crate) const STARTS: &str = "starts";
pub(crate) const REFUSED: &str = "refused";
pub(crate) const PEERS: &str = "peers";
pub(crate) const RECOVERED: &str = "recovered";
pub(crate) const ALL: [&str; 4] = [STARTS, REFUSED, PEERS, RECOVERED];

/// The first line that version 0.2 wrote.
const UNCHECKED: &str = "# node directory start random";

/// Most directories, starts, stand-ins and ancestors that are kept, each. The oldest are dropped.
const KEPT: usize = 256;

/// A longer file is damaged.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The contents of `starts`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Notes {
    /// The newest start of each directory, in the order in which they were recorded.
    starts: Vec<Start>,
    pub(crate) earlier: Vec<u64>,
    pub(crate) stand_ins: Vec<StandIn>,
    pub(crate) ancestors: Vec<u64>,
}

impl Notes {
    /// The newest start of node `id`.
    pub(crate) fn start_of(&self, id: NodeId) -> Option<Start> {
        self.starts.iter().rfind(|start| start.node == id.0).copied()
    }

    /// Counts a start of the own node.
    pub(crate) fn count_start(&mut self, id: NodeId) {
        let before = self.start_of(id);
        if let Some(before) = before {
            push(&mut self.earlier, before.random);
        }
        self.record(Start {
            node: id.0,
            directory: before.map_or_else(random_number, |start| start.directory),
            number: before.map_or(0, |start| start.number) + 1,
            random: random_number(),
        });
    }

    /// Whether no other start of that directory is recorded.
    pub(crate) fn accepts(&self, start: &Start) -> bool {
        self.starts.iter().find(|known| known.is_of(start)).is_none_or(|known| known == start)
    }

    /// Whether a start does not continue the recorded one. `earlier` are the starts before it.
    pub(crate) fn is_outdated(&self, start: &Start, earlier: &[u64]) -> bool {
        self.starts.iter().find(|known| known.is_of(start) && *known != start).is_some_and(|known| {
            let is_covered = start.number.saturating_sub(known.number) <= earlier.len() as u64;
            known.number >= start.number || is_covered && !earlier.contains(&known.random)
        })
    }

    /// Records the newest start of a directory. The start of `own` is never dropped.
    pub(crate) fn note(&mut self, start: Start, own: NodeId) {
        if !self.starts.contains(&start) {
            self.record(start);
        }
        if self.starts.len() > KEPT {
            self.starts.remove(usize::from(self.starts[0].node == own.0));
        }
    }

    pub(crate) fn add_stand_in(&mut self, stand_in: StandIn) {
        push(&mut self.stand_ins, stand_in);
    }

    pub(crate) fn set_stand_ins(&mut self, stand_ins: Vec<StandIn>) {
        self.stand_ins.clear();
        stand_ins.into_iter().for_each(|stand_in| self.add_stand_in(stand_in));
    }

    pub(crate) fn add_ancestor(&mut self, cluster: u64) {
        if cluster != 0 && !self.ancestors.contains(&cluster) {
            push(&mut self.ancestors, cluster);
        }
    }

    fn record(&mut self, start: Start) {
        self.starts.retain(|known| !known.is_of(&start));
        self.starts.push(start);
    }

    pub(crate) fn to_text(&self) -> String {
        let mut text = String::from("# earlier");
        text.extend(self.earlier.iter().map(|random| format!(" {random:016x}")));
        text.push('\n');
        for StandIn { node, former, incarnation, survivor, last: EntryId { term, index } } in &self.stand_ins
        {
            text +=
                &format!("# stand-in {node} {former:016x} {incarnation:016x} {survivor} {term} {index}\n");
        }
        for cluster in &self.ancestors {
            text += &format!("# ancestor {cluster:016x}\n");
        }
        for Start { node, directory, number, random } in &self.starts {
            text += &format!("{node} {directory:016x} {number} {random:016x}\n");
        }
        format!("{}\n{text}", checksum(&text))
    }

    /// Returns `None` if the text is damaged.
    pub(crate) fn parse(text: &str) -> Option<Notes> {
        let (first, rest) = text.split_once('\n').filter(|_| text.ends_with('\n'))?;
        if first != UNCHECKED && first != checksum(rest) {
            return None;
        }
        let hex = |text: &str| u64::from_str_radix(text, 16).ok();
        let number = |text: &str| text.parse::<u64>().ok();
        let mut notes = Notes::default();
        for line in rest.lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["#", "earlier", ref randoms @ ..] => {
                    notes.earlier = randoms.iter().map(|it| hex(it)).collect::<Option<_>>()?
                }
                ["#", "stand-in", node, former, incarnation, survivor, term, index] => {
                    notes.stand_ins.push(StandIn {
                        node: NodeId(number(node)?),
                        former: hex(former)?,
                        incarnation: hex(incarnation)?,
                        survivor: NodeId(number(survivor)?),
                        last: EntryId { term: number(term)?, index: number(index)? },
                    })
                }
                ["#", "ancestor", cluster] => notes.ancestors.push(hex(cluster)?),
                [node, directory, start, random] => notes.starts.push(Start {
                    node: number(node)?,
                    directory: hex(directory)?,
                    number: number(start)?,
                    random: hex(random)?,
                }),
                _ => return None,
            }
        }
        Some(notes)
    }
}

fn checksum(text: &str) -> String {
    format!("# crc32c {:08x}", crc32c::crc32c(text.as_bytes()))
}

fn push<T>(list: &mut Vec<T>, item: T) {
    list.push(item);
    list.drain(..list.len().saturating_sub(KEPT));
}

/// The words in the file [`REFUSED`] of a directory that the recovery of `cluster` has stopped. An
/// undo looks for them, also in the files of earlier releases, so they are a stored format.
pub(crate) fn succeeded_by(cluster: u64) -> String {
    format!("the cluster {cluster:016x}, and this directory is from before that")
}

/// Reads a small text file; `None` if there is none. Blocks the thread.
///
/// # Errors
/// Errors of the file system.
pub fn read<D: Disk>(disk: &D, path: &Path) -> io::Result<Option<String>> {
    let file = match disk.open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let mut bytes = vec![0; file.size()?.min(MAX_FILE_BYTES) as usize];
    let mut filled = 0;
    while let read @ 1.. = file.read_at(&mut bytes[filled..], filled as u64)? {
        filled += read;
    }
    Ok(Some(String::from_utf8_lossy(&bytes[..filled]).into_owned()))
}

/// As [`read`], for a file without which the node can do: `None` also if it is unreadable.
pub(crate) fn read_or_skip<D: Disk>(disk: &D, path: &Path) -> io::Result<Option<String>> {
    match read(disk, path) {
        Err(error) if is_damage(&error) => Ok(None),
        result => result,
    }
}

/// Reads `peers` in `dir`, without damaged lines. Blocks the thread.
pub(crate) fn read_peers<D: Disk>(disk: &D, dir: &Path) -> io::Result<Vec<PeerAddress>> {
    let text = read_or_skip(disk, &dir.join(PEERS))?.unwrap_or_default();
    let parse = |line: &str| {
        let (id, address) = line.split_once(' ')?;
        Some((NodeId(id.parse().ok()?), address.to_owned()))
    };
    Ok(text.lines().filter_map(parse).take(KEPT).collect())
}

pub(crate) fn peers_to_text(peers: &[PeerAddress]) -> String {
    Vec::from_iter(peers.iter().map(|(id, address)| format!("{id} {address}\n"))).concat()
}

/// Replaces a file of the directory, durably. Blocks the thread.
///
/// # Errors
/// Errors of the file system.
pub fn write<D: Disk>(disk: &D, dir: &Path, name: &str, text: &str) -> io::Result<()> {
    let temporary = dir.join(format!("{name}.tmp"));
    remove(disk, &temporary)?;
    let file = disk.create(&temporary)?;
    file.write_at(text.as_bytes(), 0)?;
    file.sync_data()?;
    disk.rename(&temporary, &dir.join(name))?;
    disk.sync_dir(dir)
}

/// Removes a file, if there is one.
pub(crate) fn remove<D: Disk>(disk: &D, path: &Path) -> io::Result<()> {
    match disk.remove(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(1);

    fn started(mut notes: Notes, times: usize) -> Notes {
        (0..times).for_each(|_| notes.count_start(NODE));
        notes
    }

    #[test]
    fn a_copy_is_outdated_however_often_it_is_started() {
        let copy = started(Notes::default(), 1);
        let original = started(copy.clone(), 1);
        let mut peer = Notes::default();
        peer.note(original.start_of(NODE).unwrap(), NodeId(2));
        let is_outdated = |notes: Notes| peer.is_outdated(&notes.start_of(NODE).unwrap(), &notes.earlier);
        for times in 1..5 {
            assert!(is_outdated(started(copy.clone(), times)), "{times}");
            assert!(!is_outdated(started(original.clone(), times)), "{times}");
        }
        assert!(!is_outdated(started(Notes::default(), 1)), "an emptied directory is another one");
        assert!(!peer.accepts(&started(original, 1).start_of(NODE).unwrap()), "it must be recorded first");
    }

    #[test]
    fn every_cut_and_every_flipped_bit_of_the_file_is_noticed() {
        let mut notes = started(Notes::default(), 3);
        notes.add_stand_in(StandIn { former: 7, incarnation: 8, ..StandIn::default() });
        notes.add_ancestor(9);
        let text = notes.to_text();
        assert_eq!(Notes::parse(&text), Some(notes));
        for address in 0..text.len() {
            assert_eq!(Notes::parse(&text[..address]), None, "cut at {address}");
            let mut bytes = text.clone().into_bytes();
            bytes[address] ^= 1 << (address % 7);
            assert_eq!(Notes::parse(&String::from_utf8_lossy(&bytes)), None, "byte {address}");
        }
    }

    #[test]
    fn the_file_of_version_0_2_is_read() {
        let notes =
            Notes::parse("# node directory start random\n1 00000000000000aa 4 00000000000000bb\n").unwrap();
        assert_eq!(notes.start_of(NODE), Some(Start { node: 1, directory: 0xaa, number: 4, random: 0xbb }));
    }
}
