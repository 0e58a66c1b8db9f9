//! Makes the extreme requests of a row from the arguments that `COMMAND DOCS` describes.

use std::collections::BTreeSet;

use ::redis::Value;

use super::{LIBRARY, SCRIPT, SCRIPT_DIGEST, is_long};

/// How often an argument is repeated. Together, the copies of a fixture are twice the cap.
const REPEATS: usize = 2000;

/// The highest integer, a count that no memory holds, and an offset that is just allowed.
const EXTREMES: [&str; 3] = ["9223372036854775807", "-100000000", "1000000"];

/// Further ones for `MOON_LONG=1`.
const MORE_EXTREMES: [&str; 3] = ["-9223372036854775808", "-9223372036854775807", "4000000000"];

/// The usual value of each argument that takes a number. An argument has its name, or that of its
/// row, a colon and its name.
#[rustfmt::skip]
const NUMBERS: &[(&str, &str)] = &[
    ("0", "start offset cursor index min first min-idle-time ms ttl len limit num-matches slot index1 max-deleted-id \
        local xread:entry-id xgroup|create:entry-id xgroup|setid:entry-id"),
    ("-1", "end stop lowerbound"),
    ("1", "increment decrement bit length rank score weight threshold timeout milliseconds replicas entries-read entry-id \
        frequency id client-id longitude latitude ratio hotkeys|start:count float integer"),
    ("2", "count db destination-db index2 protover"),
    ("1000", "seconds max last last-id entries-added radius width height bits upperbound"),
    ("9000000000", "unix-time-seconds"),
    ("9000000000000", "unix-time-milliseconds"),
];

/// Values for the arguments that are not numbers, each with the names of the arguments that take
/// it.
#[rustfmt::skip]
const TEXTS: &[(&str, &str)] = &[
    ("k", "key key1 key2 source sourcekey arg"),
    ("d", "destination destkey newkey once:key restore:key"),
    ("1", "value field member member1 member2 element pivot expected other message channel shardchannel prefix clientname \
        version password producer"),
    ("*", "pattern xadd:entry-id"),
    ("#", "sort:pattern sort_ro:pattern"),
    ("-", "zrangebylex:min zrevrangebylex:min zlexcount:min zremrangebylex:min"),
    ("+", "zrangebylex:max zrevrangebylex:max zlexcount:max zremrangebylex:max"),
    (">", "xreadgroup:entry-id"), ("earlier", "changes:cursor"),
    ("g", "group consumer"), ("new", "xgroup|create:group"),
    ("i64", "encoding"), ("km", "unit"), ("cpu", "metric"), ("withcoord", "option"), ("string", "type category"),
    ("mget", "command command|info:name command|docs:name"), ("del", "once:command"),
    ("all", "section"), ("command", "event"), ("slowlog-max-len", "config|set:name"),
    ("default", "username"), ("guest", "acl|setuser:username acl|deluser:username"), ("~k", "rule"),
    ("capa", "replconf:option"), ("?", "replication-id"),
    ("id", "filter"), ("nowhere:1", "address"), ("0123456789abcdef", "digest other-digest"),
    ("moon", "name function node-id"), ("other", "sentinel|failover:name"), ("payload", "payload serialized-value"),
    (SCRIPT, "script"), (SCRIPT_DIGEST, "sha1"), (LIBRARY, "code"),
];

pub(super) struct Row {
    pub(super) name: String,
    pub(super) group: String,
    arguments: Vec<Value>,
}

/// A part of one form of a command.
#[derive(Clone)]
enum Item {
    Text(String),
    Number(&'static str),
    /// `numkeys`, `numfields` or `numids`.
    Count,
    Repeated(Vec<Item>),
}

/// Returns the rows in a reply to `COMMAND DOCS`, with those of subcommands.
pub(super) fn rows(documents: &Value) -> Vec<Row> {
    let mut all = Vec::new();
    for (name, document) in documents.as_map_iter().unwrap() {
        match field(document, "subcommands") {
            Some(subcommands) => all.extend(rows(subcommands)),
            None => all.push(Row {
                name: text(name),
                group: text(field(document, "group").unwrap()),
                arguments: list(document, "arguments").to_vec(),
            }),
        }
    }
    all
}

impl Row {
    /// Each form as it is, with its repeatable arguments repeated, and with each number extreme.
    pub(super) fn requests(&self) -> BTreeSet<Vec<String>> {
        let mut requests = BTreeSet::new();
        for mut form in self.forms(&self.arguments) {
            form.splice(..0, self.name.split('|').map(|word| Item::Text(word.to_owned())));
            requests.insert(expand(&form, REPEATS).into_iter().map(|(word, _)| word).collect());
            let (usual, is_number): (Vec<_>, Vec<_>) = expand(&form, 1).into_iter().unzip();
            for index in (0..usual.len()).filter(|index| is_number[*index]) {
                for extreme in EXTREMES.into_iter().chain(MORE_EXTREMES.into_iter().filter(|_| is_long())) {
                    let mut words = usual.clone();
                    words[index] = extreme.to_owned();
                    requests.insert(words);
                }
            }
            requests.insert(usual);
        }
        requests
    }

    /// The shortest form, each form that differs from it in one argument, and one with all options.
    /// In the second kind only that argument gets extreme values.
    fn forms(&self, arguments: &[Value]) -> Vec<Vec<Item>> {
        let choices: Vec<_> = arguments.iter().map(|argument| self.choices(argument)).collect();
        let shortest: Vec<_> = choices.iter().map(|choices| choices[0].clone()).collect();
        let mut forms = vec![shortest.concat()];
        let fixed = |items: &Vec<Item>| {
            Vec::from_iter(expand(items, 1).into_iter().map(|(word, _)| Item::Text(word)))
        };
        for (index, choices) in choices.iter().enumerate() {
            for choice in &choices[1..] {
                let mut form: Vec<_> = shortest.iter().map(fixed).collect();
                form[index].clone_from(choice);
                forms.push(form.concat());
            }
        }
        forms.push(choices.iter().flat_map(|choices| choices.last().unwrap().clone()).collect());
        forms
    }

    /// What may stand for one argument, the shortest first.
    fn choices(&self, argument: &Value) -> Vec<Vec<Item>> {
        let has = |flag: &str| list(argument, "flags").iter().any(|own| text(own) == flag);
        let parts = list(argument, "arguments");
        let choices = match &*text(field(argument, "type").unwrap()) {
            "pure-token" => vec![Vec::new()],
            "oneof" => parts.iter().flat_map(|part| self.choices(part)).collect(),
            "block" => self.forms(parts),
            _ => vec![vec![self.value(&text(field(argument, "name").unwrap()))]],
        };
        let token = field(argument, "token").map(text);
        // These stand once before all of their values.
        let is_heading = matches!(token.as_deref(), Some("STREAMS" | "WEIGHTS" | "ID"));
        let token = Vec::from_iter(token.map(Item::Text));
        let complete = |items: Vec<Item>| match has("multiple") {
            true if is_heading => [token.clone(), vec![Item::Repeated(items)]].concat(),
            true => vec![Item::Repeated([token.clone(), items].concat())],
            false => [token.clone(), items].concat(),
        };
        has("optional").then(Vec::new).into_iter().chain(choices.into_iter().map(complete)).collect()
    }

    fn value(&self, name: &str) -> Item {
        if matches!(name, "numkeys" | "numfields" | "numids") {
            return Item::Count;
        }
        let find = |name: &str| {
            let has = |(_, names): &&(&str, &str)| names.split(' ').any(|own| own == name);
            let number = NUMBERS.iter().find(has).map(|(usual, _)| Item::Number(usual));
            number.or(TEXTS.iter().find(has).map(|(usual, _)| Item::Text((*usual).to_owned())))
        };
        let found = find(&format!("{}:{name}", self.name)).or(find(name));
        found.unwrap_or_else(|| panic!("add the argument {name} of {} to NUMBERS or TEXTS", self.name))
    }
}

/// The words of a form, each with whether it is a number.
fn expand(form: &[Item], repeats: usize) -> Vec<(String, bool)> {
    let words = |item: &Item| match item {
        Item::Text(text) => vec![(text.clone(), false)],
        Item::Number(usual) => vec![((*usual).to_owned(), true)],
        Item::Count => vec![(repeats.to_string(), true)],
        Item::Repeated(items) => vec![expand(items, 1); repeats].concat(),
    };
    form.iter().flat_map(words).collect()
}

fn field<'a>(map: &'a Value, name: &str) -> Option<&'a Value> {
    map.as_map_iter()?.find(|(key, _)| text(key) == name).map(|(_, value)| value)
}

fn list<'a>(map: &'a Value, name: &str) -> &'a [Value] {
    field(map, name).and_then(Value::as_sequence).unwrap_or_default()
}

fn text(value: &Value) -> String {
    ::redis::from_redis_value_ref(value).unwrap()
}
