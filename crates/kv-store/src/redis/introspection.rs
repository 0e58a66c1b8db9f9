//! `COMMAND`: describes the rows to clients.

use kv_protocol::command::glob::{LONG_PATTERNS, MAX_NAME_PATTERN_BYTES, Matcher};
use kv_protocol::table::keys::{KeySpec, Positions, use_names};

use super::spec::*;
use super::{MAX_ROWS, Reply, Result, SYNTAX, Words, commands, count, find, syntax, tips};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    let row = |line, run| plain(line, run).flags(ALWAYS);
    family("server", "connection", [
        row("command", info).arity(-1).doc("Describes all commands."),
        row("command|count", |_| Ok(count(listed().count()))).doc("Counts the commands."),
        row("command|list [FILTERBY (MODULE name|ACLCAT category|PATTERN pattern)]", list)
            .doc("Lists the names of commands and subcommands."),
        row("command|info [name...]", info).doc("Returns the arity, flags, keys and categories of commands."),
        row("command|docs [name...]", docs).doc("Returns the summaries and arguments of commands."),
        row("command|getkeys command [arg...]", |words| keys(words, false)).doc("Returns the keys of a request."),
        row("command|getkeysandflags command [arg...]", |words| keys(words, true))
            .doc("Returns the keys of a request, and how it uses them."),
    ])
}

fn listed() -> impl Iterator<Item = &'static Spec> {
    commands().filter(|row| row.is_listed())
}

fn subcommands(row: &Spec) -> impl Iterator<Item = &'static Spec> + use<> {
    row.subcommands().iter().filter(|row| row.is_listed())
}

/// Returns the rows that a request names, such as `get` or `config|get`. Without names, all.
fn named(words: Words<'_>) -> Result<Vec<Option<&'static Spec>>> {
    let row = |name: &[u8]| super::rows().iter().find(|row| name.eq_ignore_ascii_case(row.name.as_bytes()));
    match words.tail(2) {
        [] => Ok(listed().map(Some).collect()),
        // The description of one name may take 25 KB.
        names if names.len() > MAX_ROWS => {
            Err(format!("ERR ask for at most {MAX_ROWS} commands at a time").into())
        }
        names => Ok(names.iter().map(|name| row(name).filter(|row| row.is_listed())).collect()),
    }
}

fn set<T: Into<std::borrow::Cow<'static, str>>>(names: impl Iterator<Item = T>) -> Reply {
    Reply::Set(names.map(|name| Reply::Status(name.into())).collect())
}

fn list(words: Words<'_>) -> Result {
    if words.len() == 5 && words.is(3, "pattern") && words.get(4).len() > MAX_NAME_PATTERN_BYTES {
        return Err(LONG_PATTERNS.into());
    }
    let wanted = if words.len() == 5 { words.text(4).to_ascii_lowercase() } else { String::new() };
    let is_wanted: fn(&Spec, &str, &mut Matcher) -> bool = match words.len() {
        2 => |_, _, _| true,
        5 if !words.is(2, "filterby") => return Err(SYNTAX),
        5 if words.is(3, "module") => |_, _, _| false,
        5 if words.is(3, "pattern") => {
            |row, pattern, matcher| matcher.matches(pattern.as_bytes(), row.name.as_bytes())
        }
        // The group or a flag of a command counts as well.
        5 if words.is(3, "aclcat") => |row, name, _| {
            row.is_in(name)
                || row.id == row.command_id && row.flag_names().chain([row.group]).any(|own| own == name)
        },
        _ => return Err(SYNTAX),
    };
    let rows = listed().flat_map(|row| [row].into_iter().chain(subcommands(row)));
    let mut matcher = Matcher::default();
    let rows = rows.filter(|row| is_wanted(row, &wanted, &mut matcher));
    Ok(Reply::Array(rows.map(|row| Reply::text(row.name)).collect()))
}

fn info(words: Words<'_>) -> Result {
    Ok(Reply::Array(named(words)?.into_iter().map(|row| row.map_or(Reply::Null, describe)).collect()))
}

/// Returns the ten fields of Redis 7: name, arity, flags, first key, last key, step, categories,
/// tips, key specifications, subcommands.
fn describe(row: &Spec) -> Reply {
    // The three numbers cover the keys whose indices are fixed.
    let mut ranges = row.key_specs.iter().filter_map(|keys| match keys.positions {
        Positions::Range { first, last, step } => Some([first as i64, last as i64, step as i64]),
        Positions::Counted { .. } | Positions::Found { .. } => None,
    });
    let [first, last, step] = ranges.next().unwrap_or_default();
    let last = ranges.next_back().map_or(last, |[_, last, _]| last);
    let categories = CATEGORIES.iter().filter(|name| row.is_in(name)).map(|name| format!("@{name}"));
    Reply::Array(vec![
        Reply::text(row.name),
        Reply::Integer(row.arity.into()),
        set(row.flag_names()),
        Reply::Integer(first),
        Reply::Integer(last),
        Reply::Integer(step),
        set(categories),
        Reply::Set(tips::of(row.name).map(Reply::text).collect()),
        Reply::Set(row.key_specs.iter().map(describe_keys).collect()),
        Reply::Set(subcommands(row).map(describe).collect()),
    ])
}

fn describe_keys(keys: &KeySpec) -> Reply {
    let search = |method, numbers: &[(&'static str, isize)]| {
        let numbers = numbers.iter().map(|(name, number)| (*name, Reply::Integer(*number as i64)));
        Reply::fields([("type", Reply::text(method)), ("spec", Reply::fields(numbers))])
    };
    let at = |index: usize| search("index", &[("index", index as isize)]);
    let (begin, others) = match keys.positions {
        Positions::Found { keyword: ("", _), .. } => (search("unknown", &[]), search("unknown", &[])),
        Positions::Found { keyword: (word, from), .. } => {
            let spec = Reply::fields([("keyword", Reply::text(word)), ("startfrom", count(from))]);
            // Half of the words after `STREAMS` are keys.
            let (last, limit) = if word == "STREAMS" { (-1, 2) } else { (0, 0) };
            let others = search("range", &[("lastkey", last), ("keystep", 1), ("limit", limit)]);
            (Reply::fields([("type", Reply::text("keyword")), ("spec", spec)]), others)
        }
        Positions::Range { first, last, step } => {
            let last = if last < 0 { last } else { last - first as isize };
            (at(first), search("range", &[("lastkey", last), ("keystep", step as isize), ("limit", 0)]))
        }
        Positions::Counted { index: position, step } => {
            (at(position), search("keynum", &[("keynumidx", 0), ("firstkey", 1), ("keystep", step as isize)]))
        }
    };
    let flags = set(use_names(keys.uses).chain(keys.narrow.map(|_| "variable_flags")));
    Reply::fields([("flags", flags), ("begin_search", begin), ("find_keys", others)])
}

fn docs(words: Words<'_>) -> Result {
    Ok(Reply::fields(named(words)?.into_iter().flatten().map(document)))
}

fn document(row: &Spec) -> (&'static str, Reply) {
    let fields = [
        ("summary", Reply::text(row.summary)),
        ("since", Reply::text("1.0.0")),
        ("group", Reply::text(row.group)),
        ("arguments", syntax::describe(&syntax::parse(row.syntax))),
    ];
    let subcommands = (!row.subcommands.is_empty()).then(|| Reply::fields(subcommands(row).map(document)));
    (row.name, Reply::fields(fields.into_iter().chain(subcommands.map(|map| ("subcommands", map)))))
}

fn keys(words: Words<'_>, with_uses: bool) -> Result {
    let request = words.tail(2);
    let row = find(&request).filter(|row| !row.has(INTERNAL) && !row.lacks_subcommand(&request));
    let row = row.ok_or("ERR Invalid command specified")?;
    if row.key_specs.is_empty() {
        return Err("ERR The command has no key arguments".into());
    }
    if !row.fits(request.len()) {
        return Err("ERR Invalid number of arguments specified for command".into());
    }
    let describe = |(index, uses): (usize, u8)| {
        let key = Reply::text(request[index]);
        if with_uses { Reply::Array(vec![key, set(use_names(uses))]) } else { key }
    };
    let keys: Vec<Reply> = row.all_keys_of(&request).map(describe).collect();
    if keys.is_empty() && !row.has(NO_MANDATORY_KEYS) {
        return Err("ERR Invalid arguments specified for command".into());
    }
    Ok(Reply::Array(keys))
}
