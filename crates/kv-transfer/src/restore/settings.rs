//! The settings of `CONFIG SET` in a restore. They are checked before the keys are written, and
//! written after them, so that no limit stops the restore.

use std::cell::LazyCell;

use bytes::Bytes;
use kv_client::Clerk;
use kv_config::stored::{MEMORY_SETTING, Stored};
use kv_protocol::command::{Call, Program, Reply};
use kv_store::keyspace::RESERVED_DATABASE;
use kv_store::keyspace::reserved::{self, SETTING};

use crate::load::Loaded;
use crate::users::run_one;

/// The settings of a source.
#[derive(Default)]
pub(super) struct Settings {
    known: Vec<Stored>,
    /// Why each of the others is left out.
    objections: Vec<String>,
}

impl Settings {
    /// Takes a key that clients do not see, if it is a setting.
    pub(super) fn add(&mut self, key: &[u8], value: &[u8]) {
        let is_data = reserved::is_data(RESERVED_DATABASE, key);
        let Some(name) = reserved::name(SETTING, key).filter(|_| is_data) else { return };
        match Stored::decode(name, value) {
            Some(setting) => self.known.push(setting),
            None => {
                let name = name.escape_ascii();
                self.objections
                    .push(format!("the setting {name} is left out: this release does not know it"));
            }
        }
    }

    /// Keeps the settings that the cluster lacks, and that cannot harm it. Returns why the others
    /// are left out. `memory_bytes` is the least that the keys take in the fullest shard.
    /// `has_keys` may read the whole cluster, so it is called only if a setting depends on it.
    pub(super) fn check(
        &mut self,
        clerk: &Clerk,
        has_keys: impl FnOnce() -> bool,
        memory_bytes: u64,
    ) -> Vec<String> {
        let has_keys = LazyCell::new(has_keys);
        let mut objections = std::mem::take(&mut self.objections);
        self.known.retain(|&setting| {
            let is_too_low =
                setting.name == MEMORY_SETTING && (1..memory_bytes as i64).contains(&setting.value);
            let reason = match run(clerk, "GET", setting, &[]) {
                Ok(Reply::Bulk(own)) if own == value_of(setting) => return false,
                Ok(Reply::Bulk(_)) => "CONFIG SET has given the cluster another value".to_owned(),
                _ if *has_keys => "the cluster had keys".to_owned(),
                _ if is_too_low => "the keys need more".to_owned(),
                Ok(_) => return true,
                Err(error) => error,
            };
            objections.push(left_out(setting, &reason));
            false
        });
        objections
    }

    /// Writes those that were kept, unless a client has set them since.
    pub(super) fn write(&self, clerk: &Clerk, is_dry: bool, loaded: &mut Loaded) {
        for &setting in &self.known {
            let value = value_of(setting);
            let write = || {
                run(clerk, "SET", setting, &[value.clone(), "NX".into()])?;
                let is_set = run(clerk, "GET", setting, &[])? == Reply::Bulk(value.clone());
                is_set.then_some(()).ok_or_else(|| "a client has given it another value".to_owned())
            };
            match if is_dry { Ok(()) } else { write() } {
                Ok(()) => drop(loaded.settings.insert(setting.name, setting.to_string())),
                Err(reason) => loaded.shortfalls.push(format!(
                    "the setting {} \"{setting}\" is not confirmed: {reason}. CONFIG SET changes it",
                    setting.name
                )),
            }
        }
    }
}

fn value_of(setting: Stored) -> Bytes {
    setting.value.to_string().into()
}

fn run(clerk: &Clerk, command: &'static str, setting: Stored, arguments: &[Bytes]) -> Result<Reply, String> {
    let words = [&[command.into(), reserved::key(SETTING, setting.name.as_bytes())], arguments].concat();
    run_one(clerk, Program::Single(Call { database: RESERVED_DATABASE, words }))
        .map_err(|error| error.to_string())
}

fn left_out(setting: Stored, reason: &str) -> String {
    format!("the setting {} \"{setting}\" is left out: {reason}", setting.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marks_in_a_backup_are_skipped_and_an_unknown_setting_is_not() {
        let mut settings = Settings::default();
        for name in ["sentinel", "changes-readers", "maxmemory", "novelty"] {
            settings.add(&reserved::key(SETTING, name.as_bytes()), b"1");
        }
        assert_eq!(settings.known, [Stored { name: MEMORY_SETTING, value: 1 }]);
        assert_eq!(settings.objections, ["the setting novelty is left out: this release does not know it"]);
    }
}
