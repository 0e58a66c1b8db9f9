//! What `kvctl` prints: text for people, JSON for programs.
//!
//! A pipe or a file gets the value of `get` byte for byte, and all other keys and values as escaped
//! [fields](field). A terminal gets them quoted if they are not printable, and never gets a control
//! character. It gets a sentence where a pipe gets a bare count or time.

use std::borrow::Cow;
use std::io::{self, IsTerminal as _};
use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use kv_client::Lifetime;
use kv_process::logging::escaped;
use kv_protocol::command::{Change, Event, Reply};
use kv_protocol::wire::proto::MemberEntry;
use kv_transfer::load::{Loaded, counted};
use kv_transfer::terminal::{self, quoted};
use kv_transfer::{files, note, say, warning};
use serde_json::{Map, Value, json};

use crate::{causes, field, table};

/// The line of a reply without a value.
const NO_KEY: &[u8] = b"(no such key)";

/// Prints results in one of the two forms.
#[derive(Clone, Copy)]
pub(crate) struct Output {
    json: bool,
    is_terminal: bool,
}

impl Output {
    pub(crate) fn new(json: bool) -> Output {
        Output { json, is_terminal: io::stdout().is_terminal() }
    }

    pub(crate) fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    pub(crate) fn is_json(&self) -> bool {
        self.json
    }

    pub(crate) fn error(&self, kind: &str, message: &str) {
        if self.json {
            let message = terminal::without_logins(message);
            self.line(json!({ "error": kind, "message": message }).to_string().as_bytes());
        } else {
            say!("kvctl: {}", causes::of_command(message));
        }
    }

    pub(crate) fn value(&self, key: &str, value: Option<&Bytes>) {
        if self.json {
            let mut object = Map::new();
            object.insert("key".to_owned(), key.into());
            object.insert("found".to_owned(), value.is_some().into());
            if let Some(value) = value {
                insert_bytes(&mut object, "value", value);
            }
            self.line(Value::Object(object).to_string().as_bytes());
        } else {
            match value {
                Some(value) if self.is_terminal => self.line(&self.data(value)),
                Some(value) => self.line(value),
                None => say!("kvctl: no such key: {}", quoted(key.as_bytes())),
            }
        }
    }

    pub(crate) fn done(&self, key: &str, what: &str, number: u64) {
        if self.json {
            self.line(json!({ "key": key, what: number }).to_string().as_bytes());
        } else {
            self.line(b"OK");
        }
    }

    /// Whether a key was changed; if not, `problem` says why. Gives the exit status.
    pub(crate) fn is_set(&self, key: &str, is_set: bool, problem: &str) -> u8 {
        if self.json {
            self.line(json!({ "key": key, "changed": is_set }).to_string().as_bytes());
        } else if is_set {
            self.line(b"OK");
        } else {
            say!("kvctl: {problem}: {}", quoted(key.as_bytes()));
        }
        u8::from(!is_set)
    }

    pub(crate) fn lifetime(&self, key: &str, lifetime: Lifetime) {
        let left = if let Lifetime::Left(left) = lifetime { Some(left.as_millis() as u64) } else { None };
        if self.json {
            let found = lifetime != Lifetime::Missing;
            return self.line(json!({ "key": key, "found": found, "ttl_ms": left }).to_string().as_bytes());
        }
        match (lifetime, left) {
            (Lifetime::Missing, _) => say!("kvctl: no such key: {}", quoted(key.as_bytes())),
            (_, Some(left)) => {
                self.result(format!("{left}ms"), &format!("The key expires in {}.", time(left)))
            }
            // Scripts compare with this word.
            (_, None) => self.result("endless", "The key has no expiry."),
        }
    }

    /// One line for each change. Breaks off if they cannot be written.
    pub(crate) fn changes(&self, changes: &[Change]) -> ControlFlow<()> {
        let mut lines = Vec::new();
        for Change { revision, event } in changes {
            if self.json {
                lines.extend_from_slice(change_json(*revision, event).to_string().as_bytes());
            } else {
                lines.extend_from_slice(revision.to_string().as_bytes());
                #[deny(clippy::wildcard_enum_match_arm)]
                let (name, parts): (&[u8], &[&Bytes]) = match event {
                    Event::Set { key, value, .. } => (b"\tset", &[key, value]),
                    Event::Changed { key } => (b"\tchanged", &[key]),
                    Event::Removed { key } => (b"\tremoved", &[key]),
                    Event::AllRemoved => (b"\tall removed", &[]),
                    _ => kv_protocol::unknown_variant(),
                };
                lines.extend_from_slice(name);
                parts.iter().for_each(|part| lines.extend([b"\t", &*self.data(part)].concat()));
            }
            lines.push(b'\n');
        }
        match terminal::print(&self.harmless(&lines)) {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    }

    /// The replies of several operations. A transaction's replies come with whether its conditions
    /// held, and the revision.
    pub(crate) fn replies(&self, transaction: Option<(bool, u64)>, replies: &[Reply]) {
        if self.json {
            let mut object = Map::new();
            if let Some((holds, revision)) = transaction {
                object.insert("holds".to_owned(), holds.into());
                object.insert("revision".to_owned(), revision.into());
            }
            object.insert("replies".to_owned(), replies.iter().map(reply_json).collect());
            return self.line(Value::Object(object).to_string().as_bytes());
        }
        if let Some((holds, _)) = transaction {
            self.line(if holds { b"then" } else { b"else" });
        }
        for reply in replies {
            match reply {
                Reply::Bulk(value) if value == NO_KEY && !self.is_terminal => self.line(br"\x28no such key)"),
                Reply::Bulk(value) => self.line(&self.data(value)),
                Reply::Status(text) => self.line(&self.data(text.as_bytes())),
                Reply::Integer(number) => self.line(number.to_string().as_bytes()),
                Reply::Null => self.line(NO_KEY),
                other => self.line(reply_json(other).to_string().as_bytes()),
            }
        }
    }

    /// A change of the cluster is done that is about this node.
    pub(crate) fn is_done(&self, what: &str, name: impl Into<Value>) {
        if self.json {
            self.line(json!({ what: name.into() }).to_string().as_bytes());
        } else {
            self.line(b"OK");
        }
    }

    pub(crate) fn members(&self, members: &[MemberEntry]) {
        let role = |member: &MemberEntry| match (member.votes, member.joins) {
            (true, _) if member.is_witness() => "witness",
            (true, _) => "voter",
            (false, true) => "catching up",
            (false, false) => "learner",
        };
        let resp =
            |member: &MemberEntry| if member.is_witness() { String::new() } else { member.resp.clone() };
        if self.json {
            let member = |member: &MemberEntry| {
                json!({
                    "id": member.id,
                    "rpc": member.rpc,
                    "resp": resp(member),
                    "is_witness": member.is_witness(),
                    "http": member.http,
                    "role": role(member),
                    "standing": role(member),
                    "priority": member.priority,
                })
            };
            let members: Vec<Value> = members.iter().map(member).collect();
            return self.line(json!({ "members": members }).to_string().as_bytes());
        }
        let or_none = |address: &String| if address.is_empty() { "-".to_owned() } else { address.clone() };
        let mut rows = vec![["node", "role", "rpc", "resp", "http", "priority"].map(str::to_owned)];
        rows.extend(members.iter().map(|member| {
            let addresses = [&member.rpc, &resp(member), &member.http].map(or_none);
            let [rpc, resp, http] = addresses;
            let id = member.id.to_string();
            let priority = member.priority.to_string();
            [id, role(member).to_owned(), rpc, resp, http, priority]
        }));
        self.table(&rows, &["http", "priority", "resp"]);
    }

    /// The integer that a key has now.
    pub(crate) fn integer(&self, key: &str, value: i64) {
        if self.json {
            self.line(json!({ "key": key, "value": value }).to_string().as_bytes());
        } else {
            self.line(value.to_string().as_bytes());
        }
    }

    /// The length that the value of a key has now.
    pub(crate) fn length(&self, key: &str, length: u64) {
        if self.json {
            self.line(json!({ "key": key, "length": length }).to_string().as_bytes());
        } else {
            self.result(length, &format!("The value now has {}.", amount(length, "byte")));
        }
    }

    pub(crate) fn deleted(&self, keys: u64) {
        self.count("deleted", keys, &format!("Removed {}.", amount(keys, "key")));
    }

    /// For how long neither Redis nor the cluster took writes.
    pub(crate) fn paused(&self, pause: Duration) {
        let pause_ms = pause.as_millis() as u64;
        self.count("pause_ms", pause_ms, &format!("Writes were paused for {}.", time(pause_ms)));
    }

    /// What a take-over has checked, one line for each check.
    pub(crate) fn checks(&self, plan: &kv_transfer::follow::Plan) {
        if self.json {
            let object = json!({ "is_ready": plan.refusal().is_none(), "checks": plan.checks });
            return self.line(object.to_string().as_bytes());
        }
        plan.checks.iter().for_each(|check| self.line(check.to_string().as_bytes()));
    }

    fn count(&self, what: &str, count: u64, sentence: &str) {
        if self.json {
            self.line(json!({ what: count }).to_string().as_bytes());
        } else {
            self.result(count, sentence);
        }
    }

    /// Prints the sentence at a terminal, and the bare value otherwise.
    fn result(&self, value: impl ToString, sentence: &str) {
        let text = if self.is_terminal { sentence.to_owned() } else { value.to_string() };
        self.line(text.as_bytes());
    }

    /// How many keys were written to a file. If that is standard output, the count stays out of it.
    pub(crate) fn saved(&self, file: &Path, keys: u64) {
        if files::is_standard(file) {
            say!("kvctl: {}", counted(keys, "written"))
        } else {
            self.count("keys", keys, &format!("Wrote {} to {}.", amount(keys, "key"), file.display()))
        }
    }

    /// What an import or a restore has written and left out. Its sentence begins with `verb`.
    /// Returns the exit status.
    pub(crate) fn loaded(&self, verb: &str, loaded: &Loaded) -> u8 {
        let Loaded { keys, users, left_out, names, replaced, trimmed, settings, notes, warnings, shortfalls } =
            loaded;
        notes.iter().for_each(|note| note!("{note}"));
        warnings.iter().for_each(|warning| warning!("{warning}"));
        if self.json {
            let names = names.iter().map(|(reason, names)| (reason.clone(), names_json(names)));
            let report = json!({
                "keys": keys,
                "users": users,
                "left_out": left_out,
                "left_out_names": Map::from_iter(names),
                "trimmed": trimmed.0,
                "trimmed_names": names_json(&trimmed.1),
                "would_replace": replaced.0,
                "would_replace_names": names_json(&replaced.1),
                "settings": settings,
                "notes": notes,
                "warnings": warnings,
                "problems": shortfalls,
            });
            self.line(report.to_string().as_bytes());
        } else {
            for (reason, count) in left_out {
                say!("kvctl: left out: {}", counted(*count, reason));
                names.get(reason).into_iter().for_each(|names| show_names(*count, names));
            }
            if let (count @ 1.., names) = trimmed {
                say!("kvctl: left out: the expired fields of {}", amount(*count, "key"));
                show_names(*count, names);
            }
            if let (count @ 1.., names) = replaced {
                say!("kvctl: would replace {}", counted(*count, "that the cluster has"));
                show_names(*count, names);
            }
            let done = verb.to_lowercase();
            if *users > 0 {
                say!("kvctl: {done} {}", amount(*users as u64, "user"));
            }
            settings.iter().for_each(|(name, value)| say!("kvctl: {done} the setting {name} \"{value}\""));
            self.result(keys, &format!("{verb} {}.", amount(*keys, "key")));
        }
        shortfalls.iter().for_each(|problem| say!("kvctl: {problem}"));
        if shortfalls.is_empty() { crate::OK } else { crate::PARTLY }
    }

    pub(crate) fn swapped(&self, key: &str, swapped: bool, current: Option<&Bytes>) {
        if self.json {
            let mut object = Map::new();
            object.insert("key".to_owned(), key.into());
            object.insert("swapped".to_owned(), swapped.into());
            if !swapped {
                object.insert("found".to_owned(), current.is_some().into());
            }
            if let Some(current) = current {
                insert_bytes(&mut object, "current", current);
            }
            self.line(Value::Object(object).to_string().as_bytes());
        } else if swapped {
            self.line(b"OK");
        } else {
            match current {
                Some(current) => self.line(&[b"not swapped, the value is ", &*self.data(current)].concat()),
                None => self.line(b"not swapped, the key does not exist"),
            }
        }
    }

    pub(crate) fn entries(&self, entries: &[(Bytes, Option<Bytes>)], more: bool) {
        if self.json {
            let entries: Vec<Value> = entries
                .iter()
                .map(|(key, value)| {
                    let mut object = Map::new();
                    insert_bytes(&mut object, "key", key);
                    if let Some(value) = value {
                        insert_bytes(&mut object, "value", value);
                    }
                    Value::Object(object)
                })
                .collect();
            self.line(json!({ "entries": entries, "more": more }).to_string().as_bytes());
            return;
        }
        for (key, value) in entries {
            match value {
                Some(value) => self.line(&[&*self.data(key), b"\t", &self.data(value)].concat()),
                None => self.line(&self.data(key)),
            }
        }
        if more {
            say!("kvctl: there are more keys: raise --limit");
        }
    }

    /// Prints a table. A narrow terminal loses the columns in `optional`, in that order.
    pub(crate) fn table<const COLUMNS: usize>(&self, rows: &[[String; COLUMNS]], optional: &[&str]) {
        table::lines(rows, optional, terminal::width()).iter().for_each(|line| self.line(line.as_bytes()));
    }

    /// Returns a key or a value as it is printed.
    pub(crate) fn data(&self, data: &[u8]) -> Vec<u8> {
        if self.is_terminal { quoted(data) } else { field::escaped(data) }.into_bytes()
    }

    /// Returns lines as they are printed. JSON and the texts of nodes may have control characters.
    fn harmless<'a>(&self, lines: &'a [u8]) -> Cow<'a, [u8]> {
        if self.is_terminal { escaped(lines, &['\n', '\t']).into_bytes().into() } else { lines.into() }
    }

    pub(crate) fn line(&self, bytes: &[u8]) {
        let _ = self.write(bytes); // the exit status reports a failure
    }

    pub(crate) fn write(&self, bytes: &[u8]) -> io::Result<()> {
        terminal::print(&[&self.harmless(bytes)[..], b"\n"].concat())
    }
}

/// Returns "1 key" or "2 keys".
fn amount(count: u64, unit: &str) -> String {
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

/// Returns a time in its two largest units, such as "2 h 5 min".
fn time(ms: u64) -> String {
    let seconds = ms / 1000;
    match seconds {
        0 => format!("{ms} ms"),
        1..60 => format!("{seconds}.{} s", ms % 1000 / 100),
        60..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        3600..86_400 => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
        _ => format!("{} {} h", amount(seconds / 86_400, "day"), seconds % 86_400 / 3600),
    }
}

/// A change in JSON.
fn change_json(revision: u64, event: &Event) -> Value {
    let mut object = Map::new();
    object.insert("revision".to_owned(), revision.into());
    #[deny(clippy::wildcard_enum_match_arm)]
    let name = match event {
        Event::Set { key, value, deadline } => {
            insert_bytes(&mut object, "key", key);
            insert_bytes(&mut object, "value", value);
            if *deadline > 0 {
                object.insert("ends_at_ms".to_owned(), (*deadline).into());
            }
            "set"
        }
        Event::Changed { key } => {
            insert_bytes(&mut object, "key", key);
            "changed"
        }
        Event::Removed { key } => {
            insert_bytes(&mut object, "key", key);
            "removed"
        }
        Event::AllRemoved => "all_removed",
        _ => kv_protocol::unknown_variant(),
    };
    object.insert("event".to_owned(), name.into());
    Value::Object(object)
}

/// A reply in JSON. A value that is not UTF-8 becomes `{"value_hex": ...}`.
fn reply_json(reply: &Reply) -> Value {
    match reply {
        Reply::Status(text) => Value::from(&**text),
        Reply::Error(text) => json!({ "error": text }),
        Reply::Integer(number) => (*number).into(),
        Reply::Bulk(value) => match std::str::from_utf8(value) {
            Ok(text) => text.into(),
            Err(_) => {
                let mut object = Map::new();
                insert_bytes(&mut object, "value", value);
                Value::Object(object)
            }
        },
        Reply::Array(replies) => replies.iter().map(reply_json).collect(),
        // Clerks get none of the types of RESP3.
        _ => Value::Null,
    }
}

/// Shows the first of `count` keys, with their databases.
fn show_names(count: u64, names: &[(u64, Bytes)]) {
    for (database, key) in names {
        let suffix = if *database == 0 { String::new() } else { format!(" (database {database})") };
        say!("  {:.200}{suffix}", key.escape_ascii().to_string());
    }
    if let more @ 1.. = count - names.len() as u64 {
        say!("  and {more} more: --left-out FILE lists all");
    }
}

fn names_json(names: &[(u64, Bytes)]) -> Value {
    let object = |(database, key): &(u64, Bytes)| {
        let mut object = Map::from_iter([("database".to_owned(), Value::from(*database))]);
        insert_bytes(&mut object, "key", key);
        Value::Object(object)
    };
    names.iter().map(object).collect()
}

/// A JSON string if the bytes are UTF-8, else `<name>_hex`.
pub(crate) fn insert_bytes(object: &mut Map<String, Value>, name: &str, bytes: &Bytes) {
    match std::str::from_utf8(bytes) {
        Ok(text) => object.insert(name.to_owned(), text.into()),
        Err(_) => {
            let hex = format!("{bytes:x}");
            object.insert(format!("{name}_hex"), hex.into())
        }
    };
}
