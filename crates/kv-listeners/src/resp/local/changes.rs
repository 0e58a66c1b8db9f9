//! `CHANGES`: the changes of keys after a cursor. [`ChangeFeed`] finds them, and
//! `connection/changes.rs` waits for them.

use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_node::changes::{ChangeFeed, Cursor, FeedError, Wanted};
use kv_protocol::command::reserved::READERS_SETTING;
use kv_store::acl::{Sight, User};
use kv_store::keyspace::{Happening, Listing};

use super::{Context, integer, lower};
use crate::resp::decode::Arguments;
use crate::resp::encode::Output;
use crate::resp::error_line::ErrorLine;
use crate::resp::state::ServerState;

/// The changes in a reply, unless the client says otherwise.
const DEFAULT_COUNT: usize = 1000;

const MAX_PATTERN_BYTES: usize = 64 << 10;

/// One call of `CHANGES`, and how far it has come.
pub(in crate::resp) struct Reading<'a> {
    server: &'a ServerState,
    feed: &'a ChangeFeed,
    count: usize,
    pattern: Option<&'a [u8]>,
    /// `BLOCK`; zero waits for ever.
    pub(in crate::resp) block: Option<Duration>,
    cursor: Cursor,
    pub(in crate::resp) changes: Listing,
}

impl<'a> Reading<'a> {
    /// # Errors
    /// The line for the client.
    pub(in crate::resp) fn begin(
        server: &'a ServerState,
        words: Arguments<'a>,
        user: &User,
    ) -> Result<Reading<'a>, ErrorLine> {
        sight(server, user)?;
        let (mut count, mut pattern, mut block) = (DEFAULT_COUNT, None, None);
        for index in (2..words.len()).step_by(2) {
            let value = words.tail(index + 1).next().ok_or("ERR syntax error")?;
            match &*lower(words, index) {
                "count" => count = usize::try_from(integer(value)?).unwrap_or(0),
                "match" => pattern = Some(value).filter(|pattern| *pattern != b"*"),
                "block" => {
                    block = Some(u64::try_from(integer(value)?).map_err(|_| "ERR timeout is negative")?)
                }
                _ => return Err("ERR syntax error".into()),
            }
        }
        if count == 0 {
            return Err("ERR COUNT must be greater than 0".into());
        } else if pattern.is_some_and(|pattern| pattern.len() > MAX_PATTERN_BYTES) {
            return Err(format!("ERR the pattern is longer than {MAX_PATTERN_BYTES} bytes").into());
        }
        let given = match words.get(1) {
            b"$" => None,
            text => Some(
                Cursor::parse(text).ok_or("BADCURSOR this is no cursor. CHANGES $ returns that of now")?,
            ),
        };
        let feed = server.node.change_feed();
        let deadline = time::now() + server.timeouts.request();
        let cursor = match given {
            Some(cursor) => cursor,
            None => {
                // From this entry on all nodes keep the whole history, also when they replay it.
                if server.node.store().view().setting(READERS_SETTING).is_none() {
                    server.node.keep_settings(&[(READERS_SETTING, 1)], deadline)?;
                }
                feed.cursor_of_now(deadline).map_err(line)?
            }
        };
        let block = block.map(Duration::from_millis);
        Ok(Reading { server, feed, count, pattern, block, cursor, changes: Listing::default() })
    }

    /// Reads until there are changes that `user` may see. Unless it `waits`, it also ends when
    /// there are no more. The fiber may be cancelled meanwhile: the cursor passes no change that
    /// [`Reading::changes`] lacks.
    ///
    /// # Errors
    /// The line for the client.
    pub(in crate::resp) fn read(&mut self, user: &User, waits: bool) -> Result<(), ErrorLine> {
        let deadline = || time::now() + self.server.timeouts.request();
        let end: Instant = deadline();
        let mut is_at_end = waits;
        let sight = sight(self.server, user)?;
        loop {
            let wanted = Wanted { count: self.count, pattern: self.pattern, waits: is_at_end };
            let step = self.feed.step(&self.cursor, wanted, deadline()).map_err(line)?;
            self.changes = visible(step.changes, &sight);
            self.cursor = step.cursor;
            is_at_end = step.is_at_end;
            if !self.changes.is_empty() || !waits && (is_at_end || time::now() >= end) {
                return Ok(());
            }
        }
    }

    /// Writes the reply for `user`, whose rights may have changed during a wait.
    pub(in crate::resp) fn reply(self, user: &User, out: &mut Output) {
        let changes = match sight(self.server, user) {
            Ok(sight) => visible(self.changes, &sight),
            Err(error) => return out.error(&error),
        };
        out.array(2);
        out.bulk(self.cursor.to_string().as_bytes());
        out.array(changes.len());
        for change in changes.iter() {
            out.raw(b"*4\r\n");
            out.count(change.revision);
            out.count(change.database.into());
            out.bulk(change.key);
            out.bulk(change.happening.as_str().as_bytes());
        }
    }
}

/// Executes `CHANGES` in a transaction, where it does not wait.
pub(super) fn execute(context: &mut Context<'_>, words: Arguments<'_>) {
    let user = context.session.login.rights();
    match Reading::begin(context.server, words, &user).and_then(|mut it| it.read(&user, false).map(|()| it)) {
        Ok(reading) => reading.reply(&user, context.out),
        Err(line) => context.reply_error(&line),
    }
}

/// Returns what a user may see, or the error for one that may list no keys.
pub(super) fn sight<'a>(server: &ServerState, user: &'a User) -> Result<Sight<'a>, String> {
    let sight = Sight::of(user, &server.renames);
    sight.check_listing().map_err(|reason| format!("NOPERM {reason}"))?;
    Ok(sight)
}

fn visible(changes: Listing, sight: &Sight<'_>) -> Listing {
    if sight.shows_everything() {
        return changes;
    }
    let mut visible = Listing::default();
    for change in kv_protocol::turn::paced(changes.iter()) {
        let is_shown = match change.happening {
            Happening::Flushed => sight.lists(change.database),
            _ => sight.shows(change.database, change.key),
        };
        if is_shown {
            visible.push(change);
        }
    }
    visible
}

fn line(error: FeedError) -> ErrorLine {
    const ADVICE: &str = "Take a new cursor with CHANGES $, and read the keys again";
    match error {
        FeedError::Gone(reason) => format!("HISTORYGONE {reason}. {ADVICE}").into(),
        FeedError::OtherCluster => {
            format!("WRONGCLUSTER the cursor is from another cluster, or from before a recovery. {ADVICE}")
                .into()
        }
        FeedError::Refused(error) => error.into(),
    }
}
