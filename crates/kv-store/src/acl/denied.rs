//! `Denied`: why the rules of a user refuse a request.

use bytes::Bytes;

/// Why a user may not do something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denied {
    /// A database that `argument` names. Without an argument it is the selected database, or for
    /// `FLUSHALL` any.
    Database { command: &'static str, argument: Option<Bytes> },
    /// The command or subcommand with this name.
    Command(&'static str),
    /// A key of the command.
    Key(Bytes),
    /// A channel of the command.
    Channel(Bytes),
}

impl Denied {
    /// The reason in the words of Redis, without the code of an error.
    pub fn reason(&self, user: &[u8]) -> String {
        match self {
            Denied::Command(name) => {
                let user = String::from_utf8_lossy(user);
                format!("User {user} has no permissions to run the '{name}' command")
            }
            Denied::Database { .. } => "No permissions to access database".to_owned(),
            Denied::Key(_) => "No permissions to access a key".to_owned(),
            Denied::Channel(_) => "No permissions to access a channel".to_owned(),
        }
    }
}
