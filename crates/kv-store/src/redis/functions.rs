//! Functions: libraries of scripts that are kept with the data.
//! They are [reserved keys](crate::keyspace::reserved).

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use kv_protocol::command::inline::split_line;
use kv_script::{self, Function};
use kv_values::rdb;

use super::reserved_keys::{keep, kept, names};
use super::routines::{FUNCTIONS, Rights, Routine};
use super::scripts::{self, kill, runner};
use super::session::{Session, session};
use super::spec::*;
use super::{Reply, Result, Words, WriteBatch, count, too_many_arguments};
use crate::keyspace::reserved::{self, FUNCTION, LIBRARY};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    family("scripting", "scripting", [
        runner("fcall function numkeys [key...] [arg...]", |batch, words| fcall(batch, words, false), false)
            .doc("Runs a function of a library."),
        runner("fcall_ro function numkeys [key...] [arg...]", |batch, words| fcall(batch, words, true), true)
            .doc("Runs a function that changes nothing."),

        container("function").doc("Keeps libraries of functions with the data."),
        lua("function|load [REPLACE] code", load).flags(WRITE | DENYOOM | SHARED).doc("Loads a library of functions."),
        lua("function|delete name", delete).flags(WRITE | SHARED).doc("Removes a library."),
        lua("function|list [LIBRARYNAME pattern] [WITHCODE]", list).doc("Lists the libraries and their functions."),
        lua("function|flush [ASYNC|SYNC]", flush).flags(WRITE | SHARED).doc("Removes all libraries."),
        lua("function|dump", dump).doc("Serializes all libraries for FUNCTION RESTORE, here or in Redis."),
        lua("function|restore payload [FLUSH|APPEND|REPLACE]", restore).flags(WRITE | DENYOOM | SHARED)
            .doc("Adds the libraries that FUNCTION DUMP has returned, here or in Redis."),
        lua("function|stats", stats).flags(ALLOW_BUSY).doc("Counts the libraries and functions.").differs("Shows no running script."),
        lua("function|kill", kill).flags(ALLOW_BUSY | ALL_SHARDS).doc("Stops the scripts that are running."),
    ])
}

/// Rights of functions, as they are kept. Earlier releases know the first two, and take others for
/// the second.
const MAY_READ: &str = "r";
const MAY_WRITE: &str = "w";
const MAY_EXCEED_MEMORY: &str = "m";

pub const NOT_FOUND: &str = "ERR Library not found";

/// The key of a function, which is found in any case of its letters.
fn function_key(name: &str) -> Bytes {
    reserved::key(FUNCTION, name.to_ascii_lowercase().as_bytes())
}

/// A library with its functions.
struct Library {
    name: String,
    code: Bytes,
    digest: String,
    functions: Vec<Function>,
}

impl Library {
    fn load(session: &Session, code: &[u8]) -> Result<Library> {
        let name = library_name(code)?;
        let digest = kv_script::digest(code);
        let functions = kv_script::load(&session.limits, &digest, code)?;
        Ok(Library { name, code: Bytes::copy_from_slice(code), digest, functions })
    }

    fn kept(batch: &WriteBatch<'_>, session: &Session, name: &[u8]) -> Result<Option<Library>> {
        let code = kept(batch, &reserved::key(LIBRARY, name));
        code.map(|code| Library::load(session, &code)).transpose()
    }

    /// Adds the library in place of `old`.
    fn keep(self, batch: &mut WriteBatch<'_>, old: Option<Library>) -> Result<()> {
        let is_new = |name: &str| {
            let mut own = old.iter().flat_map(|old| &old.functions);
            own.all(|own| !own.name.eq_ignore_ascii_case(name))
        };
        for function in self.functions.iter().filter(|function| is_new(&function.name)) {
            if kept(batch, &function_key(&function.name)).is_some() {
                return Err(format!("ERR Function {} already exists", function.name).into());
            }
        }
        if let Some(old) = old {
            old.remove(batch)?;
        }
        for function in &self.functions {
            let flags = [("no-writes", MAY_READ), ("allow-oom", MAY_EXCEED_MEMORY)];
            let rights = flags.iter().find(|(flag, _)| function.has_flag(flag));
            let rights = rights.map_or(MAY_WRITE, |(_, rights)| *rights);
            let value = format!("{} {rights} {}", self.digest, self.name);
            keep(batch, function_key(&function.name), Some(value.into()))?;
        }
        keep(batch, reserved::key(LIBRARY, self.name.as_bytes()), Some(self.code))?;
        batch.check_memory();
        Ok(())
    }

    fn remove(self, batch: &mut WriteBatch<'_>) -> Result<()> {
        for function in &self.functions {
            keep(batch, function_key(&function.name), None)?;
        }
        keep(batch, reserved::key(LIBRARY, self.name.as_bytes()), None)
    }
}

/// The name in the first line of a library.
fn library_name(code: &[u8]) -> Result<String> {
    if !code.starts_with(b"#!") {
        return Err("ERR Missing library metadata".into());
    }
    let end = code.iter().position(|byte| *byte == b'\n').ok_or("ERR Invalid library metadata")?;
    let words = split_line(&code[..end]).ok_or("ERR Invalid library metadata")?;
    let mut words = words.iter().map(String::as_str);
    let engine = words.next().and_then(|word| word.strip_prefix("#!")).unwrap_or_default();
    if !engine.eq_ignore_ascii_case("lua") {
        return Err(format!("ERR Engine '{engine}' not found").into());
    }
    let mut name = None;
    for word in words {
        match word.split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case("name")) {
            Some(_) if name.is_some() => {
                return Err("ERR Invalid metadata value, name argument was given multiple times".into());
            }
            Some((_, given)) => name = Some(given),
            None => return Err(format!("ERR Invalid metadata value given: {word}").into()),
        }
    }
    let name = name.ok_or("ERR Library name was not given")?;
    kv_script::check_name(name.as_bytes())?;
    Ok(name.to_owned())
}

fn fcall(batch: &mut WriteBatch<'_>, words: Words<'_>, only_reads: bool) -> Result {
    let session = session()?;
    let routine = find_function(batch, words.get(1))?;
    words.integer(2).map_err(|_| "ERR Bad number of keys provided")?;
    let key_count = scripts::key_count(words)?;
    if only_reads && !routine.rights.only_reads {
        return Err("ERR Can not execute a script with write flag using *_ro command.".into());
    }
    scripts::run(batch, &session, &routine, words, key_count, only_reads)
}

fn find_function(batch: &WriteBatch<'_>, name: &[u8]) -> Result<Rc<Routine>> {
    if let Some(routine) = FUNCTIONS.with_borrow(|cache| cache.get(batch, name)) {
        return Ok(routine);
    }
    let function = String::from_utf8_lossy(name);
    let entry = kept(batch, &function_key(&function)).ok_or("ERR Function not found")?;
    let entry = String::from_utf8_lossy(&entry);
    let mut parts = entry.splitn(3, ' ');
    let mut part = || parts.next().unwrap_or_default();
    let digest = part();
    let rights = part();
    let library = part();
    let rights = Rights {
        only_reads: rights == MAY_READ,
        ignores_memory: rights == MAY_EXCEED_MEMORY,
        has_no_flags: false,
    };
    let is_same = |own: &Routine| own.digest == digest && own.rights == rights;
    let build = || {
        let text = kept(batch, &reserved::key(LIBRARY, library.as_bytes())).ok_or(NOT_FOUND)?;
        Ok(Routine { digest: digest.to_owned(), text, function: Some(function.to_ascii_lowercase()), rights })
    };
    FUNCTIONS.with_borrow_mut(|cache| cache.confirm(batch, name, is_same, build))
}

fn delete(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let session = session()?;
    Library::kept(batch, &session, words.get(2))?.ok_or(NOT_FOUND)?.remove(batch)?;
    Ok(Reply::OK)
}

fn dump(batch: &mut WriteBatch<'_>, _: Words<'_>) -> Result {
    let names = names(batch, LIBRARY);
    let codes = names.iter().filter_map(|name| kept(batch, &reserved::key(LIBRARY, name)));
    Ok(Reply::Bulk(rdb::functions::write(codes).into()))
}

fn stats(batch: &mut WriteBatch<'_>, _: Words<'_>) -> Result {
    let [libraries, functions] = [LIBRARY, FUNCTION].map(|kind| count(names(batch, kind).len()));
    let lua = Reply::fields([("libraries_count", libraries), ("functions_count", functions)]);
    Ok(Reply::fields([("running_script", Reply::Null), ("engines", Reply::fields([("LUA", lua)]))]))
}

fn load(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let session = &*session()?;
    let code = words.get(words.len() - 1);
    let replaces = words.len() > 3;
    if words.len() > 4 || (replaces && !words.is(2, "replace")) {
        return Err(format!("ERR Unknown option given: {}", words.text(2)).into());
    }
    let name = library_name(code)?;
    let old = Library::kept(batch, session, name.as_bytes())?;
    // Cluster clients send it to each shard, and the first one has loaded it for all.
    let is_repeated = batch.ownership().is_some() && old.as_ref().is_some_and(|old| old.code == code);
    if old.is_some() && !replaces && !is_repeated {
        return Err(format!("ERR Library '{name}' already exists").into());
    }
    Library::load(session, code)?.keep(batch, old)?;
    Ok(Reply::text(name))
}

fn flush(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    check_flush(words)?;
    remove_all(batch)
}

pub(crate) fn check_flush(words: Words<'_>) -> Result<()> {
    match words.len() {
        4.. => Err(too_many_arguments(&words.0)),
        3 if !words.is(2, "async") && !words.is(2, "sync") => {
            Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".into())
        }
        _ => Ok(()),
    }
}

fn remove_all(batch: &mut WriteBatch<'_>) -> Result {
    for kind in [FUNCTION, LIBRARY] {
        for name in names(batch, kind) {
            keep(batch, reserved::key(kind, &name), None)?;
        }
    }
    Ok(Reply::OK)
}

fn list(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let session = &*session()?;
    let mut pattern = None;
    let mut has_code = false;
    let mut index = 2;
    while index < words.len() {
        if !has_code && words.is(index, "withcode") {
            has_code = true;
        } else if pattern.is_none() && words.is(index, "libraryname") {
            index += 1;
            if index >= words.len() {
                return Err("ERR library name argument was not given".into());
            }
            pattern = Some(words.get(index));
        } else {
            return Err(format!("ERR Unknown argument {}", String::from_utf8_lossy(words.get(index))).into());
        }
        index += 1;
    }
    let mut libraries = Vec::new();
    for name in names(batch, LIBRARY) {
        if pattern.is_some_and(|pattern| !super::keys::matches(batch, pattern, &name)) {
            continue;
        }
        let Some(library) = Library::kept(batch, session, &name)? else { continue };
        let functions = library.functions.iter().map(|function| {
            let flags = function.flags.iter().map(|flag| Reply::Status(flag.clone().into()));
            Reply::fields([
                ("name", Reply::text(&function.name)),
                ("description", function.description.as_ref().map_or(Reply::Null, Reply::text)),
                ("flags", Reply::Set(flags.collect())),
            ])
        });
        let functions = Reply::Array(functions.collect());
        let fields =
            [("library_name", Reply::Bulk(name)), ("engine", Reply::text("LUA")), ("functions", functions)];
        let code = has_code.then_some(("library_code", Reply::Bulk(library.code)));
        libraries.push(Reply::fields(fields.into_iter().chain(code)));
    }
    Ok(Reply::Array(libraries))
}

fn restore(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let session = &*session()?;
    if words.len() > 4 {
        return Err(too_many_arguments(&words.0));
    }
    let policy = if words.len() > 3 {
        String::from_utf8_lossy(words.get(3)).to_ascii_lowercase()
    } else {
        "append".into()
    };
    if !matches!(policy.as_str(), "flush" | "append" | "replace") {
        return Err("ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.".into());
    }
    let codes = rdb::functions::read(words.get(2))?;
    let mut libraries = Vec::with_capacity(codes.len());
    for code in codes {
        libraries.push(Library::load(session, &code)?);
    }
    if policy == "append" {
        for library in &libraries {
            if kept(batch, &reserved::key(LIBRARY, library.name.as_bytes())).is_some() {
                return Err(format!("ERR Library {} already exists", library.name).into());
            }
        }
    }
    // Nothing is changed unless everything can be.
    let mut names = BTreeSet::new();
    let restored = BTreeSet::from_iter(libraries.iter().map(|library| library.name.as_bytes()));
    for function in libraries.iter().flat_map(|library| &library.functions) {
        let owner = if policy == "flush" { None } else { kept(batch, &function_key(&function.name)) };
        let owner = owner.as_deref().and_then(|entry| entry.splitn(3, |byte| *byte == b' ').nth(2));
        if !names.insert(function.name.to_ascii_lowercase())
            || owner.is_some_and(|owner| !restored.contains(owner))
        {
            return Err(format!("ERR Function {} already exists", function.name).into());
        }
    }
    if policy == "flush" {
        remove_all(batch)?;
    }
    for library in libraries {
        let old = Library::kept(batch, session, library.name.as_bytes())?;
        library.keep(batch, old)?;
    }
    Ok(Reply::OK)
}
