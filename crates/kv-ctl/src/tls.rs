//! How the program encrypts its connections: as the conf file says, and as its flags say.

use std::path::PathBuf;

use clap::Args;
use fiber_rpc::tls::ClientTls;
use kv_config::{Config, Settings, TlsClients};

#[derive(Args)]
#[command(next_help_heading = "Connection with TLS (overrides the configuration file)")]
pub(crate) struct TlsArguments {
    /// CA certificates that verify the nodes, a PEM file
    #[arg(long, value_name = "FILE", global = true)]
    tls_ca: Option<PathBuf>,
    /// Client certificate for mutual TLS, a PEM file
    #[arg(long, value_name = "FILE", global = true, requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// Private key of the certificate, a PEM file
    #[arg(long, value_name = "FILE", global = true, requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Name in the certificates of the nodes, if it is not the address
    #[arg(long, value_name = "NAME", global = true)]
    tls_name: Option<String>,
}

impl TlsArguments {
    /// TLS for connections to the nodes, or nothing for plain ones. Each flag replaces the key of
    /// its name.
    ///
    /// # Errors
    /// If a file is missing or unusable.
    pub(crate) fn load(&self, config: Option<&Config>) -> Result<Option<ClientTls>, String> {
        let mut settings = config.map_or_else(Settings::default, |config| config.settings.clone());
        if self.tls_cert.is_some() {
            settings.tls_cert = self.tls_cert.clone();
            settings.tls_key = self.tls_key.clone();
            settings.tls_clients = TlsClients::Nodes;
        }
        settings.tls_ca = self.tls_ca.clone().or(settings.tls_ca);
        settings.tls_name = self.tls_name.clone().or(settings.tls_name);
        if settings.tls_ca.is_none() && (settings.tls_cert.is_some() || settings.tls_name.is_some()) {
            return Err("TLS needs --tls-ca".to_owned());
        }
        settings.client_tls().map_err(|error| error.to_string())
    }
}
