//! Reads lines from a terminal with rustyline, and gives it the history and the completions.

use std::collections::VecDeque;
use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use kv_transfer::say;
use rustyline::completion::{Completer, Pair};
use rustyline::error::ReadlineError;
use rustyline::history::MemHistory;
use rustyline::{CompletionType, Config, Context, Helper};

/// Most lines of the history. Older ones are dropped.
const HISTORY: usize = 1000;

/// Reads lines at a prompt.
pub(crate) struct Editor {
    lines: rustyline::Editor<Names, MemHistory>,
    /// rustyline's own file history would change the mode of a link's target, such as `/dev/null`.
    file: Option<PathBuf>,
    /// The lines of the file.
    saved: VecDeque<String>,
    may_save: fn(&str) -> bool,
}

impl Editor {
    /// Tab completes `names`. The history continues in `file`, if it can be read and written.
    /// That file keeps only the lines that `may_save` accepts.
    ///
    /// # Errors
    /// The errors of the terminal.
    pub(crate) fn new(
        names: Vec<String>,
        file: Option<PathBuf>,
        may_save: fn(&str) -> bool,
    ) -> rustyline::Result<Editor> {
        let config = Config::builder().max_history_size(HISTORY)?.history_ignore_space(true);
        let config = config.completion_type(CompletionType::List).completion_show_all_if_ambiguous(true);
        // Each line of a pasted text is a command.
        let config = config.bracketed_paste(false).build();
        let history = MemHistory::with_config(&config);
        let mut lines = rustyline::Editor::with_history(config, history)?;
        lines.set_helper(Some(Names(names)));
        let bytes = file.as_ref().and_then(|file| std::fs::read(file).ok()).unwrap_or_default();
        // A line that is not UTF-8 could not be executed.
        for line in bytes.split(|byte| *byte == b'\n').filter_map(|line| std::str::from_utf8(line).ok()) {
            lines.add_history_entry(line)?;
        }
        let saved = lines.history().into_iter().filter(|line| may_save(line)).cloned().collect();
        Ok(Editor { lines, file, saved, may_save })
    }

    /// Reads a line, or `None` after Ctrl-D. Ctrl-C discards the line, and so does input that is
    /// not UTF-8. A line that begins with a blank stays out of the history.
    ///
    /// # Errors
    /// The errors of the terminal.
    pub(crate) fn read(&mut self, prompt: &str) -> rustyline::Result<Option<String>> {
        let line = match self.lines.readline(prompt) {
            Err(ReadlineError::Eof) => return Ok(None),
            Err(ReadlineError::Interrupted) => String::new(),
            Err(ReadlineError::Io(error)) if error.kind() == std::io::ErrorKind::InvalidData => {
                say!("\nkvctl: the input is not UTF-8");
                String::new()
            }
            line => line?,
        };
        if self.lines.add_history_entry(&line)?
            && (self.may_save)(&line)
            && let Some(file) = &self.file
        {
            if self.saved.len() == HISTORY {
                self.saved.pop_front();
            }
            self.saved.push_back(line.clone());
            // A prompt works without a history, too. Only its owner may read the values in it.
            let text: String = self.saved.iter().flat_map(|line| [line, "\n"]).collect();
            let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(file);
            let _ = file.and_then(|mut file| file.write_all(text.as_bytes()));
        }
        Ok(Some(line))
    }
}

/// The words that a line may begin with.
struct Names(Vec<String>);

impl Completer for Names {
    type Candidate = Pair;

    fn complete(&self, line: &str, cursor: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<Pair>)> {
        let found = self.0.iter().filter(|name| name.starts_with(&line[..cursor]));
        Ok((0, found.map(|name| Pair { display: name.clone(), replacement: format!("{name} ") }).collect()))
    }
}

impl rustyline::hint::Hinter for Names {
    type Hint = String;
}

impl rustyline::highlight::Highlighter for Names {}

impl rustyline::validate::Validator for Names {}

impl Helper for Names {}
