//! `Start`: the number by which peers recognise an older copy of a directory.

use crate::core::NodeId;
use bytes::{Buf, BufMut, Bytes};

/// One start of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Start {
    pub(crate) node: u64,
    /// Drawn at the first start that the file records.
    pub(crate) directory: u64,
    pub(crate) number: u64,
    pub(crate) random: u64,
}

impl Start {
    const BYTES: usize = 4 * 8;

    /// Encodes the start for a message.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(Start::BYTES);
        [self.node, self.directory, self.number, self.random].iter().for_each(|field| out.put_u64_le(*field));
        Bytes::from(out)
    }

    /// Decodes the result of [`Start::encode`]. `None` for other bytes.
    pub fn decode(mut bytes: &[u8]) -> Option<Start> {
        (bytes.len() == Start::BYTES).then(|| Start {
            node: bytes.get_u64_le(),
            directory: bytes.get_u64_le(),
            number: bytes.get_u64_le(),
            random: bytes.get_u64_le(),
        })
    }

    pub(crate) fn node(&self) -> NodeId {
        NodeId(self.node)
    }

    pub(crate) fn is_of(&self, other: &Start) -> bool {
        (self.node, self.directory) == (other.node, other.directory)
    }
}
