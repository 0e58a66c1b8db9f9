//! The commands of transactions. The connection queues the others, see `resp/local/transaction.rs`.

use super::spec::*;
use super::{Local, Reply, Result, Words, WriteBatch};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    const QUICK: u32 = NOSCRIPT | ALWAYS | FAST | ALLOW_BUSY;
    family("transactions", "transaction", [
        local("multi", Local::Multi).flags(QUICK | NOT_QUEUED).doc("Begins a transaction."),
        row("exec", Run::Exec).flags(NOSCRIPT | ALWAYS | SKIP_SLOWLOG | NOT_QUEUED)
            .doc("Executes the commands queued since MULTI atomically.")
            .differs("A transaction is discarded and changes nothing if it would pass `max_memory`, if its replies exceed 64 MiB, if it copies more than 2 GiB, or if it changes more than twice `max_command_bytes`."),
        local("discard", Local::Discard).flags(QUICK | NOT_QUEUED).doc("Discards the commands queued since MULTI."),
        row("watch key...", Run::Watch).keys(1, -1, 1, RO).flags(QUICK | NOT_QUEUED)
            .doc("Makes the next EXEC fail if one of these keys changes before.")
            .differs("If the node cannot tell whether a key has changed, `EXEC` gets `EXECABORT`: see [transactions](../develop/from-redis.md#transactions)."),
        local("unwatch", Local::Unwatch).flags(QUICK).doc("Forgets the watched keys."),
        read("revision key", revision).key(1, RO).flags(INTERNAL),
    ])
}

/// Returns the tokens of keys, which a transaction checks later.
pub(super) fn watch(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let revisions = words.tail(1).iter().map(|key| {
        batch.pass_key();
        // EXEC could not name a longer one.
        batch.check(key, 0)?;
        Ok(Reply::Integer(batch.watch_token(batch.database(), key) as i64))
    });
    Ok(Reply::Array(revisions.collect::<Result<_>>()?))
}

/// Returns the entry of the log that has set a key last, 0 if the key does not exist.
fn revision(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    Ok(Reply::Integer(batch.set_at(words.get(1)) as i64))
}
