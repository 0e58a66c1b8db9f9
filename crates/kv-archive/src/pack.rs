//! A *pack*: consecutive log objects in one object. They keep their names and bytes, so a pack
//! restores exactly the moments that they do.
//!
//! ```text
//!   "MOONPACK" | version u32 | for each log object: its bytes u32, the object | CRC32C u32
//! ```
//!
//! One merged object would lose the names, which are the only evidence of a wrong clock, and the
//! only times of writes from a followed Redis. More bases would not reduce the number of objects.

use std::io::{self, Write};

use bytes::Bytes;

use crate::format::{Kind, Log, Name, refused};

const HEADER: &[u8; 12] = b"MOONPACK\x01\0\0\0";

/// A pack has no more log objects: half an hour of steady writes.
pub(crate) const MAX_OBJECTS: usize = 900;

/// A log object, not verified yet.
pub(crate) type Part = (Name, Bytes);

/// Whether `next` may stand in a pack or a span after `before`. Flushes, overlaps, missing entries
/// and set-backs of the clock must stay visible in the names.
pub(crate) fn follows(before: Name, next: Name) -> bool {
    next.after() == before.last && (1..=next.time_ms).contains(&before.time_ms) && !next.has_flush()
}

/// Returns the name of the pack of `parts`, of which each [`follows`] the one before.
pub(crate) fn name_of(before: Name, parts: impl Iterator<Item = Name>) -> Name {
    let mut end = before;
    let mut pause_ms = 0;
    for part in parts {
        pause_ms = pause_ms.max(part.pause_ms().unwrap_or(part.time_ms - end.time_ms));
        end = part;
    }
    Name { kind: Kind::Pack { after: before.last, pause_ms }, ..end }
}

/// # Errors
/// Those of `target`.
pub(crate) fn write<'a>(target: &mut dyn Write, parts: impl Iterator<Item = &'a Part>) -> io::Result<()> {
    let mut checksum = 0;
    let mut put = |bytes: &[u8]| {
        checksum = crc32c::crc32c_append(checksum, bytes);
        target.write_all(bytes)
    };
    put(HEADER)?;
    for (_, object) in parts {
        put(&(object.len() as u32).to_le_bytes())?;
        put(object)?;
    }
    target.write_all(&checksum.to_le_bytes())
}

/// Returns the log objects of the pack `name`.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] with the name and the damage.
pub(crate) fn read(name: &Name, object: &Bytes) -> io::Result<Vec<Part>> {
    let refusal = |problem: &str| refused(name, problem.to_owned());
    let whole = object.split_last_chunk().filter(|(it, sum)| crc32c::crc32c(it) == u32::from_le_bytes(**sum));
    let (content, _) = whole.ok_or_else(|| refusal("it is damaged: its checksum is wrong"))?;
    let body = content.strip_prefix(HEADER).ok_or_else(|| refusal("it is no pack of version 1"))?;
    split(name, object.slice_ref(body)).ok_or_else(|| refusal("its objects do not match its name"))
}

fn split(name: &Name, body: Bytes) -> Option<Vec<Part>> {
    let mut rest = &body[..];
    let mut parts: Vec<Part> = Vec::new();
    let mut last = name.after();
    while !rest.is_empty() && parts.len() < MAX_OBJECTS {
        let length = u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?);
        let object = rest.split_off(..length as usize)?;
        let (own, _) =
            Log::peek(object).filter(|(own, _)| own.timeline == name.timeline && own.after() == last)?;
        last = own.last;
        parts.push((own, body.slice_ref(object)));
    }
    (rest.is_empty() && last == name.last && parts.last()?.0.time_ms == name.time_ms).then_some(parts)
}
