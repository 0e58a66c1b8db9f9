//! The owner of a log. From format version 2 on, the first batch of every segment names it.

use bytes::{BufMut, Bytes};

use crate::core::{Membership, Term};

use super::numbers::u16_at;

/// The cluster and the data directory that a log belongs to.
///
/// Its members are those with which the log begins. Later lists are in entries of the log and in
/// snapshots. The incarnation of the directory is the store id of the log, which is in the header
/// of each segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Identity {
    /// The name of the cluster in its configuration. Empty if it has none.
    pub cluster: String,
    /// The members, and the number of the cluster.
    pub members: Membership,
    /// An earlier data directory of the node, which is lost, may have voted in terms up to this
    /// one. 0 if there was none.
    pub forgotten_term: Term,
    /// Whether the node votes before its log ends with an entry of a later term than that.
    pub votes_at_once: bool,
}

/// The longest name of a cluster that a log records, in bytes.
const MAX_NAME_BYTES: usize = 1024;

impl Identity {
    /// The members with which the log begins, without their addresses: the configuration has the
    /// current ones.
    pub(crate) fn founders(&self) -> Membership {
        let members = self.members.members().iter().cloned().map(|mut member| {
            member.addresses.clear();
            member
        });
        Membership::new(self.members.cluster(), members)
    }

    /// Encodes the payload of its record: `u16` bytes of the name, the name, the members.
    pub(super) fn encode(&self) -> Bytes {
        let name = &self.cluster[..self.cluster.floor_char_boundary(MAX_NAME_BYTES)];
        let members = self.members.encode();
        let mut out = Vec::with_capacity(2 + name.len() + members.len());
        out.put_u16_le(name.len() as u16);
        out.put_slice(name.as_bytes());
        out.put_slice(&members);
        Bytes::from(out)
    }

    pub(super) fn decode(
        forgotten_term: Term,
        votes_at_once: bool,
        payload: &[u8],
    ) -> Result<Identity, String> {
        let fail = |what: &str| Err(format!("an identity without {what}"));
        if payload.len() < 2 {
            return fail("a name");
        }
        let Some((name, members)) = payload[2..].split_at_checked(usize::from(u16_at(payload, 0))) else {
            return fail("its whole name");
        };
        let Ok(cluster) = std::str::from_utf8(name) else { return fail("a name in UTF-8") };
        let members = Membership::decode(members).map_err(|error| error.to_string())?;
        Ok(Identity { cluster: cluster.to_owned(), members, forgotten_term, votes_at_once })
    }
}
