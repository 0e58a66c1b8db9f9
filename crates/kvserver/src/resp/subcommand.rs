//! Subcommands such as `CONFIG GET`. The arguments in the row of their command describe them.

use super::syntax;
use super::table::{self, Spec, fits};
use crate::acl::{self, Words};

/// A subcommand that this server has.
#[derive(Clone, Copy)]
pub(super) struct Subcommand {
    /// The row of its command.
    pub(super) spec: &'static Spec,
    /// In lower case, such as `config|get`.
    pub(super) name: &'static str,
    /// Its own word and its arguments, such as `GET pattern...`.
    line: &'static str,
}

impl Subcommand {
    /// Returns all subcommands of a command. Most commands have none.
    pub(super) fn all(spec: &'static Spec) -> impl Iterator<Item = Subcommand> {
        acl::subcommands(spec).into_iter().map(move |name| {
            let word = &name[spec.name.len() + 1..];
            let line = lines(spec).into_iter().find(|line| first_word(line).eq_ignore_ascii_case(word));
            Subcommand { spec, name, line: line.unwrap_or("HELP") }
        })
    }

    /// Finds a name such as `config|get`, whatever the case of its letters.
    pub(super) fn find(name: &[u8]) -> Option<Subcommand> {
        let (_, spec) = table::find(name.split(|byte| *byte == b'|').next()?)?;
        Subcommand::all(spec).find(|known| known.name.as_bytes().eq_ignore_ascii_case(name))
    }

    /// Words of a request, both names included; negative for at least so many.
    pub(super) fn arity(self) -> i32 {
        let arity = syntax::arity(self.line);
        arity + arity.signum()
    }

    /// The arguments behind its own word.
    pub(super) fn syntax(self) -> &'static str {
        &self.line[first_word(self.line).len()..]
    }
}

/// Returns the lines of the subcommands. `COMMAND` works without one, so they stand in brackets.
fn lines(spec: &Spec) -> Vec<&'static str> {
    let inner = spec.syntax.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    syntax::choices(inner.unwrap_or(spec.syntax))
}

fn first_word(line: &str) -> &str {
    line.split([' ', '[']).next().unwrap_or_default()
}

/// Checks the subcommand of a request and its number of words, if the command has subcommands.
pub(super) fn check(spec: &'static Spec, words: &impl Words) -> Result<(), String> {
    let mut known = Subcommand::all(spec).peekable();
    if words.count() < 2 || known.peek().is_none() {
        return Ok(());
    }
    let word = words.word(1);
    match known.find(|known| first_word(known.line).as_bytes().eq_ignore_ascii_case(word)) {
        Some(known) if fits(known.arity(), words.count()) => Ok(()),
        Some(known) => Err(format!("ERR wrong number of arguments for '{}' command", known.name)),
        None => Err(unknown(spec.name, word)),
    }
}

/// Returns the error for a subcommand that is not there, in the words of Redis.
pub(super) fn unknown(command: &str, word: &[u8]) -> String {
    let shown = String::from_utf8_lossy(&word[..word.len().min(128)]);
    format!("ERR unknown subcommand '{shown}'. Try {} HELP.", command.to_ascii_uppercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_of_a_command_is_a_subcommand_whose_arguments_can_be_read() {
        for spec in table::TABLE.iter().filter(|spec| Subcommand::all(spec).next().is_some()) {
            for line in lines(spec) {
                assert!(Subcommand::all(spec).any(|known| known.line == line), "{} {line}", spec.name);
            }
            Subcommand::all(spec).for_each(|known| drop(syntax::parse(known.syntax())));
        }
    }
}
