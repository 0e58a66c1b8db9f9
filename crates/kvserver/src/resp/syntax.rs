//! The arguments of a command, as a line of text for people and as the tree that `COMMAND DOCS`
//! tells.
//!
//! ```text
//!   key value [NX|XX|IFEQ expected]     capitals are words to type, [ ] may be left out, | is a choice
//!   (key value)...                      ... may be repeated, ( ) groups
//! ```
//!
//! `redis-cli` completes commands and shows hints from that tree.

use super::encode::{Output, Version};

/// One argument, or several that belong together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Argument {
    /// Empty for a word to type that has no value.
    name: String,
    /// The word to type, in front of the value if there is one.
    token: Option<&'static str>,
    kind: Kind,
    optional: bool,
    multiple: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Kind {
    /// A word to type and nothing else.
    Token,
    Value,
    OneOf(Vec<Argument>),
    Block(Vec<Argument>),
}

/// Reads the arguments of a line such as `key [key...]`.
///
/// # Panics
/// If a bracket is not closed. Lines are constants of the command table, and a test reads all of
/// them.
pub(crate) fn parse(line: &'static str) -> Vec<Argument> {
    let mut parser = Parser { rest: line };
    let arguments = parser.choice();
    assert!(parser.rest.is_empty(), "{:?} is left over in {line:?}", parser.rest);
    arguments
}

/// The parts of a line such as `GET name|SET name (A|B)` that exclude each other.
pub(crate) fn choices(line: &'static str) -> Vec<&'static str> {
    let mut depth = 0;
    let is_border = |letter: char| {
        match letter {
            '(' | '[' => depth += 1,
            ')' | ']' => depth -= 1,
            _ => {}
        }
        letter == '|' && depth == 0
    };
    line.split(is_border).collect()
}

/// How many words a part such as `GET pattern...` takes; negative for at least so many.
pub(crate) fn arity(part: &str) -> i32 {
    let (mut needed, mut optional, mut is_other) = (String::new(), 0, false);
    for letter in part.chars() {
        match letter {
            '[' => optional += 1,
            ']' => optional -= 1,
            '(' => needed.push(' '),
            ')' => is_other = false,
            '|' if optional == 0 => is_other = true,
            letter if optional == 0 && !is_other => needed.push(letter),
            _ => {}
        }
    }
    let words = needed.split_whitespace().count() as i32;
    if part.contains('[') || part.contains("...") { -words } else { words }
}

struct Parser {
    rest: &'static str,
}

impl Parser {
    fn choice(&mut self) -> Vec<Argument> {
        let mut choices = vec![self.sequence()];
        while self.eat("|") {
            choices.push(self.sequence());
        }
        if choices.len() == 1 {
            return choices.remove(0);
        }
        vec![Argument::of(Kind::OneOf(choices.into_iter().map(Argument::block).collect()))]
    }

    fn sequence(&mut self) -> Vec<Argument> {
        let mut arguments = Vec::new();
        loop {
            self.rest = self.rest.trim_start();
            let mut argument = if self.eat("[") {
                let optional = Argument { optional: true, ..Argument::block(self.choice()) };
                assert!(self.eat("]"), "a [ is not closed before {:?}", self.rest);
                optional
            } else if self.eat("(") {
                let group = Argument::block(self.choice());
                assert!(self.eat(")"), "a ( is not closed before {:?}", self.rest);
                group
            } else if self.rest.is_empty() || self.rest.starts_with(['|', ']', ')']) {
                return arguments;
            } else {
                self.word()
            };
            argument.multiple = self.eat("...");
            arguments.push(argument);
        }
    }

    /// A value, or a word to type with the value behind it.
    fn word(&mut self) -> Argument {
        let word = self.take_word();
        if word.starts_with(|first: char| first.is_ascii_lowercase()) {
            return Argument { name: word.to_owned(), ..Argument::of(Kind::Value) };
        }
        let value = self.rest.strip_prefix(' ');
        if value.is_some_and(|value| value.starts_with(|first: char| first.is_ascii_lowercase())) {
            self.rest = self.rest.trim_start();
            let name = self.take_word().to_owned();
            return Argument { name, token: Some(word), ..Argument::of(Kind::Value) };
        }
        Argument { name: word.to_ascii_lowercase(), token: Some(word), ..Argument::of(Kind::Token) }
    }

    fn take_word(&mut self) -> &'static str {
        let end = self.rest.find([' ', '|', '[', ']', '(', ')', '.']).unwrap_or(self.rest.len());
        let (word, rest) = self.rest.split_at(end);
        self.rest = rest;
        word
    }

    fn eat(&mut self, text: &str) -> bool {
        let rest = self.rest.strip_prefix(text);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }
}

impl Argument {
    fn of(kind: Kind) -> Argument {
        Argument { name: String::new(), token: None, kind, optional: false, multiple: false }
    }

    /// Several arguments as one; a single one stays what it is.
    fn block(mut arguments: Vec<Argument>) -> Argument {
        if arguments.len() == 1 { arguments.remove(0) } else { Argument::of(Kind::Block(arguments)) }
    }

    /// The name that Redis would give: that of a group is made of its parts.
    fn name(&self) -> String {
        match &self.kind {
            Kind::Token | Kind::Value => self.name.clone(),
            Kind::OneOf(parts) | Kind::Block(parts) => {
                parts.iter().map(Argument::name).collect::<Vec<_>>().join("_")
            }
        }
    }

    fn type_name(&self) -> &'static str {
        match &self.kind {
            Kind::Token => "pure-token",
            Kind::OneOf(_) => "oneof",
            Kind::Block(_) => "block",
            Kind::Value => match self.name.as_str() {
                "key" => "key",
                "pattern" => "pattern",
                "count" | "cursor" | "start" | "end" | "increment" | "decrement" | "index" | "timeout"
                | "protover" | "replicas" | "id" => "integer",
                _ => "string",
            },
        }
    }

    /// Appends the argument as `COMMAND DOCS` tells it: a map, with maps inside for the parts of a
    /// group.
    fn encode(&self, out: &mut Output, version: Version) {
        let flags: Vec<&str> = [(self.optional, "optional"), (self.multiple, "multiple")]
            .into_iter()
            .filter_map(|(is_set, flag)| is_set.then_some(flag))
            .collect();
        let parts = match &self.kind {
            Kind::OneOf(parts) | Kind::Block(parts) => Some(parts),
            Kind::Token | Kind::Value => None,
        };
        let is_key = self.type_name() == "key";
        let optional_fields = [is_key, self.token.is_some(), !flags.is_empty(), parts.is_some()];
        out.map(2 + optional_fields.iter().filter(|is_there| **is_there).count(), version);
        out.bulk(b"name");
        out.bulk(self.name().as_bytes());
        out.bulk(b"type");
        out.bulk(self.type_name().as_bytes());
        if is_key {
            out.bulk(b"key_spec_index");
            out.integer(0);
        }
        if let Some(token) = self.token {
            out.bulk(b"token");
            out.bulk(token.as_bytes());
        }
        if !flags.is_empty() {
            out.bulk(b"flags");
            out.set(flags.len(), version);
            flags.iter().for_each(|flag| out.simple(flag));
        }
        if let Some(parts) = parts {
            out.bulk(b"arguments");
            encode(parts, out, version);
        }
    }
}

/// Appends arguments as `COMMAND DOCS` tells them.
pub(crate) fn encode(arguments: &[Argument], out: &mut Output, version: Version) {
    out.array(arguments.len());
    arguments.iter().for_each(|argument| argument.encode(out, version));
}

#[cfg(test)]
mod tests {
    use super::super::table::TABLE;
    use super::*;

    /// How many words arguments take at least, and whether they can take more.
    fn words(arguments: &[Argument]) -> (i32, bool) {
        let each = arguments.iter().map(|argument| {
            let (least, more) = match &argument.kind {
                Kind::Token => (1, false),
                Kind::Value => (1 + i32::from(argument.token.is_some()), false),
                Kind::Block(parts) => words(parts),
                Kind::OneOf(parts) => {
                    let each: Vec<_> = parts.iter().map(|part| words(std::slice::from_ref(part))).collect();
                    let least = each.iter().map(|(least, _)| *least).min().unwrap();
                    (least, each.iter().any(|part| *part != (least, false)))
                }
            };
            (if argument.optional { 0 } else { least }, more || argument.optional || argument.multiple)
        });
        each.fold((0, false), |(least, more), next| (least + next.0, more | next.1))
    }

    #[test]
    fn the_arguments_of_every_command_fit_its_arity() {
        for spec in TABLE {
            let (least, more) = match spec.name {
                // It tells which subcommand is wanted before it counts words.
                "config" => (1, true),
                _ => words(&parse(spec.syntax)),
            };
            assert_eq!(spec.arity.abs(), 1 + least, "{} {}", spec.name, spec.syntax);
            assert!(spec.arity < 0 || !more, "{} {}", spec.name, spec.syntax);
        }
    }

    #[test]
    fn a_line_becomes_the_tree_of_command_docs() {
        let arguments = parse("key [NX|IFEQ expected] (field value)...");
        assert_eq!(arguments.len(), 3);
        assert_eq!((arguments[0].type_name(), arguments[0].optional), ("key", false));
        assert_eq!((arguments[1].type_name(), arguments[1].optional), ("oneof", true));
        let Kind::OneOf(choices) = &arguments[1].kind else { panic!("{arguments:?}") };
        assert_eq!((choices[0].type_name(), choices[0].token), ("pure-token", Some("NX")));
        assert_eq!((choices[1].type_name(), choices[1].token), ("string", Some("IFEQ")));
        assert_eq!(choices[1].name(), "expected");
        assert_eq!((arguments[2].type_name(), arguments[2].multiple), ("block", true));
        assert_eq!(arguments[2].name(), "field_value");
    }
}
