//! Values as conf files have them, for `kvserver check`.

use std::path::PathBuf;
use std::time::Duration;

use fiber_rpc::tls::{ClientAuth, Plaintext};
use kv_store::redis::renames::Renames;
use kv_values::rdb::Target;

use crate::endpoint::Endpoint;
use crate::redis_values::{BindAddresses, FileMode, SavePoints};
use crate::share::Share;
use crate::stored::Stored;
use crate::values::Worded;
use crate::{ClusterSecret, LeaseUse, LogFormat, Password, SyncMode, TlsClients, quote};

/// Stands for a password or a secret.
const HIDDEN: &str = "(hidden)";

/// The type of a key.
pub(crate) trait Shown {
    /// Returns the text that is read as this value, unless it is secret. `unit` is that of the key.
    fn shown(&self, unit: &str) -> String;
}

macro_rules! shown {
    ($($($type:ty),+: |$value:ident| $text:expr;)*) => {$($(
        impl Shown for $type {
            fn shown(&self, _: &str) -> String {
                let $value = self;
                $text
            }
        }
    )+)*};
}

shown! {
    u16, Share, BindAddresses, FileMode, SavePoints, Target: |value| value.to_string();
    String, Endpoint, Stored: |text| quote(&text.to_string());
    PathBuf: |path| quote(&path.to_string_lossy());
    Duration: |time| time.as_millis().to_string();
    Password: |password| password.reveal().map_or("", |_| HIDDEN).to_owned();
    Renames: |renames| if renames.is_empty() { "" } else { HIDDEN }.to_owned();
    ClusterSecret: |secret| secret.reveal().first().map_or("", |_| HIDDEN).to_owned();
}

impl Shown for usize {
    fn shown(&self, unit: &str) -> String {
        let units = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
        match units.into_iter().find(|(_, size)| self.is_multiple_of(*size)) {
            Some((name, size)) if *self > 0 && unit.starts_with("bytes") => format!("{}{name}", self / size),
            _ => self.to_string(),
        }
    }
}

impl<T: Shown> Shown for Option<T> {
    fn shown(&self, unit: &str) -> String {
        self.as_ref().map(|value| value.shown(unit)).unwrap_or_default()
    }
}

impl<T: Worded> Shown for T {
    fn shown(&self, _: &str) -> String {
        T::WORDS.iter().find(|(_, value)| value == self).map_or("", |(word, _)| word).to_owned()
    }
}

impl Worded for bool {
    const WORDS: &'static [(&'static str, bool)] = &[("on", true), ("off", false)];
}

impl Worded for SyncMode {
    const WORDS: &'static [(&'static str, Self)] = &[("full", Self::Full), ("none", Self::None)];
}

impl Worded for Plaintext {
    const WORDS: &'static [(&'static str, Self)] =
        &[("loopback", Self::Loopback), ("anywhere", Self::Anywhere)];
}

impl Worded for TlsClients {
    const WORDS: &'static [(&'static str, Self)] =
        &[("nodes", Self::Nodes), ("all", Self::All), ("none", Self::None)];
}

impl Worded for ClientAuth {
    const WORDS: &'static [(&'static str, Self)] =
        &[("yes", Self::Required), ("optional", Self::Optional), ("no", Self::None)];
}

impl Worded for LeaseUse {
    const WORDS: &'static [(&'static str, Self)] =
        &[("quorum", Self::Never), ("on_request", Self::OnRequest), ("lease", Self::Always)];
}

impl Worded for LogFormat {
    const WORDS: &'static [(&'static str, Self)] = &[("text", Self::Text), ("json", Self::Json)];
}
