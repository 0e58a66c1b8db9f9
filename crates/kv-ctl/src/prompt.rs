//! `kvctl prompt`: commands line by line, over one connection.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::os::unix::ffi::OsStringExt as _;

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
    let mut editor = Editor::new(names, history).map_err(failed)?;
    while let Some(line) = editor.read("kvctl> ").map_err(failed)? {
        if execute(session, line.as_bytes()).is_none() {
            break;
        }
    }
    // A person has read them.
    take_warning();
    Ok(OK)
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
