//! `ACL`: the users of the cluster, and what this node has refused them.

use std::sync::atomic::Ordering;

use kv_config::stored::CHANNELS_SETTING;
use kv_process::runtime::date::unix_time;
use kv_protocol::command::Error;
use kv_protocol::secret::random_bytes;
use kv_store::acl::{DefaultChannels, Denied, Directory, User};
use kv_store::redis::spec::{INTERNAL, MISSING};
use kv_store::redis::{self, Acl, too_many_arguments};

use super::config::await_settings;
use super::connections::describe;
use super::{Context, Session, lower, moved};
use crate::listener::Connection;
use crate::resp::access::Login;
use crate::resp::client::Client;
use crate::resp::decode::Arguments;
use crate::resp::denials::Entry;
use crate::resp::encode::Output;
use crate::resp::error_line::ErrorLine;
use crate::resp::settings::Setting;
use crate::resp::state::ServerState;

/// Most bits of a password that `ACL GENPASS` makes.
const MAX_BITS: i64 = 4096;

pub(super) fn acl(context: &mut Context<'_>, subcommand: Acl, words: Arguments<'_>) {
    match subcommand {
        Acl::WhoAmI => context.out.bulk(&context.session.login.name),
        Acl::Users | Acl::List => list(context, words, subcommand == Acl::List),
        Acl::GetUser => get_user(context, words),
        Acl::Save if context.server.lifecycle.declares_users.load(Ordering::Relaxed) => {
            context.out.error("ERR each start applies the users of the configuration: change them there, too")
        }
        Acl::Save => context.out.ok(),
        Acl::SetUser => set_user(context, words),
        Acl::DelUser => delete_users(context, words),
        Acl::DryRun => dry_run(context, words),
        Acl::GenPass | Acl::Log if words.len() > 3 => context.fail(too_many_arguments(&words)),
        Acl::GenPass => generate(context, words),
        Acl::Log => log(context, words),
    }
}

/// The error that a request gets which the node has not answered.
fn fail(context: &mut Context<'_>, words: Arguments<'_>, error: &Error) {
    let moved = moved(context.server, context.connection, words, error);
    context.reply_error(&moved.unwrap_or_else(|| ErrorLine::from(error)));
}

/// `ACL USERS`, and `ACL LIST` with rules.
fn list(context: &mut Context<'_>, words: Arguments<'_>, has_rules: bool) {
    match context.ask_cluster(|server, deadline| server.access.newest_users(deadline)) {
        Ok(users) => {
            context.out.array(users.users().len());
            for (name, user) in users.users() {
                if has_rules { context.out.bulk(&user.describe(name)) } else { context.out.bulk(name) }
            }
        }
        Err(error) => fail(context, words, &error),
    }
}

/// `ACL GETUSER username`
fn get_user(context: &mut Context<'_>, words: Arguments<'_>) {
    let version = context.session.version;
    let users = match context.ask_cluster(|server, deadline| server.access.newest_users(deadline)) {
        Ok(users) => users,
        Err(error) => return fail(context, words, &error),
    };
    let out = &mut *context.out;
    let Some(user) = users.user(words.get(2)) else { return out.null(version) };
    let mut rights = user.rights();
    let own = rights.next().expect("a user has rights of its own");
    out.map(3 + own.len(), version);
    out.bulk(b"flags");
    let flags = user.flags();
    out.set(flags.len(), version);
    flags.iter().for_each(|flag| out.bulk(flag.as_bytes()));
    out.bulk(b"passwords");
    out.array(user.passwords().len());
    user.passwords().iter().for_each(|hash| out.bulk(hash.as_bytes()));
    let put = |out: &mut Output, rights: Vec<(&str, Vec<u8>)>| {
        for (field, value) in rights {
            out.bulk(field.as_bytes());
            out.bulk(&value);
        }
    };
    put(out, own);
    out.bulk(b"selectors");
    let selectors: Vec<_> = rights.collect();
    out.array(selectors.len());
    for rights in selectors {
        out.map(rights.len(), version);
        put(out, rights);
    }
}

/// `ACL SETUSER username [rule ...]`
fn set_user(context: &mut Context<'_>, words: Arguments<'_>) {
    let rules: Vec<Vec<u8>> = words.tail(3).map(<[u8]>::to_vec).collect();
    if let Err(line) = await_settings(context) {
        return context.reply_error(&line);
    }
    let channels = DefaultChannels::of_setting(context.server.node.setting(CHANNELS_SETTING));
    let edit = |users: &Directory| Ok((Some(users.change(words.get(2), &rules, channels, unix_time())?), ()));
    match change(context, words, edit) {
        Ok(()) => context.out.ok(),
        Err(error) => fail(context, words, &error),
    }
}

/// `ACL DELUSER username [username ...]`
fn delete_users(context: &mut Context<'_>, words: Arguments<'_>) {
    let names: Vec<Vec<u8>> = words.tail(2).map(<[u8]>::to_vec).collect();
    let edit = |users: &Directory| {
        let (changed, count) = users.remove(&names, unix_time())?;
        Ok(((count > 0).then_some(changed), count))
    };
    match change(context, words, edit) {
        Ok(count) => context.out.count(count as u64),
        Err(error) => fail(context, words, &error),
    }
}

/// Changes the users, logs that, and ends the connections that lose their rights. If its own is one
/// of them, the reply comes first.
fn change<T>(
    context: &mut Context<'_>,
    words: Arguments<'_>,
    edit: impl Fn(&Directory) -> Result<(Option<Directory>, T), String>,
) -> Result<T, Error> {
    let Context { server, connection, .. } = *context;
    connection.data.note_changing_users(true);
    let result = context.ask_cluster(|server, deadline| server.access.change_users(deadline, edit));
    context.audit(words, &result);
    server.revoker.enforce();
    let is_there = |session: &mut Session| session.follow_users(connection, &server.access.users(), false);
    // The second look finds a change that the revoker has skipped meanwhile.
    let stays = is_there(context.session) && {
        connection.data.note_changing_users(false);
        is_there(context.session)
    };
    if !stays {
        context.end_after_reply();
    }
    result.map(|(_, value)| value)
}

/// `ACL GENPASS [bits]`
fn generate(context: &mut Context<'_>, words: Arguments<'_>) {
    let bits = if words.len() == 3 { super::integer(words.get(2)) } else { Ok(256) };
    let digits = match bits {
        Ok(bits @ 1..=MAX_BITS) => (bits as usize).div_ceil(4),
        Ok(_) => {
            return context.out.error(&format!(
                "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to {MAX_BITS}"
            ));
        }
        Err(error) => return context.out.error(&error),
    };
    let bytes = std::iter::repeat_with(random_bytes).flatten().take(digits.div_ceil(2));
    let text: String = bytes.map(|byte| format!("{byte:02x}")).collect();
    context.out.bulk(&text.as_bytes()[..digits]);
}

/// `ACL DRYRUN username command [argument ...]`
fn dry_run(context: &mut Context<'_>, words: Arguments<'_>) {
    let users = match context.ask_cluster(|server, deadline| server.access.newest_users(deadline)) {
        Ok(users) => users,
        Err(error) => return fail(context, words, &error),
    };
    let shown = |index: usize| String::from_utf8_lossy(words.get(index)).into_owned();
    let Some(user) = users.user(words.get(2)) else {
        return context.out.error(&format!("ERR User '{}' not found", shown(2)));
    };
    let request: Vec<bytes::Bytes> = words.keep().skip(3).collect();
    // Rules about a subcommand that is missing here still decide what `kvctl` may do.
    match redis::find(&&request[..]).filter(|spec| !spec.has(INTERNAL)) {
        Some(spec) if spec.has(MISSING) => {}
        Some(spec) if !spec.lacks_subcommand(&&request[..]) => {
            if let Err(failure) = spec.check(&&request[..]) {
                return context.fail(failure);
            }
        }
        _ => return context.out.error(&format!("ERR Command '{}' not found", shown(3))),
    }
    match User::check(user, context.session.database, &&request[..]) {
        Ok(()) => context.out.ok(),
        Err(Denied::Database { argument, .. }) => {
            let object = argument.as_ref().unwrap_or(&request[0]);
            let parts = [b"User ", words.get(2), b" has no permissions to access database ", object];
            context.out.bulk(&parts.concat());
        }
        Err(denied @ Denied::Command(_)) => context.out.bulk(denied.reason(words.get(2)).as_bytes()),
        Err(ref denied @ (Denied::Key(ref name) | Denied::Channel(ref name))) => {
            let what: &[u8] = if matches!(denied, Denied::Key(_)) { b"' key" } else { b"' channel" };
            context.out.bulk(
                &[&b"User "[..], words.get(2), b" has no permissions to access the '", name, what].concat(),
            );
        }
    }
}

/// `ACL LOG [count | RESET]`
fn log(context: &mut Context<'_>, words: Arguments<'_>) {
    let denials = &context.server.access.denials;
    let count = match words.len() {
        2 => Ok(10),
        _ if lower(words, 2) == "reset" => {
            denials.clear();
            context.audit(words, &Ok(()));
            return context.out.ok();
        }
        _ => super::integer(words.get(2)),
    };
    let count = match count {
        Ok(count) => usize::try_from(count).unwrap_or(0),
        Err(error) => return context.out.error(&error),
    };
    let version = context.session.version;
    let out = &mut *context.out;
    let entries = denials.newest(count);
    out.array(entries.len());
    for Entry { id, count, reason, context, object, user, at, created_ms, updated_ms, client } in entries {
        let age = fiber_runtime::time::now().saturating_duration_since(at).as_secs_f64();
        out.map(10, version);
        out.bulk(b"count");
        out.count(count);
        for (field, value) in [
            ("reason", reason.as_bytes()),
            ("context", context.as_bytes()),
            ("object", &object),
            ("username", &user),
            ("age-seconds", format!("{age:.3}").as_bytes()),
            ("client-info", client.as_bytes()),
        ] {
            out.bulk(field.as_bytes());
            out.bulk(value);
        }
        for (field, number) in
            [("entry-id", id), ("timestamp-created", created_ms), ("timestamp-last-updated", updated_ms)]
        {
            out.bulk(field.as_bytes());
            out.count(number);
        }
    }
}

impl Context<'_> {
    /// Notes for `ACL LOG` what the client was not allowed to do.
    pub(in crate::resp) fn note_denial(&self, reason: &'static str, object: &[u8], user: &[u8]) {
        let context = if self.session.is_in_transaction() { "multi" } else { "toplevel" };
        let client = describe(self.connection).trim_end().to_owned();
        self.server.access.denials.note(
            Entry::new(reason, context, object, user, client),
            self.server.settings.get(Setting::Denials) as usize,
        );
    }
}

/// Notes a request that the user of a connection may not make.
pub(in crate::resp) fn note_refusal(
    server: &ServerState,
    connection: &Connection<Client>,
    context: &'static str,
    login: &Login,
    denied: &Denied,
) {
    let (reason, object) = match denied {
        Denied::Database { command, argument } => {
            ("database", argument.as_deref().unwrap_or(command.as_bytes()))
        }
        Denied::Command(name) => ("command", name.as_bytes()),
        Denied::Channel(channel) => ("channel", &channel[..]),
        Denied::Key(key) => ("key", &key[..]),
    };
    let client = describe(connection).trim_end().to_owned();
    server.access.denials.note(
        Entry::new(reason, context, object, &login.name, client),
        server.settings.get(Setting::Denials) as usize,
    );
}
