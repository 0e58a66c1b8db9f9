//! One round: the transaction that makes one state of the store into a later one. So a replica
//! only ever shows states that the store has had.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use bytes::Bytes;
use kv_protocol::command::effect::Effect;

use super::commands::{Commands, text};
use super::values::{self, Key};
use kv_store::keyspace::capture::Changed;
use kv_store::keyspace::reserved::{self, LIBRARY};
use kv_store::keyspace::{Pin, is_hidden};

/// Writes the round from `old`, which the replica has, to `new`.
///
/// # Errors
/// Those of `commands`.
pub fn write_round(
    commands: &mut Commands<impl Write>,
    old: &Pin,
    new: &Pin,
    mut changed: Changed,
) -> io::Result<()> {
    commands.put(&[b"MULTI"])?;
    // In these databases, `old` says nothing about what the replica has.
    let mut flushed = BTreeSet::new();
    let mut swapped = BTreeSet::new();
    for effect in std::mem::take(&mut changed.databases) {
        if let Effect::Swap { one, other } = effect {
            commands.put(&[b"SWAPDB", &text(one), &text(other)])?;
            swapped.extend([one, other]);
        } else if let Effect::Flush { database } = effect {
            commands.select(database)?;
            commands.put(&[b"FLUSHDB", b"ASYNC"])?;
            flushed.insert(database);
        }
    }
    let mut effects: BTreeMap<(u8, Bytes), Vec<Effect>> = BTreeMap::new();
    for effect in std::mem::take(&mut changed.effects) {
        let (database, key) = effect.key().expect("only effects with a key are noted");
        effects.entry((database, key.clone())).or_default().push(effect);
    }
    let mut postponed = Vec::new();
    for (database, name) in changed.into_keys() {
        if is_hidden(database, &name) {
            write_library(commands, old, new, (database, &name))?;
            continue;
        }
        let is_known = !flushed.contains(&database) && !swapped.contains(&database);
        let effects = effects.remove(&(database, name.clone())).unwrap_or_default();
        // A key may have changed before a swap, or after it.
        let databases = if swapped.contains(&database) { swapped.clone() } else { [database].into() };
        for database in databases.into_iter().filter(|database| !is_hidden(*database, &name)) {
            let before = old.stored(database, &name).filter(|item| is_known && item.lasts(old.time()));
            let key = Key { database, name: name.clone() };
            let after = new.item(database, &name);
            postponed.extend(values::write(
                commands,
                key,
                before.map(|it| (it, &effects[..])),
                after,
                new.time(),
            )?);
        }
    }
    commands.put(&[b"EXEC"])?;
    // A replica that does not know the command would discard the whole transaction.
    postponed.iter().try_for_each(|fields| fields.write(commands))
}

fn write_library(
    commands: &mut Commands<impl Write>,
    old: &Pin,
    new: &Pin,
    (database, key): (u8, &Bytes),
) -> io::Result<()> {
    let name = reserved::name(LIBRARY, key).expect("no other hidden key is noted");
    match new.item(database, key).and_then(|item| item.value.into_string()) {
        Some(code) => commands.put(&[b"FUNCTION", b"LOAD", b"REPLACE", &code]),
        None if old.item(database, key).is_some() => commands.put(&[b"FUNCTION", b"DELETE", name]),
        None => Ok(()),
    }
}
