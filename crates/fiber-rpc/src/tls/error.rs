//! Errors of a TLS configuration.

use std::io;
use std::sync::Arc;

/// Certificates, keys or roots that cannot be used, with their kind and their origin.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read.
    #[error("{what} cannot be read from {origin}: {cause}")]
    Read {
        /// The expected content.
        what: &'static str,
        /// The file's path.
        origin: String,
        /// The operating system's error.
        cause: Arc<io::Error>,
    },
    /// The text is not PEM.
    #[error("{what} of {origin} is not valid PEM: {cause}")]
    BadPem {
        /// The expected content.
        what: &'static str,
        /// The file's path, or a note that the text was passed directly.
        origin: String,
        /// What is wrong with it.
        cause: &'static str,
    },
    /// The PEM text has no item of the expected kind.
    #[error("{origin} has no {what} in PEM form")]
    Missing {
        /// The expected content.
        what: &'static str,
        /// The file's path, or a note that the text was passed directly.
        origin: String,
    },
    /// A certificate, a key or a list was refused: a key that does not belong to its certificate, a
    /// root that is not a certificate, a kind of key that is not supported.
    #[error("{what} cannot be used: {cause}")]
    Unusable {
        /// The rejected item.
        what: &'static str,
        /// What is wrong with it.
        cause: String,
    },
    /// The own certificate can be loaded, but peers would reject it.
    #[error("{origin} does not work: {cause}")]
    Flawed {
        /// The file's path, or a note that the text was passed directly.
        origin: String,
        /// Why peers would reject it.
        cause: String,
    },
    /// A necessary setting is missing, or contradicts another.
    #[error("incomplete TLS settings: {0}")]
    Settings(&'static str),
    /// The name is neither a host name nor an IP address.
    #[error("{name:?} is not a valid name for a certificate")]
    BadServerName {
        /// The name.
        name: String,
    },
}
