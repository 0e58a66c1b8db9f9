//! A state of the store as an RDB file.

use std::io::{self, Write};

use bytes::Bytes;
use kv_protocol::command::program::DATABASES;
use kv_protocol::slots::{Slots, slot};
use kv_values::rdb::{self, Report, Target, Writer};

use super::commands::Commands;
use super::values::{self, Key, Postponed};
use kv_store::keyspace::reserved::{self, LIBRARY};
use kv_store::keyspace::{Item, Pin, is_hidden};

/// Bytes of keys and values that are gathered at a time.
const PART_BYTES: usize = 256 << 10;

/// Keys that a pass without output looks at before it lets other fibers run.
const KEYS_PER_TURN: usize = 1024;

/// What a replica gets as commands after its file, because no file brings it to all servers.
#[derive(Default)]
pub struct Remainder {
    disputed: Vec<(Key, Item)>,
    postponed: Vec<Postponed>,
}

impl Remainder {
    /// # Errors
    /// Those of `commands`.
    pub fn write(self, commands: &mut Commands<impl Write>) -> io::Result<()> {
        for (key, item) in self.disputed {
            values::write(commands, key, None, Some(item), 0)?.map_or(Ok(()), |rest| rest.write(commands))?;
        }
        self.postponed.iter().try_for_each(|fields| fields.write(commands))
    }
}

/// Writes the functions, and with `has_keys` the keys. A shard writes the keys of its slots, and
/// marks the file. If `target` would lose functions or TTLs of fields, the file is for the oldest
/// later release that has them.
///
/// # Errors
/// Those of `out`.
pub fn write_snapshot(pin: &Pin, out: impl Write, target: Target, has_keys: bool) -> io::Result<Report> {
    let later = target.with_all_features();
    let needs_later = later != target && would_lose(pin, target, has_keys)?;
    let mut writer = Writer::new(out, if needs_later { later } else { target })?;
    if has_keys && pin.routes().is_some_and(|routes| routes.own.slots != Slots::all()) {
        writer.mark_as_shard()?;
    }
    write(pin, writer, |_, _, _| has_keys)
}

/// Writes the state that append-only files have made. With `is_shard`, they are those of one master
/// of a Redis Cluster.
pub fn write_replayed(pin: &Pin, out: impl Write, is_shard: bool) -> io::Result<()> {
    let mut writer = Writer::new(out, Target::REDIS_8)?;
    if is_shard {
        writer.mark_as_shard()?;
    }
    write(pin, writer, |_, _, _| true).map(drop)
}

/// Returns whether the state has something that a file for `target` cannot hold.
fn would_lose(pin: &Pin, target: Target, has_keys: bool) -> io::Result<bool> {
    let mut keys = 0_usize;
    let report = write(pin, Writer::new(io::sink(), target)?, |_, _, item| {
        keys += 1;
        if keys.is_multiple_of(KEYS_PER_TURN) {
            fiber_runtime::yield_now();
        }
        has_keys && item.value.next_expiry() != 0
    })?;
    Ok(!report.losses().is_empty())
}

/// Writes a file that Redis 7.0, all later ones and Valkey load.
///
/// # Errors
/// Those of `out`.
pub fn write_for_replica(pin: &Pin, out: impl Write) -> io::Result<Remainder> {
    let mut remainder = Remainder::default();
    write(pin, Writer::new(out, Target::REDIS_7)?, |database, name, item| {
        let key = Key { database, name: name.clone() };
        let is_disputed = rdb::is_disputed(&item.value);
        if is_disputed {
            remainder.disputed.push((key, item.clone()));
        } else {
            remainder.postponed.extend(Postponed::of(key, item.value.clone(), None));
        }
        !is_disputed
    })?;
    Ok(remainder)
}

fn write(
    pin: &Pin,
    mut writer: Writer<impl Write>,
    mut includes: impl FnMut(u8, &Bytes, &Item) -> bool,
) -> io::Result<Report> {
    let routes = pin.routes();
    for database in 0..DATABASES {
        let mut next = Some(0);
        while let Some(from) = next {
            let keys;
            (keys, next) = pin.data_from(database, from, PART_BYTES);
            for (name, _, item) in keys {
                let Some(item) = item.at(pin.time()) else { continue };
                if is_hidden(database, &name) {
                    let code = reserved::name(LIBRARY, &name).and(item.value.string());
                    code.map_or(Ok(()), |code| writer.library(&code))?;
                } else if routes.as_ref().is_none_or(|it| it.own.slots.contains(slot(&name)))
                    && includes(database, &name, &item)
                {
                    writer.key(database, &name, &item.value, Some(item.deadline).filter(|it| *it != 0))?;
                }
            }
        }
    }
    writer.finish().map(|(_, report)| report)
}
