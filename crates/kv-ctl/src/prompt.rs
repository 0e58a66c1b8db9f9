//! `kvctl prompt`: commands line by line, over one connection.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::os::unix::ffi::OsStringExt as _;

use bytes::Bytes;
use clap::{CommandFactory as _, Parser};
use kv_transfer::terminal::{output_failure, take_warning};

use crate::arguments::{Command, parse};
use crate::editor::Editor;
use crate::operations::{read_lines, words};
use crate::{CtlError, FAILED, OK, Session, UNKNOWN, help, report, show_usage};

/// A line of the prompt.
#[derive(Parser)]
#[command(
    name = "kvctl",
    no_binary_name = true,
    disable_help_flag = true,
    override_usage = "COMMAND [ARGUMENTS]"
)]
struct Line {
    #[command(subcommand)]
    command: Command,
}

/// Executes commands until there are no more. From a terminal the status is 0, otherwise that of
/// the last command that has failed, or that of an unknown outcome.
pub(crate) fn run(session: &Session) -> Result<u8, CtlError> {
    if !io::stdin().is_terminal() {
        let mut status = OK;
        for line in read_lines(io::stdin().lock()) {
            match execute(session, &line.map_err(failed)?) {
                Some(OK) => {}
                Some(_) if status == UNKNOWN => {}
                Some(failure) => status = failure,
                None => break,
            }
            if output_failure().is_some() {
                // Further lines are not executed, and earlier ones may have written.
                return Ok(UNKNOWN);
            }
        }
        return Ok(status);
    }
    let names = Line::command().get_subcommands().map(|command| command.get_name().to_owned()).collect();
    let history = std::env::home_dir().map(|home| home.join(".kvctl_history"));
    let mut editor = Editor::new(names, history, has_no_login).map_err(failed)?;
    while let Some(line) = editor.read("kvctl> ").map_err(failed)? {
        if execute(session, line.as_bytes()).is_none() {
            break;
        }
    }
    // A person has read them.
    take_warning();
    Ok(OK)
}

/// Whether a line is known to have no login. A line that is no command may have anything, such as
/// `AUTH PASSWORD`, and so may a comment.
fn has_no_login(line: &str) -> bool {
    let words = words(line.as_bytes()).unwrap_or_default();
    let has_login = |word: &Bytes| {
        let word = String::from_utf8_lossy(word);
        word.split_once("://").is_some_and(|(_, rest)| rest.contains(['@', '?']))
    };
    let arguments = words.iter().map(|word| OsString::from_vec(word.to_vec()));
    match parse::<Line>(Line::command(), arguments.collect()) {
        // Several of their arguments take a login, and a mistyped URL passes for a file.
        Ok((Line { command: Command::Import { .. } | Command::Export { .. } }, _))
            if words.iter().any(|word| word.contains(&b'@') || word.starts_with(b"--sentinel-login")) =>
        {
            false
        }
        Ok(_) => !words.iter().any(has_login),
        Err(_) => false,
    }
}

fn failed(error: impl std::fmt::Display) -> CtlError {
    CtlError::Start(format!("cannot read commands: {error}"))
}

/// Executes a line, and gives its exit status. `None` if it ends the prompt.
fn execute(session: &Session, line: &[u8]) -> Option<u8> {
    let words = match words(line) {
        Ok(words) => words,
        Err(problem) => return Some(report(&session.output, Err(CtlError::Usage(problem)))),
    };
    match words.first().map(|word| word.to_ascii_lowercase()).as_deref() {
        None => return Some(OK),
        Some(b"quit" | b"exit") => return None,
        Some(b"prompt") => {
            return Some(report(
                &session.output,
                Err(CtlError::Usage("this is the prompt already".to_owned())),
            ));
        }
        Some(_) => {}
    }
    let words = words.into_iter().map(|word| OsString::from_vec(word.to_vec()));
    let program = Line::command();
    let commands = help::groups(&program);
    Some(match parse::<Line>(program.help_template(commands), words.collect()) {
        Ok((line, _)) => report(&session.output, session.run(&line.command)),
        Err(error) => show_usage(&error).min(FAILED),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_keeps_no_login() {
        for line in ["GET user@example.org", "import redis://host:6379 --follow", "put page https://a/b"] {
            assert!(has_no_login(line), "{line}");
        }
        for line in [
            "import redis://:secret@host",
            "import 'redis://me:se cret@host'",
            "import redis:/:secret@host",
            "import redis://host --take-over --announce me:secret@node:1",
            "import redis://host --follow --sentinel-login=secret",
            "export --fail-back redis://host --sentinel-login secret",
            "improt redis://:secret@host",
            "import \"redis://:secret@host",
            "put dsn postgres://me:secret@host",
            "restore s3://key:secret@bucket/name",
            "AUTH secret",
            "acl setuser app >secret",
            "# secret",
        ] {
            assert!(!has_no_login(line), "{line}");
        }
    }
}
