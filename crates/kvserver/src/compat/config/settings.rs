//! The keys of a configuration file.

pub use kv_config::settings::{KEYS, Key, local_cluster, node_lines, reference, reference_for};
pub use kv_config::{LeaseUse, LogFormat, SyncMode};

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use fiber_rpc::tls::{ClientAuth, Plaintext, TlsError};
use kv_config::endpoint::Endpoint;
use kv_config::redis_values::{BindAddresses, FileMode, SavePoints};
use kv_config::share::Share;
use kv_config::stored::Stored;
use kv_config::with_keys;
use kv_config::{self, Advertised, ClusterSecret, NodeTls, TlsClients};
use kv_protocol::command::Limits;
use kv_protocol::password::{Attachment, Password};
use kv_store::redis::renames::Renames;
use kv_values::rdb::Target;

/// Makes the two released halves of the settings, and their conversions.
macro_rules! released {
    ($(
        $field:ident : $type:ty = $default:literal, $unit:literal, $parse:expr, $why:literal $(, equal in $scope:ident)?;
        $( + $later:ident : $later_type:ty = $later_default:literal, $later_unit:literal, $later_parse:expr, $later_why:literal $(, equal in $later_scope:ident)?; )*
    )*) => {
        /// Everything in a configuration but the nodes' addresses. Fields are named as their keys.
        /// Keys that 0.2.0 did not have are in [`Settings::later`].
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Settings {
            $( #[doc = $why] pub $field: $type, )*
            /// How others reach the nodes that have names, or listen elsewhere than at the address
            /// that others use.
            pub advertised: BTreeMap<u64, Advertised>,
        }

        /// The keys that were added after 0.2.0. They are no fields of [`Settings`], because
        /// programs may construct that with all its fields.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct LaterSettings {
            $($( #[doc = $later_why] pub $later: $later_type, )*)*
            /// The zones of the nodes that have a `nodeNzone`.
            pub zones: BTreeMap<u64, String>,
            /// The nodes that have `nodeNwitness=on`.
            pub witnesses: BTreeSet<u64>,
        }

        impl Settings {
            pub(super) fn inner(&self) -> kv_config::Settings {
                let later = self.later().clone();
                let mut own = self.clone();
                own.password.attach(None::<LaterSettings>);
                kv_config::Settings {
                    $( $field: own.$field, )*
                    $($( $later: later.$later, )*)*
                    advertised: own.advertised,
                    zones: later.zones,
                    witnesses: later.witnesses,
                }
            }
        }

        fn split(inner: kv_config::Settings) -> (Settings, LaterSettings) {
            (
                Settings { $( $field: inner.$field, )* advertised: inner.advertised },
                LaterSettings { $($( $later: inner.$later, )*)* zones: inner.zones, witnesses: inner.witnesses },
            )
        }
    };
}

with_keys!(released);

impl Default for Settings {
    fn default() -> Settings {
        split(kv_config::Settings::default()).0
    }
}

impl Default for LaterSettings {
    fn default() -> LaterSettings {
        split(kv_config::Settings::default()).1
    }
}

static LATER_DEFAULTS: LazyLock<LaterSettings> = LazyLock::new(LaterSettings::default);

impl Attachment for LaterSettings {
    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }
}

impl Settings {
    pub(super) fn of(inner: kv_config::Settings) -> Settings {
        let (mut settings, later) = split(inner);
        settings.set_later(later);
        settings
    }

    /// The keys that were added after 0.2.0. An assignment to `password` resets them.
    pub fn later(&self) -> &LaterSettings {
        self.password.attachment().unwrap_or(&*LATER_DEFAULTS)
    }

    /// Replaces the keys that were added after 0.2.0.
    pub fn set_later(&mut self, later: LaterSettings) {
        self.password.attach((later != *LATER_DEFAULTS).then_some(later));
    }

    /// Replaces `password`, and keeps all other keys.
    pub fn set_password(&mut self, password: &Password) {
        let later = self.later().clone();
        self.password = password.clone();
        self.set_later(later);
    }

    /// Returns a line `key=value` for each key. A password or a secret is `(hidden)`.
    pub fn lines(&self) -> String {
        self.inner().lines()
    }

    /// What clients may send.
    pub fn limits(&self) -> Limits {
        self.inner().limits()
    }

    /// Heartbeat interval in ticks, at least 1.
    pub fn heartbeat_ticks(&self) -> u32 {
        self.inner().heartbeat_ticks()
    }

    /// Election timeout in ticks.
    pub fn election_ticks(&self) -> u32 {
        self.inner().election_ticks()
    }

    /// The password that Redis clients must give, from `password` or the first line of
    /// `password_file`.
    ///
    /// # Errors
    /// The file cannot be read, or its first line is empty or not text.
    pub fn client_password(&self) -> io::Result<Password> {
        self.inner().client_password()
    }

    /// The secrets of `cluster_secret` or `cluster_secret_file`.
    ///
    /// # Errors
    /// As [`ClusterSecret::from_file`].
    pub fn read_cluster_secret(&self) -> io::Result<ClusterSecret> {
        self.inner().read_cluster_secret()
    }

    /// Whether the nodes speak TLS.
    pub fn has_tls(&self) -> bool {
        self.inner().has_tls()
    }

    /// Reads the certificates of a node. Nothing without TLS.
    ///
    /// # Errors
    /// A file is missing or unusable.
    pub fn node_tls(&self) -> Result<Option<NodeTls>, TlsError> {
        self.inner().node_tls()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_keys_survive_both_conversions_and_a_new_password() {
        let mut inner =
            kv_config::Settings { memory_budget: 9 << 20, workers: 3, ..kv_config::Settings::default() };
        inner.zones.insert(1, "west".to_owned());
        let mut released = Settings::of(inner.clone());
        assert_eq!((released.later().memory_budget, released.workers), (9 << 20, 3));
        inner.password = Password::new("new");
        released.set_password(&inner.password);
        assert_eq!(released.inner(), inner);
    }

    #[test]
    #[rustfmt::skip]
    fn settings_have_the_fields_of_their_release_and_a_new_password_keeps_the_later_keys() {
        let text = "node0ip=127.0.0.1\nnode0port=1000\npassword=old\ncluster_secret=secret\n";
        let mut settings = crate::config::Config::parse("test.conf".as_ref(), text, [], []).unwrap().0.settings;
        // A new field breaks programs with such a pattern: give its row the mark `+`.
        let Settings {
            data: _, cluster: _, sync: _, unsafe_no_sync: _, rpc_plaintext: _, tls_cert: _, tls_key: _,
            tls_ca: _, tls_client_ca: _, tls_name: _, tls_clients: _, password: _, password_file: _,
            protected_mode: _, tick_ms: _, heartbeat_ms: _, election_ms: _, read_mode: _, forward: _,
            request_timeout_ms: _, idle_timeout_ms: _, keepalive_ms: _, stop_timeout_ms: _,
            snapshot_log_bytes: _, trailing_entries: _, trailing_bytes: _, watch_history_bytes: _,
            backup_dir: _, backup_interval_ms: _, backup_keep: _, workers: _, stack_bytes: _,
            max_connections: _, max_pipeline: _, max_client_backlog_bytes: _, max_backlog_bytes: _,
            max_memory: _, max_inflight_bytes: _, max_frame_bytes: _, max_key_bytes: _,
            max_value_bytes: _, max_command_keys: _, max_command_bytes: _, log_level: _, log_file: _,
            log_format: _, traces_endpoint: _, traces_share: _, traces_ca: _, advertised: _
        } = settings;
        settings.set_password(&Password::new("new"));
        assert_eq!(settings.client_password().unwrap(), Password::new("new"));
        assert_eq!(settings.read_cluster_secret().unwrap().reveal(), ["secret"]);
    }
}
