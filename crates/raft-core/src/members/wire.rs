//! Questions and replies as bytes. A number is a little-endian `u64`. A list, a text and a struct
//! begin with their length. So a later release may add fields to the end of a struct.

use bytes::{Buf, BufMut};

use super::facts::{Data, Holds, NodeInfo, Question, Reply, StandIn, Zone};
use super::start::Start;
use crate::core::{EntryId, Membership, NodeId};

pub(crate) trait Field: Sized {
    fn put(&self, out: &mut Vec<u8>);

    /// Reads from the beginning of `bytes`. `None` if they are no such value.
    fn take(bytes: &mut &[u8]) -> Option<Self>;

    fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.put(&mut out);
        out
    }
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.put_u64_le(bytes.len() as u64);
    out.put_slice(bytes);
}

fn take_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u64::take(bytes)?.try_into().ok()?;
    bytes.split_off(..length)
}

macro_rules! values {
    ($($type:ty: |$it:ident, $out:ident| $put:expr, |$bytes:ident| $take:expr;)*) => {$(
        impl Field for $type {
            fn put(&self, $out: &mut Vec<u8>) {
                let $it = self;
                $put;
            }

            fn take($bytes: &mut &[u8]) -> Option<$type> {
                $take
            }
        }
    )*};
}

values! {
    u64: |it, out| out.put_u64_le(*it), |bytes| bytes.try_get_u64_le().ok();
    u16: |it, out| u64::from(*it).put(out), |bytes| u64::take(bytes)?.try_into().ok();
    bool: |it, out| u64::from(*it).put(out), |bytes| Some(u64::take(bytes)? != 0);
    NodeId: |it, out| it.0.put(out), |bytes| u64::take(bytes).map(NodeId);
    String: |it, out| put_bytes(it.as_bytes(), out), |bytes| String::from_utf8(take_bytes(bytes)?.to_vec()).ok();
    Membership: |it, out| put_bytes(&it.encode(), out), |bytes| Membership::decode(take_bytes(bytes)?).ok();
    Start: |it, out| put_bytes(&it.encode(), out), |bytes| Start::decode(take_bytes(bytes)?);
    Holds: |it, out| (*it == Holds::Damage, it.data().cloned()).put(out), |bytes| Some(match Field::take(bytes)? {
        (_, Some(data)) => Holds::Data(Box::new(data)),
        (true, None) => Holds::Damage,
        (false, None) => Holds::Nothing,
    });
}

macro_rules! structs {
    ($($type:ident { $($field:ident),* })*) => {values! {$(
        $type: |it, out| put_bytes(&[$(it.$field.to_bytes()),*].concat(), out), |bytes| {
            let mut fields = take_bytes(bytes)?;
            Some($type { $($field: Field::take(&mut fields)?),* })
        };
    )*}};
}

structs! {
    EntryId { term, index }
    Zone { name, is_preferred }
    StandIn { node, former, incarnation, survivor, last }
    Data {
        cluster, ancestors, founders, members, addresses, term, leader, last, remembers, stand_ins, start,
        earlier_starts, true_incarnations_since
    }
    NodeInfo { id, name, addresses, incarnation, application, is_forced, configured, zone, is_witness, holds }
    Question { start, caller }
    Reply { node, is_outdated }
}

impl<T: Field> Field for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.len() as u64);
        self.iter().for_each(|item| item.put(out));
    }

    fn take(bytes: &mut &[u8]) -> Option<Vec<T>> {
        // Collecting options reserves no memory for the claimed length.
        (0..u64::take(bytes)?).map(|_| T::take(bytes)).collect()
    }
}

impl<T: Field> Field for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        self.iter().for_each(|item| item.put(out));
    }

    fn take(bytes: &mut &[u8]) -> Option<Option<T>> {
        if bool::take(bytes)? { T::take(bytes).map(Some) } else { Some(None) }
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(bytes: &mut &[u8]) -> Option<(A, B)> {
        Some((A::take(bytes)?, B::take(bytes)?))
    }
}
