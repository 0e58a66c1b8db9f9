//! Completions for shells, and manual pages, from the arguments of a program.

use std::path::PathBuf;

use clap::{Command, Subcommand};
use clap_complete::Shell;
use kv_transfer::terminal;

/// The subcommands that every program has.
#[derive(Subcommand)]
pub enum Pages {
    /// Print the completions for a shell
    ///
    /// In bash, `source <(kvctl completions bash)` enables those of kvctl.
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Write manual pages, one for each subcommand
    Manual {
        /// An existing directory
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
}

impl Pages {
    /// Prints or writes what is asked for about `program`.
    ///
    /// # Errors
    /// The pages cannot be written.
    pub fn make(&self, mut program: Command) -> Result<(), String> {
        match self {
            Pages::Completions { shell } => {
                let name = program.get_name().to_owned();
                let mut text = Vec::new();
                clap_complete::generate(*shell, &mut program, name, &mut text);
                let _ = terminal::print(&text);
                terminal::output_failure().map_or(Ok(()), |failure| Err(failure.to_owned()))
            }
            Pages::Manual { folder } => clap_mangen::generate_to(program, folder)
                .map_err(|error| format!("cannot write manual pages to {}: {error}", folder.display())),
        }
    }
}
