//! `Server`: a connection to a Redis server or a Sentinel, for the commands of an operator.

use std::time::Duration;

use redis::{FromRedisValue, Value, cmd};

use crate::redis::{Connection, ServerAddress, is_error, typed};
use crate::servers::Info;

pub(super) struct Server {
    pub(super) address: ServerAddress,
    pub(super) redis: Connection,
}

impl Server {
    pub(super) fn open(address: ServerAddress) -> Result<Server, String> {
        Ok(Server { redis: Connection::open(&address)?, address })
    }

    pub(super) fn ask(&mut self, words: &[&str]) -> Result<Value, String> {
        self.redis.ask(cmd(words[0]).arg(&words[1..]))
    }

    pub(super) fn get<T: FromRedisValue>(&mut self, words: &[&str]) -> Result<T, String> {
        typed(self.ask(words)?).map_err(|error| format!("{} at {} fails. {error}", words[0], self.address))
    }

    pub(super) fn run(&mut self, words: &[&str]) -> Result<(), String> {
        self.get::<String>(words).map(drop)
    }

    pub(super) fn info(&mut self) -> Result<Info, String> {
        Info::ask(&mut self.redis).map_err(|error| format!("INFO at {} fails. {error}", self.address))
    }

    /// Finds out whether the user may run a command, by sending it with an invalid argument.
    ///
    /// # Errors
    /// The server lacks the command, or refuses it to this user.
    pub(super) fn may_run(&mut self, invalid: &[&str]) -> Result<(), String> {
        let reply = self.ask(invalid)?;
        match ["NOPERM", "NOAUTH", "ERR unknown command"].iter().any(|start| is_error(&reply, start)) {
            true => typed::<String>(reply).map(drop),
            false => Ok(()),
        }
    }

    /// Returns the commands among `names` that the server lacks, or has renamed.
    pub(super) fn lacking(&mut self, names: &[&'static str]) -> Result<Vec<&'static str>, String> {
        if let Ok(known) = typed::<Vec<Value>>(self.ask(&[&["COMMAND", "INFO"], names].concat())?) {
            let lacking = names.iter().zip(known).filter(|(_, known)| *known == Value::Nil);
            return Ok(lacking.map(|(name, _)| *name).collect());
        }
        // Without COMMAND: a server looks a command up before it checks the arguments or the user.
        let mut lacking = Vec::new();
        for name in names {
            let is_valid_alone = ["MULTI", "EXEC", "PING", "FLUSHDB"].contains(name);
            let invalid = [*name, "?"];
            let reply = self.ask(&invalid[..=usize::from(is_valid_alone)])?;
            if is_error(&reply, "ERR unknown command") {
                lacking.push(*name);
            }
        }
        Ok(lacking)
    }

    pub(super) fn pause(&mut self, length: Duration) -> Result<(), String> {
        self.run(&["CLIENT", "PAUSE", &length.as_millis().to_string(), "WRITE"])
    }

    pub(super) fn unpause(&mut self) {
        if let Err(problem) = self.run(&["CLIENT", "UNPAUSE"]) {
            warning!("{problem}. Its writers may still be paused");
        }
    }

    /// `None` if the server lacks the setting, or hides it.
    pub(super) fn setting(&mut self, name: &str) -> Option<String> {
        self.get::<(String, String)>(&["CONFIG", "GET", name]).ok().map(|(_, value)| value)
    }

    /// Changes nothing if the server lacks the setting, or hides it.
    pub(super) fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match self.setting(name) {
            Some(former) if former != value => self.run(&["CONFIG", "SET", name, value]),
            _ => Ok(()),
        }
    }

    /// Writes the role and the settings into the configuration file.
    pub(super) fn save_settings(&mut self) -> Result<(), String> {
        self.run(&["CONFIG", "REWRITE"])
    }
}
