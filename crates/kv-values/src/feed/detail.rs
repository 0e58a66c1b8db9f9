//! `Detail`: what an entry shows readers of changes beside its effects. It is a part of the log, so
//! each kind keeps its meaning for ever.

use kv_protocol::command::codec::{put_bytes, put_varint, take_byte, take_bytes, take_varint};

use super::listing::Happening;

/// See the module's documentation.
#[derive(Clone, Copy, Debug)]
pub enum Detail<'a> {
    /// The effect before it is not reported.
    Skip,
    /// The elements of the list, or the entries of the stream, after the edits before it.
    Length(usize),
    /// A change that no reported effect shows. One that removes a key needs no commands.
    Change { database: u8, key: &'a [u8], happening: Happening, commands: &'a [u8] },
    /// The shard has other slots from this entry on: a `SlotEpoch` in its stored form.
    Epoch(&'a [u8]),
    /// The entry had no room for further details.
    Gap,
}

impl<'a> Detail<'a> {
    pub fn put(self, out: &mut Vec<u8>) {
        match self {
            Detail::Skip => out.push(0),
            Detail::Length(length) => {
                out.push(1);
                put_varint(out, length as u64);
            }
            Detail::Change { database, key, happening, commands } => {
                out.extend_from_slice(&[2, database, happening as u8]);
                put_bytes(out, key);
                out.extend_from_slice(commands);
            }
            Detail::Epoch(epoch) => {
                out.push(3);
                out.extend_from_slice(epoch);
            }
            Detail::Gap => out.push(4),
        }
    }

    /// A detail that cannot be read is a gap.
    pub(super) fn of(mut bytes: &'a [u8]) -> Detail<'a> {
        let mut take = || {
            Some(match take_byte(&mut bytes).ok()? {
                0 => Detail::Skip,
                1 => Detail::Length(take_varint(&mut bytes).ok()? as usize),
                2 => Detail::Change {
                    database: take_byte(&mut bytes).ok()?,
                    happening: Happening::of(take_byte(&mut bytes).ok()?)?,
                    key: take_bytes(&mut bytes, "key", usize::MAX).ok()?,
                    commands: bytes,
                },
                3 => Detail::Epoch(bytes),
                _ => return None,
            })
        };
        take().unwrap_or(Detail::Gap)
    }
}
