//! Gives renamed commands their usual names right after decoding. So transactions, the rights of
//! users and other nodes see only those.

use kv_protocol::command::received::{Input, SharedInput};
use kv_protocol::table;
use kv_store::redis::renames::{Meaning, Renames};

use super::{Arguments, RequestBatch};

impl RequestBatch {
    /// Copies the batch if one of its requests has the new or the former name of a command.
    #[inline(never)]
    pub(in crate::resp) fn undo_renames(&mut self, renames: &Renames) {
        let is_unchanged = |words| names(words, renames).all(|(_, it)| it == Meaning::Unchanged);
        if self.iter().all(is_unchanged) {
            return;
        }
        let mut bytes = Vec::with_capacity(self.input_bytes());
        let mut spans = Vec::with_capacity(self.input.spans.len());
        for words in self.iter() {
            let mut names = names(words, renames).peekable();
            for (index, word) in words.tail(0).enumerate() {
                let start = bytes.len();
                match names.next_if(|(own, _)| *own == index).map(|(_, meaning)| meaning) {
                    Some(Meaning::Command(name)) => bytes.extend_from_slice(name.as_bytes()),
                    // No command has such a name, and the error shows a name up to its first zero.
                    Some(Meaning::Unknown) => bytes.extend(word.iter().chain(b"\0")),
                    Some(Meaning::Unchanged) | None => bytes.extend_from_slice(word),
                }
                spans.push((start..bytes.len()).into());
            }
        }
        *SharedInput::get_mut(&mut self.input).expect("a new batch shares nothing") =
            Input::new(bytes, spans);
    }
}

/// Returns the index and the meaning of each word that names a command: the first word, and the
/// command of `ONCE`.
fn names(words: Arguments<'_>, renames: &Renames) -> impl Iterator<Item = (usize, Meaning)> {
    let name = |index: usize| (index < words.len()).then(|| (index, renames.meaning(words.get(index))));
    let first = name(0);
    let command = first.and_then(|(_, meaning)| match meaning {
        Meaning::Unchanged => table::command(words.get(0)),
        Meaning::Command(name) => table::command(name.as_bytes()),
        Meaning::Unknown => None,
    });
    first.into_iter().chain(command.and_then(|it| it.inner).and_then(name))
}
