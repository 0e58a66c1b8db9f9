//! The value of `traces_endpoint`: the URL of a collector.

use std::fmt;
use std::str::FromStr;

use ureq::http::Uri;

use crate::is_address;

/// Where collectors take traces.
const PATH: &str = "/v1/traces";

/// The port of collectors for OTLP over HTTP.
const PORT: u16 = 4318;

/// A collector that takes traces over HTTP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint(#[doc(hidden)] pub Uri);

impl Endpoint {
    /// Reads the base URL of `OTEL_EXPORTER_OTLP_ENDPOINT`. The port is that of its scheme.
    pub fn below(text: &str) -> Result<Endpoint, String> {
        parse(text, 80, with_path_of_traces)
    }

    /// Reads the URL of `OTEL_EXPORTER_OTLP_TRACES_ENDPOINT`, which is used unchanged.
    pub fn exactly(text: &str) -> Result<Endpoint, String> {
        parse(text, 80, |path| Some(path.to_owned()))
    }

    pub fn is_encrypted(&self) -> bool {
        self.0.scheme_str() == Some("https")
    }

    /// A name or an IP address. An IPv6 address has no brackets.
    pub fn host(&self) -> &str {
        self.0.host().expect("an endpoint has a host").trim_matches(['[', ']'])
    }

    pub fn port(&self) -> u16 {
        self.0.port_u16().expect("an endpoint has a port")
    }
}

/// Leaves out a query, which may hold a token.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.to_string().split('?').next().unwrap_or_default())
    }
}

/// Reads a URL. What is missing is added: `http://`, port 4318, the path `/v1/traces`. With
/// `https://` the port is 443.
impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Endpoint, String> {
        parse(text, PORT, with_path_of_traces)
    }
}

/// Returns `None` if the path has a query.
fn with_path_of_traces(path: &str) -> Option<String> {
    let base = path.trim_end_matches('/');
    (!path.contains('?')).then(|| format!("{}{PATH}", base.strip_suffix(PATH).unwrap_or(base)))
}

/// `http_port` is the port of a URL with `http://` that names none.
fn parse(text: &str, http_port: u16, complete: fn(&str) -> Option<String>) -> Result<Endpoint, String> {
    let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    let is_encrypted = scheme.eq_ignore_ascii_case("https");
    if !is_encrypted && !scheme.eq_ignore_ascii_case("http") {
        return Err("is not a URL that begins with http:// or https://: traces are sent over HTTP".to_owned());
    }
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    // Neither a message nor the log must show a password.
    if authority.contains('@') {
        return Err("must not contain a password: put it into OTEL_EXPORTER_OTLP_HEADERS".to_owned());
    }
    // A password with a slash reaches into the path.
    let without_query = text.split('?').next().unwrap_or_default();
    let shown = if text.contains('@') { "the value".to_owned() } else { format!("{without_query:?}") };
    let has_port =
        authority.rsplit_once(':').is_some_and(|(host, _)| !host.contains(':') || host.ends_with(']'));
    let (scheme, port) = match (is_encrypted, text.contains("://")) {
        (true, _) => ("https", 443),
        (false, true) => ("http", http_port),
        (false, false) => ("http", PORT),
    };
    let address = if has_port { authority.to_owned() } else { format!("{authority}:{port}") };
    let path = complete(path).filter(|path| path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#'));
    let path = path.ok_or_else(|| format!("{shown} has a path or a query that collectors do not have"))?;
    // `Uri` accepts these three only percent-encoded.
    let path = path.replace('<', "%3C").replace('>', "%3E").replace('`', "%60");
    let url = format!("{scheme}://{address}{path}").parse().ok().filter(|_| is_address(&address));
    url.map(Endpoint).ok_or_else(|| format!("{shown} is not a URL such as http://collector.example:4318"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_parts_of_a_url_are_added() {
        for (text, url) in [
            ("http://127.0.0.1:4318/v1/traces", "http://127.0.0.1:4318/v1/traces"),
            ("http://collector.example", "http://collector.example:4318/v1/traces"),
            ("HTTP://collector.example/", "http://collector.example:4318/v1/traces"),
            ("collector:9999", "http://collector:9999/v1/traces"),
            ("https://example.com/otlp/", "https://example.com:443/otlp/v1/traces"),
            ("http://[::1]", "http://[::1]:4318/v1/traces"),
            ("http://[::1]:80", "http://[::1]:80/v1/traces"),
            ("http://a_b.example./<{`}>", "http://a_b.example.:4318/%3C{%60}%3E/v1/traces"),
        ] {
            assert_eq!(text.parse::<Endpoint>().unwrap().to_string(), url, "{text}");
        }
    }

    #[test]
    fn other_urls_are_refused_without_showing_a_password() {
        for (text, reason) in [
            ("grpc://collector:4317", "http://"),
            ("http://", "not a URL"),
            ("http://a b", "not a URL"),
            ("http://host:99999", "not a URL"),
            ("http://host:4318/a b", "path"),
            ("http://host:4318/a?key=b", "path"),
            ("https://user:hunter2@host", "OTEL_EXPORTER_OTLP_HEADERS"),
        ] {
            let error = text.parse::<Endpoint>().unwrap_err();
            assert!(error.contains(reason) && !error.contains("hunter2"), "{text}: {error}");
        }
    }
}
