//! `Tls`: turns the settings `tls-*` into the keys `resp_tls_*`. As in Redis, they have an effect
//! only with `tls-port`.

use std::collections::BTreeMap;
use std::path::Path;

#[derive(Default)]
pub(crate) struct Tls {
    pub(crate) port: u16,
    /// The last value of each setting, by its name without `tls-`.
    values: BTreeMap<String, String>,
    /// The error for the last value of a setting, if a port with TLS cannot meet that value.
    pub(crate) refusals: BTreeMap<String, Option<String>>,
}

impl Tls {
    /// Keeps the value of a setting, if it is one of TLS.
    pub(crate) fn note(&mut self, name: &str, value: &str) {
        self.values.extend(name.strip_prefix("tls-").map(|name| (name.to_owned(), value.to_owned())));
    }

    /// Returns the keys of the conf file. `plain_port` is the value of `port`.
    ///
    /// # Errors
    /// A setting is missing, or asks for something that the node cannot do.
    pub(crate) fn keys(&self, plain_port: u16) -> Result<Vec<(&'static str, String)>, &'static str> {
        if self.port == 0 {
            return Ok(Vec::new());
        }
        let value = |name: &str| self.values.get(name).filter(|value| !value.is_empty());
        // `./` keeps a name such as `none` a file.
        let file = |name| value(name).map(|path| Path::new(".").join(path).to_string_lossy().into_owned());
        let (cert, key) =
            file("cert-file").zip(file("key-file")).ok_or("tls-port needs tls-cert-file and tls-key-file")?;
        let clients = value("auth-clients").map_or("yes".to_owned(), |value| value.to_ascii_lowercase());
        let roots = [("resp_tls_ca", "ca-cert-file"), ("resp_tls_ca_dir", "ca-cert-dir")];
        let roots = Vec::from_iter(roots.into_iter().filter_map(|(key, name)| Some((key, file(name)?))));
        if roots.is_empty() && clients != "no" {
            return Err("tls-port needs tls-ca-cert-file, or tls-auth-clients no");
        } else if self.port == plain_port {
            return Err("tls-port and port are the same. Set port 0, or choose another one");
        }
        let mut keys = vec![
            ("resp_tls_port", self.port.to_string()),
            ("resp_tls_cert", cert),
            ("resp_tls_key", key),
            ("resp_tls_clients", clients),
        ];
        keys.extend(roots);
        if self.is_v13_only() {
            keys.push(("resp_tls_v13_only", "on".to_owned()));
        }
        Ok(keys)
    }

    /// Returns the errors for the settings that the port cannot meet.
    pub(crate) fn refusals(&self) -> impl Iterator<Item = String> {
        let applies = |name: &str| self.port != 0 && !(name == "tls-ciphers" && self.is_v13_only());
        self.refusals.iter().filter(move |(name, _)| applies(name)).filter_map(|(_, error)| error.clone())
    }

    fn is_v13_only(&self) -> bool {
        let versions = self.values.get("protocols").map(|names| names.to_ascii_lowercase());
        versions.is_some_and(|names| names.contains("tlsv1.3") && !names.contains("tlsv1.2"))
    }
}
