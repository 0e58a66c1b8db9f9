//! `CLIENT TRACKING` and its relatives, see [`tracking`](crate::resp::push::tracking).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kv_store::redis::spec::{LUA, READONLY};
use kv_store::redis::{self, Spec};

use super::{Context, Session, connections, integer, lower};
use crate::resp::client::Client;
use crate::resp::decode::{Arguments, RequestBatch};
use crate::resp::error_line::ErrorLine;
use crate::resp::push::tracking::Tracking;
use crate::resp::state::ServerState;

/// Most prefixes of one client. Each new one is compared with all others.
const MAX_PREFIXES: usize = 1024;

impl Session {
    /// Whether a client with tracking may cache a linearizable read of a batch.
    #[inline(never)]
    pub(in crate::resp) fn may_cache(&self, batch: &RequestBatch) -> bool {
        let must_opt = !self.has_opted && self.tracking.as_ref().is_some_and(|it| it.opts_in == Some(true));
        let caches =
            |spec: &Spec| if must_opt { spec.name == "client|caching" } else { spec.has(READONLY | LUA) };
        self.local_reads.is_none() && batch.iter().any(|words| redis::find(&words).is_some_and(caches))
    }

    /// Whether a write of the client may invalidate its own cache. rueidis turns `OPTIN` on for
    /// every connection, also if the application caches nothing.
    pub(in crate::resp) fn needs_own_invalidations(&self) -> bool {
        self.tracking
            .as_ref()
            .is_some_and(|it| !it.no_loop && (it.opts_in != Some(true) || self.has_ever_opted))
    }

    /// Notes the keys of a request that is about to be executed, if the client caches them.
    /// Returns whether it does.
    #[inline(always)]
    pub(in crate::resp) fn note_reads(
        &self,
        server: &ServerState,
        connection: u64,
        spec: &Spec,
        words: Arguments<'_>,
    ) -> bool {
        let Some(tracking) = self.tracking.as_ref().filter(|_| spec.has(READONLY | LUA)) else {
            return false;
        };
        tracking.has_read.store(true, Ordering::SeqCst);
        let caches = tracking.opts_in.is_none_or(|it| it == self.has_opted);
        if caches && tracking.prefixes.is_none() {
            if may_read_any_key(spec, words) {
                server.tracking_table.note_read_of_any_key(connection);
            }
            spec.keys_of(&words)
                .for_each(|(index, _)| server.tracking_table.note_read(connection, words.get(index)));
        }
        caches
    }
}

/// Whether a request may read keys that it does not name: a script, or a sort by patterns.
fn may_read_any_key(spec: &Spec, words: Arguments<'_>) -> bool {
    let is_pattern = |word: &[u8]| word.contains(&b'*');
    (spec.has(LUA) && !spec.key_specs.is_empty()) || (spec.name == "sort_ro" && words.tail(2).any(is_pattern))
}

pub(super) fn tracking(context: &mut Context<'_>, words: Arguments<'_>) {
    match read(context, words) {
        Ok(tracking) => {
            context.session.tracking = tracking.map(Arc::new);
            context.session.has_opted = false;
            show(context.session, &context.connection.data);
            context.server.tracking_table.track(context.connection.id, context.session.tracking.as_ref());
            context.server.registrar.need_all();
            context.out.ok();
        }
        Err(line) => context.reply_error(&line),
    }
}

fn read(context: &Context<'_>, words: Arguments<'_>) -> Result<Option<Tracking>, ErrorLine> {
    const SYNTAX: &str = "ERR syntax error";
    let mut new = Tracking::default();
    let mut prefixes = Vec::new();
    let mut modes = [false; 3];
    let mut indices = 3..words.len();
    while let Some(index) = indices.next() {
        match lower(words, index).as_str() {
            "redirect" if new.redirect.is_some() => {
                return Err("ERR A client can only redirect to a single other client".into());
            }
            "redirect" => {
                let id = integer(words.get(indices.next().ok_or(SYNTAX)?))? as u64;
                let receiver = connections::find(context, id)?;
                new.redirect = Some(receiver.ok_or("ERR The client ID you want redirect to does not exist")?);
            }
            "prefix" => prefixes.push(Bytes::copy_from_slice(words.get(indices.next().ok_or(SYNTAX)?))),
            "noloop" => new.no_loop = true,
            mode => {
                modes[["bcast", "optin", "optout"].iter().position(|own| *own == mode).ok_or(SYNTAX)?] = true
            }
        }
    }
    match lower(words, 2).as_str() {
        "on" => {
            context.server.delivery.await_current_log()?;
            if let Some(receiver) = &new.redirect {
                context.server.redirects.prepare(receiver)?;
            }
        }
        "off" => return Ok(None),
        _ => return Err(SYNTAX.into()),
    }
    let [broadcasts, opts_in, opts_out] = modes;
    let old = context.session.tracking.as_deref();
    new.has_read = old.map(|old| Arc::clone(&old.has_read)).unwrap_or_default();
    new.opts_in = (opts_in || opts_out).then_some(opts_in);
    let again =
        "mode before disabling tracking for this client, and then re-enabling it with a different mode.";
    if !broadcasts && !prefixes.is_empty() {
        return Err("ERR PREFIX option requires BCAST mode to be enabled".into());
    } else if old.is_some_and(|old| old.prefixes.is_some() != broadcasts) {
        return Err(format!("ERR You can't switch BCAST mode on/off{}", &again[4..]).into());
    } else if broadcasts && new.opts_in.is_some() {
        return Err("ERR OPTIN and OPTOUT are not compatible with BCAST".into());
    } else if opts_in && opts_out {
        return Err("ERR You can't use both OPTIN and OPTOUT".into());
    } else if old.and_then(|old| old.opts_in).zip(new.opts_in).is_some_and(|(old, new)| old != new) {
        return Err(format!("ERR You can't switch OPTIN/OPTOUT {again}").into());
    } else if !broadcasts {
        return Ok(Some(new));
    }
    let mut all = old.and_then(|old| old.prefixes.clone()).unwrap_or_default();
    if all.len() + prefixes.len() > MAX_PREFIXES {
        return Err(format!("ERR a client tracks at most {MAX_PREFIXES} prefixes").into());
    }
    for (index, prefix) in prefixes.iter().enumerate() {
        let others = all
            .iter()
            .map(|other| (other, "an existing"))
            .chain(prefixes[index + 1..].iter().map(|other| (other, "another provided")));
        if let Some((other, which)) =
            others.into_iter().find(|(other, _)| other.starts_with(prefix) || prefix.starts_with(other))
        {
            let [prefix, other] = [prefix, other].map(|text| String::from_utf8_lossy(text));
            return Err(format!(
                "ERR Prefix '{prefix}' overlaps with {which} prefix '{other}'. Prefixes for a single client must not overlap."
            ).into());
        }
    }
    all.extend(if prefixes.is_empty() { vec![Bytes::new()] } else { prefixes });
    Ok(Some(Tracking { prefix_bytes: all.iter().map(Bytes::len).sum(), prefixes: Some(all), ..new }))
}

/// `CLIENT CACHING`: the exception for the next request.
pub(super) fn caching(context: &mut Context<'_>, words: Arguments<'_>) {
    let error = match (lower(words, 2).as_str(), context.session.tracking.as_ref().map(|it| it.opts_in)) {
        (_, None) => {
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled"
        }
        ("yes", Some(Some(true))) | ("no", Some(Some(false))) => {
            context.session.has_opted = true;
            context.session.has_ever_opted = true;
            return context.out.ok();
        }
        ("yes", _) => "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
        ("no", _) => "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
        _ => "ERR syntax error",
    };
    context.out.error(error);
}

/// The connection that gets the invalidations: 0 for this one, -1 without tracking.
pub(super) fn redirection(session: &Session) -> i64 {
    session.tracking.as_ref().map_or(-1, |tracking| tracking.redirect.as_ref().map_or(0, |it| it.id as i64))
}

/// Shows the tracking of a session in `CLIENT LIST`.
pub(super) fn show(session: &Session, client: &Client) {
    client.shown.lock(|shown| {
        shown.redirect = Some(redirection(session));
        shown.has_broadcasts = session.tracking.as_ref().is_some_and(|it| it.prefixes.is_some());
    });
}

pub(super) fn information(context: &mut Context<'_>) {
    let own = context.session.tracking.as_deref().cloned().unwrap_or_default();
    let is_broken = own.redirect.is_some_and(|it| !matches!(connections::find(context, it.id), Ok(Some(_))));
    let session = &*context.session;
    let out = &mut *context.out;
    let flags = [
        (true, if session.tracking.is_some() { "on" } else { "off" }),
        (own.prefixes.is_some(), "bcast"),
        (own.opts_in == Some(true), "optin"),
        (own.opts_in == Some(false), "optout"),
        (own.opts_in == Some(true) && session.has_opted, "caching-yes"),
        (own.opts_in == Some(false) && session.has_opted, "caching-no"),
        (own.no_loop, "noloop"),
        (is_broken, "broken_redirect"),
    ];
    let flags: Vec<&str> = flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect();
    out.map(3, session.version);
    out.bulk(b"flags");
    out.set(flags.len(), session.version);
    flags.iter().for_each(|flag| out.bulk(flag.as_bytes()));
    out.bulk(b"redirect");
    out.integer(redirection(session));
    out.bulk(b"prefixes");
    let prefixes = own.prefixes.unwrap_or_default();
    out.array(prefixes.len());
    prefixes.iter().for_each(|prefix| out.bulk(prefix));
}
