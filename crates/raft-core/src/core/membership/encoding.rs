//! The only binary form of a [`Membership`]: in entries, in the log's own records, in snapshots and
//! between nodes.
//!
//! ```text
//!  0  u8   version: 1, 2 with zones, 3 with a witness      4  u64  cluster
//!  1  u8   flags: 1 joint, 2 left by the leader itself    12  u16  number of members
//!  2  u16  bytes of this head: 14                         14  members, each:
//!
//!      0  u16  bytes of this member after these two       19  u8   flags: 1 to be promoted, 2 has a zone, 4 witness
//!      2  u64  number                                     20  i8   priority
//!     10  u64  incarnation                                21  u16  protocol
//!     18  u8   standing: 0 learner, 1 voter, 2 incoming,  23  u16  application
//!              3 outgoing, 4 demoted                      25  u8   number of addresses, each u16 bytes, text
//!                                                         then, with the flag 2: u8 bytes of the zone, text
//! ```
//!
//! All numbers are little-endian. A list has the lowest version that can hold it, which is its
//! [`Membership::needed_protocol`]. So only programs that would drop a zone or a witness refuse it.
//!
//! # Later versions
//!
//! A later version may make the head or a member longer, and may use further flags. This version
//! skips such additions, and loses them when it writes the list again. If that would do harm, the
//! later version writes another version number, which this version refuses.

use bytes::{Buf, BufMut, Bytes};

use crate::core::types::NodeId;

use super::{MAX_MEMBERS, MAX_ZONE_BYTES, Member, Membership, Standing};

/// The newest version that this file reads.
const VERSION: u8 = 3;

/// The most bytes of one address: a DNS name and a port fit.
const MAX_ADDRESS_BYTES: usize = 512;

/// The most addresses of one member.
const MAX_ADDRESSES: usize = 16;

/// The most bytes of a list, so that snapshots have room for it.
pub(crate) const MAX_BYTES: usize = 256 << 10;

const FLAG_JOINT: u8 = 1;
const FLAG_AUTO_LEAVE: u8 = 2;
const FLAG_PROMOTE: u8 = 1;
const FLAG_ZONE: u8 = 2;
const FLAG_WITNESS: u8 = 4;

/// Bytes of a list before its members.
const HEAD: usize = 1 + 1 + 2 + 8 + 2;
const _: () = assert!(HEAD == 14, "the byte map above says 14");

/// Bytes of a member before its addresses, without its length.
const MEMBER_HEAD: usize = 8 + 8 + 1 + 1 + 1 + 2 + 2 + 1;
const _: () = assert!(MEMBER_HEAD == 24, "the byte map above says 26 with the length");

/// The error for bytes that are not a membership.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("these bytes are no list of members: {0}")]
pub struct MembershipDecodeError(String);

fn fail<T>(what: impl Into<String>) -> Result<T, MembershipDecodeError> {
    Err(MembershipDecodeError(what.into()))
}

fn flag(is_set: bool, flag: u8) -> u8 {
    if is_set { flag } else { 0 }
}

fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Result<&'a [u8], MembershipDecodeError> {
    let Some((head, rest)) = bytes.split_at_checked(count) else {
        return fail(format!("{count} bytes are expected, {} are left", bytes.len()));
    };
    *bytes = rest;
    Ok(head)
}

impl Standing {
    fn byte(self) -> u8 {
        match self {
            Standing::Learner => 0,
            Standing::Voter => 1,
            Standing::Incoming => 2,
            Standing::Outgoing => 3,
            Standing::Demoted => 4,
        }
    }

    fn from_byte(byte: u8) -> Option<Standing> {
        [Standing::Learner, Standing::Voter, Standing::Incoming, Standing::Outgoing, Standing::Demoted]
            .into_iter()
            .find(|standing| standing.byte() == byte)
    }
}

impl Member {
    /// Whether the addresses and the zone fit the binary form.
    pub(super) fn fits(&self) -> bool {
        self.addresses.len() <= MAX_ADDRESSES
            && self.zone.len() <= MAX_ZONE_BYTES
            && self.addresses.iter().all(|address| address.len() <= MAX_ADDRESS_BYTES)
    }

    /// Bytes of the binary form, without its length.
    fn bytes(&self) -> usize {
        let zone = if self.zone.is_empty() { 0 } else { 1 + self.zone.len() };
        MEMBER_HEAD + zone + self.addresses.iter().map(|address| 2 + address.len()).sum::<usize>()
    }

    /// Appends the binary form.
    ///
    /// # Panics
    /// If the addresses or the zone do not fit.
    pub fn encode(&self, out: &mut impl BufMut) {
        assert!(self.fits(), "the addresses or the zone of {self:?} are too long");
        out.put_u16_le(self.bytes() as u16);
        out.put_u64_le(self.id.0);
        out.put_u64_le(self.incarnation);
        out.put_u8(self.standing.byte());
        out.put_u8(
            flag(self.promote, FLAG_PROMOTE)
                | flag(!self.zone.is_empty(), FLAG_ZONE)
                | flag(self.witness, FLAG_WITNESS),
        );
        out.put_i8(self.priority);
        out.put_u16_le(self.protocol);
        out.put_u16_le(self.application);
        out.put_u8(self.addresses.len() as u8);
        for address in &self.addresses {
            out.put_u16_le(address.len() as u16);
            out.put_slice(address.as_bytes());
        }
        if !self.zone.is_empty() {
            out.put_u8(self.zone.len() as u8);
            out.put_slice(self.zone.as_bytes());
        }
    }

    /// Decodes the result of [`Member::encode`] at the start of `bytes`.
    ///
    /// # Errors
    /// A description of the invalid field or setting.
    pub fn decode(bytes: &mut &[u8]) -> Result<Member, MembershipDecodeError> {
        let length = take(bytes, 2)?.get_u16_le();
        let mut record = take(bytes, usize::from(length))?;
        let mut head = take(&mut record, MEMBER_HEAD)?;
        let mut member = Member::new(NodeId(head.get_u64_le()));
        member.incarnation = head.get_u64_le();
        let standing = head.get_u8();
        let Some(standing) = Standing::from_byte(standing) else {
            return fail(format!("standing {standing}"));
        };
        member.standing = standing;
        let flags = head.get_u8();
        member.promote = flags & FLAG_PROMOTE != 0;
        member.witness = flags & FLAG_WITNESS != 0;
        member.priority = head.get_i8();
        member.protocol = head.get_u16_le();
        member.application = head.get_u16_le();
        for _ in 0..head.get_u8() {
            let length = take(&mut record, 2)?.get_u16_le();
            match std::str::from_utf8(take(&mut record, usize::from(length))?) {
                Ok(address) => member.addresses.push(address.to_owned()),
                Err(_) => return fail("an address that is not UTF-8"),
            }
        }
        if flags & FLAG_ZONE != 0 {
            let length = take(&mut record, 1)?.get_u8();
            match std::str::from_utf8(take(&mut record, usize::from(length))?) {
                Ok(zone) => zone.clone_into(&mut member.zone),
                Err(_) => return fail("a zone that is not UTF-8"),
            }
        }
        if member.fits() {
            Ok(member)
        } else {
            fail(format!("the addresses or the zone of node {}", member.id))
        }
    }
}

impl Membership {
    /// Bytes of the binary form.
    pub(super) fn bytes(&self) -> usize {
        HEAD + self.members.iter().map(|member| 2 + member.bytes()).sum::<usize>()
    }

    /// Encodes the membership.
    ///
    /// # Panics
    /// If there are more than [`MAX_MEMBERS`], or the addresses or the zone of a member do not fit.
    pub fn encode(&self) -> Bytes {
        assert!(self.members.len() <= MAX_MEMBERS, "{} members do not fit", self.members.len());
        let mut out = Vec::with_capacity(self.bytes());
        out.put_u8(self.needed_protocol() as u8);
        out.put_u8(flag(self.is_joint, FLAG_JOINT) | flag(self.auto_leave, FLAG_AUTO_LEAVE));
        out.put_u16_le(HEAD as u16);
        out.put_u64_le(self.cluster);
        out.put_u16_le(self.members.len() as u16);
        self.members.iter().for_each(|member| member.encode(&mut out));
        Bytes::from(out)
    }

    /// Decodes the result of [`Membership::encode`].
    ///
    /// # Errors
    /// A description of the invalid field or setting.
    pub fn decode(mut bytes: &[u8]) -> Result<Membership, MembershipDecodeError> {
        let mut head = take(&mut bytes, HEAD)?;
        let (version, flags) = (head.get_u8(), head.get_u8());
        if !(1..=VERSION).contains(&version) {
            return fail(format!("version {version}, this program reads up to version {VERSION}"));
        }
        let later = usize::from(head.get_u16_le()).checked_sub(HEAD);
        let (cluster, count) = (head.get_u64_le(), usize::from(head.get_u16_le()));
        if count > MAX_MEMBERS {
            return fail(format!("{count} members"));
        }
        match later {
            Some(later) => take(&mut bytes, later)?,
            None => return fail("the head is too short"),
        };
        let mut membership = Membership { cluster, ..Membership::default() };
        membership.is_joint = flags & FLAG_JOINT != 0;
        membership.auto_leave = membership.is_joint && flags & FLAG_AUTO_LEAVE != 0;
        for _ in 0..count {
            let member = Member::decode(&mut bytes)?;
            if membership.members.last().is_some_and(|before| before.id >= member.id) {
                return fail(format!("node {} is out of order", member.id));
            }
            if !membership.is_joint && !matches!(member.standing, Standing::Learner | Standing::Voter) {
                return fail(format!("node {} is {:?} outside of a change", member.id, member.standing));
            }
            membership.members.push(member);
        }
        if !bytes.is_empty() {
            return fail(format!("{} bytes follow", bytes.len()));
        }
        membership.count();
        Ok(membership)
    }
}
