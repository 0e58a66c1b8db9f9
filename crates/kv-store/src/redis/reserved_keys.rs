//! How commands read and change the [reserved keys](crate::keyspace::reserved).

use bytes::Bytes;
use kv_protocol::command::effect::Effect;

use super::{Result, WriteBatch};
use crate::keyspace::{RESERVED_DATABASE, reserved};

/// The value of a reserved key.
pub(super) fn kept(batch: &WriteBatch<'_>, key: &[u8]) -> Option<Bytes> {
    batch.get_from(RESERVED_DATABASE, key)?.value.into_string()
}

/// Sets or removes such a key.
///
/// # Errors
/// The value is too long.
pub(super) fn keep(batch: &mut WriteBatch<'_>, key: Bytes, value: Option<Bytes>) -> Result<()> {
    batch.within(RESERVED_DATABASE, |batch| match value {
        Some(value) => super::put(batch, &key, &value, 0),
        None => {
            batch.apply(Effect::Remove { database: RESERVED_DATABASE, key: &key });
            Ok(())
        }
    })
}

/// The names of one kind of such keys.
pub(super) fn names(batch: &mut WriteBatch<'_>, kind: &str) -> Vec<Bytes> {
    let prefix = reserved::key(kind, b"");
    let keys = batch.within(RESERVED_DATABASE, |batch| batch.keys(&prefix, |_| true)).unwrap_or_default();
    keys.into_iter().map(|key| key.slice(prefix.len()..)).collect()
}
