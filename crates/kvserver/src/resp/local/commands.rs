//! `COMMAND`: the table, told to clients.

use bytes::Bytes;

use super::{Context, lower, unknown_subcommand, wrong_arguments};
use crate::acl;
use crate::command::glob;
use crate::resp::decode::Arguments;
use crate::resp::encode::{Output, Version};
use crate::resp::subcommand::Subcommand;
use crate::resp::syntax;
use crate::resp::table::{self, Spec, TABLE};

/// `COMMAND [COUNT | LIST [FILTERBY ...] | INFO [name ...] | DOCS [name ...] | GETKEYS ... |
/// GETKEYSANDFLAGS ...]`
pub(in crate::resp) fn command(context: &mut Context<'_>, words: Arguments<'_>) {
    if words.len() == 1 {
        return tell_all(context.out, context.session.version);
    }
    let version = context.session.version;
    let subcommand = lower(words, 1);
    context.connection.data.note_subcommand(&subcommand);
    match (subcommand.as_str(), words.len()) {
        ("count", 2) => context.out.count(TABLE.len() as u64),
        ("list", 2) => list(context.out, |_| true),
        ("list", 5) if lower(words, 2) == "filterby" => {
            let wanted = lower(words, 4);
            match lower(words, 3).as_str() {
                "pattern" => list(context.out, |name| glob::matches(wanted.as_bytes(), name.as_bytes())),
                "aclcat" => {
                    let mut names: Vec<&str> = acl::names(&wanted).into_iter().flatten().collect();
                    names.extend(TABLE.iter().filter(|spec| spec.is_in(&wanted)).map(|spec| spec.name));
                    list(context.out, |name| names.contains(&name));
                }
                "module" => list(context.out, |_| false),
                _ => context.out.error("ERR syntax error"),
            }
        }
        ("list", _) => context.out.error("ERR syntax error"),
        ("info", 2) => tell_all(context.out, version),
        ("info", _) => {
            context.out.array(words.len() - 2);
            for name in words.tail(2) {
                match find(name) {
                    Some((spec, name, arity)) => tell(context.out, version, spec, name, arity),
                    None => context.out.null(version),
                }
            }
        }
        ("docs", _) => {
            let chosen: Vec<_> = if words.len() == 2 {
                TABLE.iter().map(|spec| (spec, spec.name, spec.arity)).collect()
            } else {
                words.tail(2).filter_map(find).collect()
            };
            context.out.map(chosen.len(), version);
            chosen.into_iter().for_each(|(spec, name, _)| document(context.out, version, spec, name));
        }
        ("getkeys" | "getkeysandflags", 3..) => keys(context, words, subcommand == "getkeysandflags"),
        ("count" | "getkeys" | "getkeysandflags", _) => wrong_arguments(context, "command", &subcommand),
        _ => unknown_subcommand(context, words),
    }
}

/// Tells the keys of a request, and what it does with them if that is asked for.
fn keys(context: &mut Context<'_>, words: Arguments<'_>, with_flags: bool) {
    let (inner, out) = (acl::Behind(&words, 2), &mut *context.out);
    let Some((_, spec)) = table::find(words.get(2)) else {
        return out.error("ERR Invalid command specified");
    };
    let may_lack_keys = spec.flags.contains(&"no_mandatory_keys");
    if spec.keys.0 == 0 && !may_lack_keys {
        return out.error("ERR The command has no key arguments");
    }
    if !spec.fits(words.len() - 2) {
        return out.error("ERR Invalid number of arguments specified for command");
    }
    let keys = acl::described_keys(spec, &inner);
    if keys.is_empty() && !may_lack_keys {
        return out.error("ERR Invalid arguments specified for command");
    }
    out.array(keys.len());
    for (place, flags) in keys {
        if with_flags {
            out.array(2);
        }
        out.bulk(words.get(place + 2));
        if with_flags {
            out.set(flags.len(), context.session.version);
            flags.iter().for_each(|flag| out.simple(flag));
        }
    }
}

/// The names of the commands and subcommands that are wanted.
fn list(out: &mut Output, is_wanted: impl Fn(&str) -> bool) {
    let all = TABLE.iter().flat_map(|spec| [spec.name].into_iter().chain(acl::subcommands(spec)));
    let names: Vec<&str> = all.filter(|name| is_wanted(name)).collect();
    out.array(names.len());
    names.iter().for_each(|name| out.bulk(name.as_bytes()));
}

fn tell_all(out: &mut Output, version: Version) {
    out.array(TABLE.len());
    TABLE.iter().for_each(|spec| tell(out, version, spec, spec.name, spec.arity));
}

/// Returns the row, the name and the arity of a command or subcommand.
fn find(name: &[u8]) -> Option<(&'static Spec, &'static str, i32)> {
    let command = table::find(name).map(|(_, spec)| (spec, spec.name, spec.arity));
    command.or_else(|| Subcommand::find(name).map(|found| (found.spec, found.name, found.arity())))
}

/// Appends a name and its map for `COMMAND DOCS`.
fn document(out: &mut Output, version: Version, spec: &'static Spec, name: &str) {
    let (arguments, subcommands) = match Subcommand::find(name.as_bytes()) {
        Some(subcommand) => (subcommand.syntax(), Vec::new()),
        None => (spec.syntax, acl::subcommands(spec)),
    };
    out.bulk(name.as_bytes());
    out.map(4 + usize::from(!subcommands.is_empty()), version);
    for (key, value) in [("summary", spec.summary), ("since", "1.0.0"), ("group", spec.group)] {
        out.bulk(key.as_bytes());
        out.bulk(value.as_bytes());
    }
    out.bulk(b"arguments");
    syntax::encode(&syntax::parse(arguments), out, version);
    if !subcommands.is_empty() {
        out.bulk(b"subcommands");
        out.map(subcommands.len(), version);
        subcommands.iter().for_each(|name| document(out, version, spec, name));
    }
}

/// One row, in the ten fields of Redis 7: name, arity, flags, first key, last key, step,
/// categories, tips, key specifications, subcommands.
fn tell(out: &mut Output, version: Version, spec: &Spec, name: &str, arity: i32) {
    out.array(10);
    out.bulk(name.as_bytes());
    out.integer(i64::from(arity));
    out.set(spec.flags.len(), version);
    spec.flags.iter().for_each(|flag| out.simple(flag));
    let (first, last, step) = spec.keys;
    [first, last, step].iter().for_each(|&number| out.integer(i64::from(number)));
    let categories: Vec<&str> = acl::categories(name).collect();
    out.set(categories.len(), version);
    categories.iter().for_each(|category| out.simple(&format!("@{category}")));
    out.set(0, version);
    let keys = KeySpec::all(spec, name, arity);
    out.set(keys.len(), version);
    keys.iter().for_each(|keys| keys.encode(out, version));
    out.set(0, version);
}

/// Where some keys of a command are, and what it does with them. Cluster clients find the keys of a
/// request with it.
#[derive(Debug, PartialEq, Eq)]
struct KeySpec {
    flags: Vec<&'static str>,
    /// The place of the first key, or of their number.
    index: i64,
    /// How the others are found: the name of the method, and its numbers.
    method: &'static str,
    numbers: [(&'static str, i64); 3],
}

impl KeySpec {
    /// All those of a command, or of one of its subcommands. Keys that are used alike and stand
    /// together share one.
    fn all(spec: &Spec, name: &str, arity: i32) -> Vec<KeySpec> {
        if spec.flags.contains(&"no_mandatory_keys") {
            let used: &[_] = if spec.flags.contains(&"readonly") {
                &["RO", "access"]
            } else {
                &["RW", "access", "update"]
            };
            let numbers = [("keynumidx", 0), ("firstkey", 1), ("keystep", 1)];
            return vec![KeySpec { flags: used.to_vec(), index: 2, method: "keynum", numbers }];
        }
        let (_, last, step) = spec.keys;
        // A request with as few words as the command allows has a key of each use.
        let mut shortest: Vec<Bytes> =
            name.split('|').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        shortest.resize(arity.unsigned_abs() as usize, Bytes::new());
        let mut specs: Vec<KeySpec> = Vec::new();
        for (place, mut flags) in acl::described_keys(spec, &&shortest[..]) {
            if matches!(spec.name, "set" | "bitfield" | "delex") {
                // Its options decide.
                flags = vec!["RW", "access", "update", "variable_flags"];
            }
            let place = place as i64;
            match specs.last_mut().filter(|known| known.flags == flags) {
                Some(known) => known.numbers[0].1 = place - known.index,
                None => {
                    let numbers = [("lastkey", 0), ("keystep", i64::from(step)), ("limit", 0)];
                    specs.push(KeySpec { flags, index: place, method: "range", numbers });
                }
            }
        }
        if let Some(rest) = specs.last_mut().filter(|_| last < 0) {
            rest.numbers[0].1 = i64::from(last);
        }
        specs
    }

    fn encode(&self, out: &mut Output, version: Version) {
        out.map(3, version);
        out.bulk(b"flags");
        out.set(self.flags.len(), version);
        self.flags.iter().for_each(|flag| out.simple(flag));
        let searches = [
            ("begin_search", "index", &[("index", self.index)][..]),
            ("find_keys", self.method, &self.numbers),
        ];
        for (search, method, numbers) in searches {
            out.bulk(search.as_bytes());
            out.map(2, version);
            out.bulk(b"type");
            out.bulk(method.as_bytes());
            out.bulk(b"spec");
            out.map(numbers.len(), version);
            for (name, number) in numbers {
                out.bulk(name.as_bytes());
                out.integer(*number);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_specifications_are_those_of_redis() {
        let described = |name: &str| {
            let (spec, name, arity) = find(name.as_bytes()).unwrap();
            let text = |keys: &KeySpec| {
                let [(_, a), (_, b), (_, c)] = keys.numbers;
                format!("{} at {}, {} {a} {b} {c}", keys.flags.join(" "), keys.index, keys.method)
            };
            KeySpec::all(spec, name, arity).iter().map(text).collect::<Vec<_>>().join("; ")
        };
        // What redis-server 7.0.15 says.
        for (name, expected) in [
            ("get", "RO access at 1, range 0 1 0"),
            ("set", "RW access update variable_flags at 1, range 0 1 0"),
            ("mget", "RO access at 1, range -1 1 0"),
            ("mset", "OW update at 1, range -1 2 0"),
            ("lcs", "RO access at 1, range 1 1 0"),
            ("rename", "RW access delete at 1, range 0 1 0; OW update at 2, range 0 1 0"),
            ("bitop", "OW update at 2, range 0 1 0; RO access at 3, range -1 1 0"),
            ("evalsha", "RW access update at 2, keynum 0 1 1"),
            ("fcall_ro", "RO access at 2, keynum 0 1 1"),
            ("object", ""),
            ("object|encoding", "RO at 2, range 0 1 0"),
            ("ping", ""),
        ] {
            assert_eq!(described(name), expected, "{name}");
        }
    }
}
