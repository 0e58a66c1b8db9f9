//! The cluster secret, which locks the peer port. No output shows it.
//!
//! A node may have several secrets, and `none` beside them. So the nodes of a cluster can go from
//! one secret to another, or from none to one, and have one in common at each step. `none` admits
//! callers without a login only while the user `default` needs no password.

use std::fmt;
use std::io;
use std::path::Path;

use ring::rand::SystemRandom;

use crate::text::{self, is_none};

/// Most secrets of a node. More are refused.
pub const MAX_SECRETS: usize = 4;

/// Shorter secrets get a warning: a recorded login lets others try secrets at any rate.
const SHORTEST: usize = 16;

/// The value of `cluster_secret`. `Debug` does not show it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ClusterSecret {
    secrets: Vec<String>,
    /// Whether `none` stands beside the secrets.
    has_none: bool,
}

impl ClusterSecret {
    /// Reads secrets that are separated by commas.
    #[doc(hidden)]
    pub fn read(text: &str) -> Result<ClusterSecret, String> {
        ClusterSecret::from_parts(text.split(','))
    }

    /// Reads a file with one secret a line. Lines that begin with `#` are comments.
    ///
    /// # Errors
    /// The file cannot be read, is not text, or has no secret or too many.
    pub fn from_file(path: &Path) -> io::Result<ClusterSecret> {
        let failed =
            |kind, reason: &dyn fmt::Display| io::Error::new(kind, format!("{}: {reason}", path.display()));
        let bytes = std::fs::read(path).map_err(|error| failed(error.kind(), &error))?;
        let text = text::decode(&bytes);
        let lines = text::lines(&text).filter(|line| !line.trim().starts_with('#'));
        let secret = match ClusterSecret::from_parts(lines) {
            _ if text.contains(char::REPLACEMENT_CHARACTER) => Err("it is not UTF-8 text".to_owned()),
            // An empty file must not open the port.
            Ok(secret) if secret == ClusterSecret::default() => Err("it has no secret".to_owned()),
            secret => secret,
        };
        secret.map_err(|reason| failed(io::ErrorKind::InvalidData, &reason))
    }

    fn from_parts<'a>(parts: impl Iterator<Item = &'a str>) -> Result<ClusterSecret, String> {
        let parts = parts.map(str::trim).filter(|part| !part.is_empty());
        let (none, secrets): (Vec<&str>, Vec<&str>) = parts.partition(|part| is_none(part));
        if secrets.len() > MAX_SECRETS {
            return Err(format!("has more than {MAX_SECRETS} secrets"));
        }
        Ok(ClusterSecret {
            secrets: secrets.into_iter().map(str::to_owned).collect(),
            has_none: !none.is_empty(),
        })
    }

    /// The secrets themselves.
    #[doc(hidden)]
    pub fn reveal(&self) -> &[String] {
        &self.secrets
    }

    /// Whether the other side of a connection must prove who it is.
    #[doc(hidden)]
    pub fn is_required(&self) -> bool {
        !self.secrets.is_empty() && !self.has_none
    }

    /// Returns these secrets and the `further` ones. With `is_required`, the other side of a
    /// connection must prove one of them.
    #[doc(hidden)]
    #[must_use]
    pub fn with(&self, further: &ClusterSecret, is_required: bool) -> ClusterSecret {
        ClusterSecret { secrets: [&self.secrets[..], &further.secrets].concat(), has_none: !is_required }
    }

    /// Returns what is unsafe about the secrets.
    #[doc(hidden)]
    pub fn warning(&self) -> Option<&'static str> {
        if self.has_none && !self.secrets.is_empty() {
            Some("the cluster secret is not required yet: remove none from it when all nodes have the secret")
        } else {
            let is_short = self.secrets.iter().any(|secret| secret.len() < SHORTEST);
            is_short.then_some("cluster_secret is easy to guess: use at least 16 random characters")
        }
    }
}

/// Reads secrets that are separated by commas, as in `cluster_secret`.
impl std::str::FromStr for ClusterSecret {
    type Err = String;

    fn from_str(text: &str) -> Result<ClusterSecret, String> {
        ClusterSecret::read(text)
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.secrets.is_empty() { "(none)" } else { "(hidden)" })
    }
}

/// Returns 256 bits from the kernel's generator. In a simulation they follow from its seed.
pub fn random_bytes() -> [u8; 32] {
    if fiber_runtime::sim::is_simulated() {
        return std::array::from_fn(|_| fiber_runtime::random() as u8);
    }
    ring::rand::generate(&SystemRandom::new()).expect("the kernel has random numbers").expose()
}

/// Returns a secret for a new cluster.
pub fn generate() -> String {
    random_bytes().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_none_keeps_the_port_open() {
        let is_required = |text: &str| text.parse::<ClusterSecret>().unwrap().is_required();
        assert!(["a", "a,b", "a,", ",a"].into_iter().all(is_required));
        assert!(!["", "none", "off", "a, none"].into_iter().any(is_required));
        assert!(ClusterSecret::read("a,b,c,d,e").is_err());
    }

    #[test]
    fn a_file_has_one_secret_a_line_and_is_not_empty() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(file.path(), bytes).unwrap();
            ClusterSecret::from_file(file.path())
        };
        assert_eq!(read(b"# until May\r\na,$b #\r\n\r\nc\n").unwrap().reveal(), ["a,$b #", "c"]);
        for bytes in [&b""[..], b"\n# none yet\n", b"a\xff\x80b"] {
            assert!(read(bytes).is_err(), "{bytes:?}");
        }
    }
}
