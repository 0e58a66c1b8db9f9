//! `Reading`: one call of `CHANGES`, at the Redis port or from `kvctl`. It reads the options, takes
//! steps until it has changes, and shows a user only what it may see.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_protocol::command::glob::Matcher;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::resp;
use kv_protocol::command::since::DETAILS_SINCE;
use kv_protocol::slots::ShardId;
use kv_protocol::turn;
use kv_store::acl::Sight;
use kv_store::redis::{NO_SUCH_DATABASE, parse_integer};
use kv_values::feed::commands::GROUP_MARK;
use kv_values::feed::{Happening, KeyChange, Listing, Selection};

use super::cursor::Cursor;
use super::source::{CLOCK_MARGIN_MS, Start};
use super::{ChangeFeed, FeedError, Haste, Step};

/// The changes in a reply, unless the client says otherwise.
const DEFAULT_COUNT: usize = 1000;

const MAX_PATTERN_BYTES: usize = 64 << 10;

/// A wait ends after this time if the cursor has moved, or after a quarter of the retention. So a
/// reader that is never away never has an old cursor.
const REPORT_TIME: Duration = Duration::from_secs(60);

const BAD_CURSOR: &str = "BADCURSOR this is no cursor. CHANGES $ returns that of now";

const HAS_GROUPS: &str = "ERR a stream has consumer groups, which CHANGES cannot copy. \
    To go on without them, add NOGROUPS, or --no-groups for kvctl";

/// See the module's documentation.
pub struct Reading<'a> {
    feed: &'a ChangeFeed,
    timeout: Duration,
    count: usize,
    pub selection: Selection<'a>,
    /// `BLOCK`; zero waits for ever.
    pub block: Option<Duration>,
    /// `LAG`
    pub shows_lag: bool,
    /// `NOGROUPS`: the reader accepts streams without their consumer groups.
    omits_groups: bool,
    /// It passes no change that `changes` lacks, even if the fiber is cancelled.
    pub cursor: Cursor,
    pub changes: Listing,
    /// The shards that may have further changes.
    behind: BTreeSet<ShardId>,
}

impl<'a> Reading<'a> {
    /// Reads the arguments of `CHANGES`, and returns what is there without a wait. `timeout` is
    /// the limit of a request.
    ///
    /// # Errors
    /// Why the call fails.
    pub fn begin(
        feed: &'a ChangeFeed,
        arguments: &[&'a [u8]],
        sight: &Sight<'_>,
        timeout: Duration,
    ) -> Result<Reading<'a>, FeedError> {
        check_sight(sight)?;
        let (first, options) = arguments.split_first().ok_or(BAD_CURSOR)?;
        let mut reading = Reading {
            feed,
            timeout,
            count: DEFAULT_COUNT,
            selection: Selection::default(),
            block: None,
            shows_lag: false,
            omits_groups: false,
            cursor: Cursor::new(Vec::new()),
            changes: Listing::default(),
            behind: BTreeSet::new(),
        };
        reading.take_options(options)?;
        let latest = feed.source.group.clock_ms() + CLOCK_MARGIN_MS;
        let time = |text| u64::try_from(parse_integer(text)?).ok().filter(|time| *time <= latest);
        let (start, given) = match *first {
            b"$" => (None, None),
            b"-" => (Some(Start::Oldest), None),
            b"*" => (Some(Start::Copy), None),
            [b'@', text @ ..] => (
                Some(Start::Time(
                    time(text).ok_or("ERR a time is @ and milliseconds since 1970, and not in the future")?,
                )),
                None,
            ),
            text => (None, Some(Cursor::parse(text).ok_or(BAD_CURSOR)?)),
        };
        if reading.selection.database.is_some_and(|database| !sight.lists(database)) {
            return Err("NOPERM this user may not list the keys of that database".into());
        }
        let versions = &feed.source.group.versions;
        if (start.is_some() || reading.selection.values) && !versions.all_understand(DETAILS_SINCE) {
            return Err(FeedError::Refused(versions.refusal(DETAILS_SINCE)));
        }
        let deadline = time::now() + timeout;
        feed.readers.note(deadline).map_err(FeedError::Refused)?;
        reading.cursor = given.map_or_else(|| feed.first_cursor(start, deadline), Ok)?;
        reading.behind = reading.cursor.read_shards().collect();
        // A wait goes on where the first step has ended.
        let haste = if reading.block.is_some() { Haste::Hurries } else { Haste::Insists };
        loop {
            reading.step(sight, haste)?;
            let is_over = reading.block.is_some() || reading.behind.is_empty() || time::now() >= deadline;
            if is_over || !reading.changes.is_empty() {
                return Ok(reading);
            }
        }
    }

    fn take_options(&mut self, options: &[&'a [u8]]) -> Result<(), &'static str> {
        let mut words = options.iter().copied();
        while let Some(option) = words.next() {
            let mut value = || words.next().ok_or("ERR syntax error");
            let integer = |word| parse_integer(word).ok_or("ERR value is not an integer or out of range");
            match &option[..option.len().min(16)].to_ascii_lowercase()[..] {
                b"count" => self.count = usize::try_from(integer(value()?)?).unwrap_or(0),
                b"match" => self.selection.pattern = Some(value()?).filter(|pattern| *pattern != b"*"),
                b"block" => {
                    let ms = u64::try_from(integer(value()?)?).map_err(|_| "ERR timeout is negative")?;
                    self.block = Some(Duration::from_millis(ms));
                }
                b"db" => {
                    let database = u8::try_from(integer(value()?)?).ok().filter(|it| *it < DATABASES);
                    self.selection.database = Some(database.ok_or(NO_SUCH_DATABASE)?);
                }
                b"values" => self.selection.values = true,
                b"nogroups" => self.omits_groups = true,
                b"lag" => self.shows_lag = true,
                _ => return Err("ERR syntax error"),
            }
        }
        match self.selection.pattern {
            _ if self.count == 0 => Err("ERR COUNT must be greater than 0"),
            Some(pattern) if pattern.len() > MAX_PATTERN_BYTES => {
                Err("ERR the pattern is longer than 65536 bytes")
            }
            _ => Ok(()),
        }
    }

    /// Waits until there are changes, until `end`, or until the client should get a newer cursor.
    ///
    /// # Errors
    /// Why the call fails.
    pub fn wait(&mut self, sight: &Sight<'_>, end: Option<Instant>) -> Result<(), FeedError> {
        let source = &self.feed.source;
        let first = self.cursor.clone();
        let period = REPORT_TIME.min(self.feed.readers.retention / 4);
        let report_at = time::now() + period;
        let logged = source.group.replica.get().map_or(0, |replica| replica.log_position());
        loop {
            let until = end.into_iter().fold(time::now() + period / 2, Instant::min);
            let hidden = self.step(sight, Haste::Waits(until))?;
            let now = time::now();
            let must_report = self.cursor != first && (now >= report_at || source.has_logged_much(logged));
            if must_report || !self.changes.is_empty() || end.is_some_and(|end| now >= end) {
                return Ok(());
            } else if hidden > 0 {
                source.pause_after_miss(hidden, until);
            }
            self.feed.readers.note(now + self.timeout).map_err(FeedError::Refused)?;
        }
    }

    /// Takes one step. Returns the number of changes that the user may not see.
    fn step(&mut self, sight: &Sight<'_>, haste: Haste) -> Result<usize, FeedError> {
        let before =
            Step { changes: Listing::default(), cursor: self.cursor.clone(), behind: self.behind.clone() };
        let deadline = time::now() + self.timeout;
        let Step { changes, cursor, behind } =
            self.feed.step(before, self.selection, self.count, haste, deadline)?;
        let count = changes.len();
        self.changes = visible(changes, self.selection, self.omits_groups, sight)?;
        self.cursor = cursor;
        self.behind = behind;
        Ok(count - self.changes.len())
    }

    /// Applies the rights that a user has after a wait.
    ///
    /// # Errors
    /// The user cannot follow these changes.
    pub fn restrict(&mut self, sight: &Sight<'_>) -> Result<(), FeedError> {
        check_sight(sight)?;
        self.changes = visible(std::mem::take(&mut self.changes), self.selection, self.omits_groups, sight)?;
        Ok(())
    }

    /// The milliseconds by which the cursor is behind, or -1 until its first copy is complete.
    pub fn lag_ms(&self) -> i64 {
        let now = self.feed.source.group.clock_ms();
        let mut lag = 0;
        for position in self.cursor.positions.iter().filter(|it| self.behind.contains(&it.shard)) {
            match (position.copy, position.point.time) {
                (1.., _) => return -1,
                (0, 0) => lag = lag.max(1),
                (0, time) => lag = lag.max(now.saturating_sub(time).max(1)),
            }
        }
        lag.cast_signed()
    }
}

fn check_sight(sight: &Sight<'_>) -> Result<(), FeedError> {
    sight.check_listing().map_err(|reason| FeedError::Invalid(format!("NOPERM {reason}")))
}

/// Returns the changes that a user may see, and with them only the values that it may read.
fn visible(
    changes: Listing,
    selection: Selection<'_>,
    omits_groups: bool,
    sight: &Sight<'_>,
) -> Result<Listing, FeedError> {
    let mut has_marks = false;
    let mut matcher = Matcher::default();
    // A node of 0.6.0 lists all databases.
    let keeps_all = sight.shows_all_values() && selection.database.is_none();
    let mut visible = Listing::default();
    for change in turn::paced(changes.iter().filter(|_| selection.values || !keeps_all)) {
        let KeyChange { database, key, .. } = change;
        let is_shown = keeps_all
            || selection.database.is_none_or(|own| own == database)
                && if change.happening == Happening::Flushed {
                    sight.lists(database)
                } else {
                    sight.shows(database, key)
                };
        let mut selected = database;
        let mut may_read = true;
        let mut is_marked = false;
        for words in resp::commands(change.commands.unwrap_or_default()) {
            let number = |word| parse_integer(word).unwrap_or(0) as u8;
            let can_follow = match words[..] {
                [b"SWAPDB", one, other] => {
                    sight.shows_everything() || ![one, other].iter().any(|it| sight.lists(number(it)))
                }
                _ if !is_shown => true,
                [b"UNKNOWN"] => false,
                [b"SELECT", other] => {
                    selected = number(other);
                    true
                }
                [b"COPY", from, ..] => {
                    selection.has(&mut matcher, selected, Some(from)) && sight.shows(selected, from)
                }
                _ => {
                    may_read &= keeps_all || sight.shows_value(database, key, words[0]);
                    is_marked |= is_group_mark(&words);
                    true
                }
            };
            if !can_follow {
                return Err(FeedError::Gone(
                    "the log cannot describe the next change to this reader: see the manual of CHANGES"
                        .into(),
                ));
            }
        }
        if is_marked && may_read && !omits_groups {
            return Err(HAS_GROUPS.into());
        }
        has_marks |= is_marked;
        if is_shown && !keeps_all {
            visible.push(KeyChange { commands: change.commands.filter(|_| may_read), ..change });
        }
    }
    let visible = if keeps_all { changes } else { visible };
    Ok(if has_marks { without_group_marks(&visible) } else { visible })
}

fn is_group_mark(words: &[&[u8]]) -> bool {
    matches!(words, [b"XDEL", _, GROUP_MARK])
}

fn without_group_marks(changes: &Listing) -> Listing {
    let mut rest = Listing::default();
    let mut kept = Vec::new();
    for change in turn::paced(changes.iter()) {
        kept.clear();
        for words in resp::commands(change.commands.unwrap_or_default()).filter(|it| !is_group_mark(it)) {
            resp::put(&mut kept, &words[..]);
        }
        rest.push(KeyChange { commands: change.commands.map(|_| &kept[..]), ..change });
    }
    rest
}
