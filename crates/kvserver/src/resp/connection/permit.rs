//! Whether a client may make a request: the command, its words, and the rights of the user.

use super::{Gone, Serving};
use crate::acl::Words;
use crate::resp::access;
use crate::resp::decode::Arguments;
use crate::resp::local;
use crate::resp::reply;
use crate::resp::server::Door;
use crate::resp::subcommand;
use crate::resp::table::{self, Run, Spec};

impl Serving<'_> {
    /// Takes over what has changed about the users.
    pub(super) fn follow_users(&mut self) -> Result<(), Gone> {
        self.has_newest_users = self.door.backend.knows_users();
        let is_there = self.session.login.follow(&self.door.users(), self.has_newest_users);
        // Redis ends the connections of a user that is deleted, too.
        if is_there { Ok(()) } else { Err(Gone) }
    }

    /// Checks whether the client may make a request.
    pub(super) fn permit(&mut self, spec: &'static Spec, words: Arguments<'_>) -> Result<(), String> {
        if access::is_for_strangers(spec.name) {
            return Ok(());
        }
        if self.is_stranger() {
            return Err(access::NO_AUTH.to_owned());
        }
        if !self.has_newest_users && self.needs_newest_users(spec, words) {
            // This node does not have all changes of the users yet.
            match self.door.newest_users(self.door.config.request_timeout) {
                Ok(users) if self.session.login.follow(&users, true) && !self.is_stranger() => {
                    self.has_newest_users = true;
                }
                Ok(_) => return Err(access::NO_AUTH.to_owned()),
                Err(error) => {
                    return Err(self.moved(words, &error).unwrap_or_else(|| reply::error_text(&error)));
                }
            }
        }
        access::check_reserved(self.session.database, &words)?;
        if self.session.is_in_transaction() {
            subcommand::check(spec, &words)?;
        }
        if self.session.is_in_transaction() && spec.flags.contains(&"no_multi") {
            return Err("ERR Command not allowed inside a transaction".to_owned());
        }
        if self.session.is_in_transaction() && local::changes_users(words) {
            return Err(local::NOT_IN_TRANSACTION.to_owned());
        }
        if self.session.is_in_transaction() && local::changes_replies(words) {
            return Err(local::NO_REPLY_IN_TRANSACTION.to_owned());
        }
        self.session.login.check(&words).map_err(|denied| {
            let context = if self.session.is_in_transaction() { "multi" } else { "toplevel" };
            local::note_refusal(self.door, self.connection, context, &self.session.login, &denied);
            access::refusal(&denied)
        })?;
        let reaches_keys =
            || ["readonly", "write", "skip_monitor"].iter().any(|flag| spec.flags.contains(flag));
        if self.session.is_monitor && reaches_keys() {
            return Err("ERR Replica can't interact with the keyspace".to_owned());
        }
        Ok(())
    }

    /// Whether a request must be judged by the users of the cluster, and not by those of a node
    /// that is behind. What the connection answers itself works without them, unless it shows or
    /// changes what belongs to others.
    fn needs_newest_users(&self, spec: &Spec, words: Arguments<'_>) -> bool {
        match spec.run {
            // They tell why a node is behind.
            Run::Local(_) if matches!(spec.name, "info" | "role") => false,
            Run::Local(_) => access::is_dangerous(&words) && !self.door.knew_users(),
            _ => true,
        }
    }
}

/// The row of a command, or the error for one that is not there or has too few or too many words.
pub(super) fn find(door: &Door, words: Arguments<'_>) -> Result<(usize, &'static Spec), String> {
    let Some((place, spec)) = table::find(words.get(0)) else {
        door.metrics.unknown.increment();
        return Err(unknown_command(words));
    };
    if let Err(error) = check_count(spec, &words) {
        door.metrics.requests[place].increment();
        return Err(error);
    }
    Ok((place, spec))
}

/// Checks the number of words of a request, and its subcommand.
pub(in crate::resp) fn check_count(spec: &'static Spec, words: &impl Words) -> Result<(), String> {
    if !spec.fits(words.count()) {
        return Err(format!("ERR wrong number of arguments for '{}' command", spec.name));
    }
    // Other commands check their subcommands themselves, and explain those that are not supported.
    if matches!(spec.name, "script" | "function") { subcommand::check(spec, words) } else { Ok(()) }
}

/// Redis' words for a command that is not there. Clients look for "unknown command" to learn what a
/// server can do.
fn unknown_command(words: Arguments<'_>) -> String {
    const SHOWN: usize = 128;
    // Redis shows words as C strings: they end with the first zero.
    let show = |word: &[u8]| {
        let word = word.split(|byte| *byte == 0).next().unwrap_or_default();
        String::from_utf8_lossy(&word[..word.len().min(SHOWN)]).into_owned()
    };
    let mut message = format!("ERR unknown command '{}', with args beginning with: ", show(words.get(0)));
    let mut left = SHOWN;
    for word in words.tail(1) {
        if left == 0 {
            break;
        }
        let word = &word[..word.len().min(left)];
        left -= word.len().max(1);
        message.push_str(&format!("'{}' ", show(word)));
    }
    message
}
