//! `Tls`: turns the settings `tls-*` into the keys `resp_tls_*`. As in Redis, they have an effect
//! only with `tls-port`.

use std::collections::BTreeMap;
use std::path::Path;

#[derive(Default)]
pub(crate) struct Tls {
    pub(crate) port: u16,
    /// The last value of each setting, by its name without `tls-`.
    values: BTreeMap<String, String>,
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
        } else if value("key-file-pass").is_some() {
            return Err(
                "tls-key-file-pass is refused. Remove it, and decrypt the key: openssl pkey -in KEY -out NEW",
            );
        } else if value("auth-clients-user").is_some_and(|field| !field.eq_ignore_ascii_case("off")) {
            return Err("tls-auth-clients-user is refused. Remove it, and let clients log in with AUTH");
        }
        let mut keys = vec![
            ("resp_tls_port", self.port.to_string()),
            ("resp_tls_cert", cert),
            ("resp_tls_key", key),
            ("resp_tls_clients", clients),
        ];
        keys.extend(roots);
        let versions = value("protocols").map(|names| names.to_ascii_lowercase()).unwrap_or_default();
        if versions.contains("tlsv1.3") && !versions.contains("tlsv1.2") {
            keys.push(("resp_tls_v13_only", "on".to_owned()));
        }
        Ok(keys)
    }
}
