//! What follows from the flag `BLOCKING` of a row: how long its client waits, and for what.
//!
//! The function of such a command returns null if it finds nothing, and that is its reply in a
//! transaction or a script. Otherwise the leader keeps the command, and executes it again when one
//! of its keys changes: see `group/presence/`.

use std::time::Duration;

use bytes::Bytes;
use kv_protocol::command::program::{decode_replies_with, encode_replies_with};
use kv_protocol::command::reply::Types;
use kv_protocol::command::{Call, Reply};
use kv_protocol::turn;

use super::number::parse_double;
use super::spec::*;
pub use super::streams::checkpoints;
use super::wanted::Needed;
pub use super::wanted::Wanted;
use kv_values::value::stream::{Id, Stream};
use kv_values::value::{Collection, Kind, Pace, Value};

use super::{Result, Words, WriteBatch, borrow, streams};
use crate::keyspace::contents::Item;

/// The commands with which nodes register their clients at the leader.
pub const AWAIT: &str = "await";
pub const PRESENCE: &str = "presence";
pub const GIVE_BACK: &str = "giveback";

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    let own = |line| row(line, Run::Write(|_, _| Err("ERR only nodes send this command".into()))).flags(INTERNAL | NOSCRIPT);
    family("server", "", [
        own("await lease ticket since command [arg...]").executes(4),
        own("giveback lease ticket reply command [arg...]").flags(ADMIN).executes(4),
        own("presence subcommand number number [arg...]"),
    ])
}

/// Longest timeout. A longer one is the same as none.
const MAX_TIMEOUT: Duration = Duration::from_secs(10 * 366 * 24 * 3600);

/// What a key has for its blocked clients.
#[derive(Clone, Copy, Debug)]
pub enum Supply {
    /// Each goes to one client.
    Elements(usize),
    /// A reply that changes nothing.
    Reply,
}

impl Wanted {
    pub fn supply(&self, item: Option<&Item>, after: Id) -> Supply {
        let of_kind = |kind| match item {
            Some(Item { value: Value::Collection(own), .. }) if own.kind() == kind => Some(own),
            _ => None,
        };
        let stream = of_kind(Kind::Stream).map(Stream);
        let entries =
            |after: Id| stream.zip(after.next()).map_or(0, |(it, first)| it.ranks(first, Id::MAX).len());
        match self {
            Wanted::Element => Supply::Elements(of_kind(Kind::List).map_or(0, Collection::len)),
            Wanted::Member => Supply::Elements(of_kind(Kind::SortedSet).map_or(0, Collection::len)),
            Wanted::Entries if entries(after) == 0 => Supply::Elements(0),
            Wanted::Entries => Supply::Reply,
            Wanted::Group(name) => match stream.and_then(|stream| stream.group(name)) {
                Some(group) => Supply::Elements(entries(group.last_delivered)),
                None => Supply::Reply,
            },
        }
    }
}

/// Returns a subcommand of `PRESENCE`.
pub fn presence(name: &'static str, arguments: impl IntoIterator<Item = Bytes>) -> Call {
    Call { database: 0, words: [PRESENCE.into(), name.into()].into_iter().chain(arguments).collect() }
}

/// The form that the reply to a blocked client has in the log. The reply is the last of the
/// `parts`. Before it stands the [source](super::give_back::Source) of its elements, if it has one.
pub fn encode_reply(parts: &[Reply]) -> Bytes {
    encode_replies_with(parts, Types::All)
}

/// Returns the parts of [`encode_reply`]. There is at least one.
pub fn decode_reply(bytes: Bytes) -> Option<Vec<Reply>> {
    decode_replies_with(bytes, Types::All).ok().filter(|parts| !parts.is_empty())
}

/// Reads a timeout in seconds. Zero is for ever.
pub(super) fn timeout(word: &[u8]) -> Result<Duration> {
    let milliseconds =
        (parse_double(word).ok_or("ERR timeout is not a float or out of range")? * 1000.0).ceil();
    match milliseconds {
        ..0.0 => Err("ERR timeout is negative".into()),
        9e18.. => Err("ERR timeout is out of range".into()),
        _ => Ok(Duration::from_millis(milliseconds as u64)),
    }
}

/// Returns how long the client of a checked request waits; [`Duration::ZERO`] is for ever. `None`
/// if it does not wait.
pub fn timeout_of(spec: &Spec, words: &[&[u8]]) -> Option<Duration> {
    let time = match spec.name {
        _ if spec.group == "stream" => {
            Duration::from_millis(streams::Request::parse(Words(words)).ok()?.timeout?)
        }
        "blmpop" | "bzmpop" => timeout(words[1]).ok()?,
        _ => timeout(words.last()?).ok()?,
    };
    Some(if time > MAX_TIMEOUT { Duration::ZERO } else { time })
}

/// Returns after how long a blocked client must ask again though no key has changed: pending
/// entries become idle enough for `XREADGROUP` with `CLAIM`.
pub fn period_of(spec: &Spec, words: &[&[u8]]) -> Option<Duration> {
    const PERIODS_MS: [u64; 2] = [50, 1000];
    let request = spec.is_in("stream").then(|| streams::Request::parse(Words(words)).ok())??;
    Some(Duration::from_millis((request.least_idle? / 4).clamp(PERIODS_MS[0], PERIODS_MS[1])))
}

/// Returns the row of a blocking command with the right number of words.
pub fn find(words: &[&[u8]]) -> Option<&'static Spec> {
    super::find(&words).filter(|spec| spec.has(BLOCKING) && spec.check(&words).is_ok())
}

/// Returns what a [`pinned`] request with the row `spec` waits for, each once. The keys may share
/// the memory of `words`. It may yield.
pub fn needs(spec: &Spec, words: &[Bytes]) -> Needed {
    let mut needed = Needed::new();
    if spec.group == "stream" {
        let words = borrow(words);
        needed = streams::Request::parse(Words(&words)).ok().and_then(|it| it.needs()).unwrap_or_default();
    } else {
        let wanted = if spec.group == "list" { Wanted::Element } else { Wanted::Member };
        for (index, _) in turn::paced(spec.keys_of(&words)).filter(|(_, uses)| uses & ACCESS != 0) {
            needed.push((words[index].clone(), wanted.clone(), Id::ZERO));
        }
    }
    if turn::is_short(needed.len()) {
        needed.sort_unstable();
    } else {
        Pace::sort_in_turns(&mut needed, Ord::cmp);
    }
    needed.dedup_by(|later, first| later.0 == first.0 && later.1 == first.1);
    needed
}

/// Returns the keys that a request waits for.
pub fn awaited_keys(words: &[Bytes]) -> impl Iterator<Item = Bytes> + use<> {
    find(&borrow(words)).map(|spec| needs(spec, words)).into_iter().flatten().map(|(key, ..)| key)
}

/// Whether a command is one with which consumers do their work. It gives no reader of a stream
/// anything new, however many groups wait there.
pub fn only_consumes(words: &[impl AsRef<[u8]>]) -> bool {
    let is = |name: &str| words.first().is_some_and(|own| own.as_ref().eq_ignore_ascii_case(name.as_bytes()));
    [AWAIT, "xreadgroup", "xack", "xclaim", "xautoclaim"].into_iter().any(is)
}

/// Whether a command gives nobody the elements of a list or a sorted set that it removes.
pub fn only_discards(words: &[Bytes]) -> bool {
    const NAMES: &str = "del unlink flushdb flushall set expire pexpire expireat pexpireat lpush rpush ltrim \
        lrem zadd zrem zremrangebyrank zremrangebyscore zremrangebylex";
    words.first().is_some_and(|own| NAMES.split(' ').any(|name| own.eq_ignore_ascii_case(name.as_bytes())))
}

/// Returns words that mean later what `words` mean now, unless these do so themselves.
pub fn pinned(batch: &WriteBatch<'_>, words: &[&[u8]]) -> Option<Vec<Bytes>> {
    let is_read = words.first().is_some_and(|name| name.eq_ignore_ascii_case(b"xread"));
    is_read.then(|| streams::pinned(batch, Words(words)).ok()).flatten()
}

/// Returns copies of words that share one allocation.
pub fn copy_words(words: &[&[u8]]) -> Vec<Bytes> {
    let mut all = Bytes::from(words.concat());
    words.iter().map(|word| all.split_to(word.len())).collect()
}
