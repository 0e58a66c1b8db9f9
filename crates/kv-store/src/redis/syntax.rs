//! The arguments of a command, as a line of text for people and as the tree that `COMMAND DOCS`
//! reports.
//!
//! ```text
//!   key value [NX|XX|IFEQ expected]     capitals are words to type, [ ] may be left out, | is a choice
//!   (key value)...                      ... may be repeated, ( ) groups
//! ```
//!
//! `redis-cli` completes commands and shows hints from that tree.

use kv_protocol::command::Reply;

use super::{Options, Result, SYNTAX};

#[cfg(test)]
pub(crate) mod examples;

impl Options<'_> {
    /// Returns the one of `names` that the next word is, in any case. The word is not copied.
    ///
    /// # Errors
    /// It is none of them.
    #[inline]
    pub(super) fn next_of(&mut self, names: &[&'static str]) -> Result<Option<&'static str>> {
        if self.left() == 0 {
            return Ok(None);
        }
        let index = self.value()?;
        names.iter().find(|name| self.words.is(index, name)).map(|name| Some(*name)).ok_or(SYNTAX)
    }
}

/// One argument, or several that belong together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Argument {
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
/// If a bracket is not closed. Lines are constants, and the catalog reads all of them.
pub(super) fn parse(line: &'static str) -> Vec<Argument> {
    let mut parser = Parser { rest: line };
    let arguments = parser.choice();
    assert!(parser.rest.is_empty(), "{:?} is left over in {line:?}", parser.rest);
    arguments
}

/// Returns how many words arguments take at least, and whether they can take more.
pub(super) fn count_words(arguments: &[Argument]) -> (i32, bool) {
    let each = arguments.iter().map(|argument| {
        let (least, more) = match &argument.kind {
            Kind::Token => (1, false),
            Kind::Value => (1 + i32::from(argument.token.is_some()), false),
            Kind::Block(parts) => count_words(parts),
            Kind::OneOf(parts) => {
                let each = parts.iter().map(|part| count_words(std::slice::from_ref(part)));
                each.reduce(|a, b| (a.0.min(b.0), a.1 || a != b)).unwrap_or_default()
            }
        };
        (if argument.optional { 0 } else { least }, more || argument.optional || argument.multiple)
    });
    each.fold((0, false), |(least, more), next| (least + next.0, more | next.1))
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

    fn describe(&self) -> Reply {
        let flags = [(self.optional, "optional"), (self.multiple, "multiple")];
        let flags =
            flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| Reply::Status(flag.into()));
        let mut fields = vec![("name", Reply::text(self.name())), ("type", Reply::text(self.type_name()))];
        fields.extend((self.type_name() == "key").then_some(("key_spec_index", Reply::Integer(0))));
        fields.extend(self.token.map(|token| ("token", Reply::text(token))));
        fields.extend((self.optional || self.multiple).then(|| ("flags", Reply::Set(flags.collect()))));
        if let Kind::OneOf(parts) | Kind::Block(parts) = &self.kind {
            fields.push(("arguments", describe(parts)));
        }
        Reply::fields(fields)
    }
}

/// Returns arguments as `COMMAND DOCS` shows them: maps, with maps inside for the parts of a group.
pub(super) fn describe(arguments: &[Argument]) -> Reply {
    Reply::Array(arguments.iter().map(Argument::describe).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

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
