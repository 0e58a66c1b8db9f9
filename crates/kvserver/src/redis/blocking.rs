//! What follows from the flag `BLOCKING` of a row: how long its client waits, and for what.
//!
//! The function of such a command returns null if it finds nothing, and that is its reply in a
//! transaction or a script. Otherwise the leader keeps the command, and executes it again when one
//! of its keys changes: see `group/presence.rs`.

use std::time::Duration;

use bytes::Bytes;

use super::number::parse_double;
use super::spec::*;
use super::{Draft, Result, Words, find, streams};
use crate::command::since::TYPES_SINCE;
use crate::keyspace::contents::Item;
use crate::value::{Kind, Value};

/// The commands with which nodes register their clients at the leader.
pub(crate) const AWAIT: &str = "await";
pub(crate) const PRESENCE: &str = "presence";

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    let own = |line| row(line, Run::Write(|_, _| Err("ERR only nodes send this command".into()))).flags(INTERNAL | NOSCRIPT);
    family("server", "", TYPES_SINCE, [
        own("await lease ticket since command [arg...]").executes(4),
        own("presence subcommand number number [arg...]"),
    ])
}

/// Longest timeout. A longer one is the same as none.
const MAX_TIMEOUT: Duration = Duration::from_secs(10 * 366 * 24 * 3600);

/// What a blocked client needs of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Wanted {
    Element,
    Member,
    /// `XREAD`
    Entries,
    /// `XREADGROUP`, which also ends when its group is gone.
    Group,
}

impl Wanted {
    pub(crate) const ALL: [Wanted; 4] = [Wanted::Element, Wanted::Member, Wanted::Entries, Wanted::Group];

    /// Whether the client is to try again if its key holds this.
    pub(crate) fn wakes(self, item: Option<&Item>) -> bool {
        let has =
            |kind| matches!(item, Some(Item { value: Value::Collection(own), .. }) if own.kind() == kind);
        match self {
            Wanted::Element => has(Kind::List),
            Wanted::Member => has(Kind::SortedSet),
            Wanted::Entries => has(Kind::Stream),
            Wanted::Group => true,
        }
    }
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
pub(crate) fn patience(spec: &Spec, words: &[Bytes]) -> Option<Duration> {
    let time = match spec.name {
        _ if spec.is_in("stream") => {
            Duration::from_millis(streams::Request::parse(Words(words)).ok()?.timeout?)
        }
        "blmpop" | "bzmpop" => timeout(&words[1]).ok()?,
        _ => timeout(words.last()?).ok()?,
    };
    Some(if time > MAX_TIMEOUT { Duration::ZERO } else { time })
}

/// Returns the places of the keys that a request waits for. `None` if its command never waits.
pub(crate) fn keys(words: &[Bytes]) -> Option<Vec<(usize, Wanted)>> {
    let spec = find(&words).filter(|spec| spec.has(BLOCKING))?;
    let wanted = match spec.group {
        "list" => Wanted::Element,
        "stream" if spec.writes() => Wanted::Group,
        "stream" => Wanted::Entries,
        _ => Wanted::Member,
    };
    Some(
        spec.keys_of(&words)
            .filter(|(_, uses)| uses & ACCESS != 0)
            .map(|(place, _)| (place, wanted))
            .collect(),
    )
}

/// Returns words that mean later what `words` mean now.
pub(crate) fn pinned(draft: &Draft<'_>, words: &[Bytes]) -> Vec<Bytes> {
    let is_read = words[0].eq_ignore_ascii_case(b"xread");
    is_read.then(|| streams::pinned(draft, Words(words)).ok()).flatten().unwrap_or_else(|| words.to_vec())
}
