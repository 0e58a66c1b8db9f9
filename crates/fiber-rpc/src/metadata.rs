//! Names and values that are sent beside the arguments and the result of a call.
//!
//! They share the header with everything else, so all of them together must fit into
//! [`FrameLimits::max_header`](crate::frame::FrameLimits::max_header). A call whose metadata does
//! not fit is not sent.

use bytes::{Bytes, BytesMut};

/// An ordered list of names and values. A name may occur more than once; it is compared byte by
/// byte.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    entries: Vec<MetadataEntry>,
}

/// One name and its value, as in the frame header.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MetadataEntry {
    /// The name; lower case by convention.
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    /// Any bytes.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

impl Metadata {
    /// Makes an empty list; it takes no memory.
    pub const fn new() -> Metadata {
        Metadata { entries: Vec::new() }
    }

    /// Appends an entry.
    pub fn push(&mut self, name: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.entries.push(MetadataEntry { name: name.into(), value: value.into() });
    }

    /// Removes every entry of this name and appends one with `value`.
    pub fn set(&mut self, name: impl Into<Bytes>, value: impl Into<Bytes>) {
        let name = name.into();
        self.entries.retain(|entry| entry.name != name);
        self.push(name, value);
    }

    /// The value of the first entry of this name.
    pub fn get(&self, name: impl AsRef<[u8]>) -> Option<&[u8]> {
        let name = name.as_ref();
        self.entries.iter().find(|entry| entry.name == name).map(|entry| &entry.value[..])
    }

    /// All names and values in order.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.entries.iter().map(|entry| (&entry.name[..], &entry.value[..]))
    }

    /// How many entries there are.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Copies the entries into memory of their own. Received entries hold the read buffer of the
    /// connection.
    pub(crate) fn compact(&mut self) {
        compact(&mut self.entries);
    }

    /// Bytes of memory that the entries take. A peer can send many small ones in a short header.
    pub(crate) fn memory(&self) -> usize {
        let bytes = |entry: &MetadataEntry| entry.name.len() + entry.value.len() + size_of::<MetadataEntry>();
        self.entries.iter().map(bytes).sum()
    }

    #[cfg(feature = "grpc")]
    pub(crate) fn into_entries(self) -> Vec<MetadataEntry> {
        self.entries
    }

    pub(crate) fn entries(&self) -> &[MetadataEntry] {
        &self.entries
    }
}

/// As [`Metadata::compact`]: copies all names and values into one buffer.
pub(crate) fn compact(entries: &mut [MetadataEntry]) {
    let mut all = BytesMut::new();
    for entry in entries.iter() {
        all.extend_from_slice(&entry.name);
        all.extend_from_slice(&entry.value);
    }
    let mut all = all.freeze();
    for entry in entries {
        entry.name = all.split_to(entry.name.len());
        entry.value = all.split_to(entry.value.len());
    }
}

impl From<Vec<MetadataEntry>> for Metadata {
    fn from(entries: Vec<MetadataEntry>) -> Metadata {
        Metadata { entries }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_value_of_a_name_is_found_and_set_replaces_all() {
        let mut metadata = Metadata::new();
        metadata.push("tenant", "blue");
        metadata.push("hop", "1");
        metadata.push("tenant", "red");
        assert_eq!(metadata.get("tenant"), Some(&b"blue"[..]));
        metadata.set("tenant", "green");
        let all: Vec<_> = metadata.iter().collect();
        assert_eq!(all, [(&b"hop"[..], &b"1"[..]), (b"tenant", b"green")]);
        assert_eq!(metadata.get("Tenant"), None, "names are compared byte by byte");
        let before = metadata.clone();
        metadata.compact();
        assert_eq!(metadata, before);
    }
}
