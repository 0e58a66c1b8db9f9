//! The environment variables by which OpenTelemetry is usually configured.

use std::path::PathBuf;
use std::time::Duration;

use percent_encoding::percent_decode_str;

use super::{Endpoint, Share};

/// What the environment says. The keys of the conf file have precedence.
///
/// `OTEL_EXPORTER_OTLP_TRACES_X` has precedence over `OTEL_EXPORTER_OTLP_X`. Both are `X` below.
#[derive(Debug, Default)]
pub(super) struct Environment {
    /// `ENDPOINT`
    pub(super) endpoint: Option<Endpoint>,
    /// `OTEL_TRACES_SAMPLER` and `OTEL_TRACES_SAMPLER_ARG`
    pub(super) share: Option<Share>,
    /// The sampler is not `parentbased_*`, and takes no trace: nor one that a caller has begun.
    pub(super) samples_nothing: bool,
    /// `OTEL_SERVICE_NAME`
    pub(super) service: Option<String>,
    /// `OTEL_RESOURCE_ATTRIBUTES`
    pub(super) attributes: Vec<(String, String)>,
    /// `HEADERS`: for collectors that want a token.
    pub(super) headers: Vec<(String, String)>,
    /// `COMPRESSION`
    pub(super) compresses: bool,
    /// `TIMEOUT`
    pub(super) timeout: Option<Duration>,
    /// `CERTIFICATE`
    pub(super) authorities: Option<PathBuf>,
    /// `CLIENT_CERTIFICATE` and `CLIENT_KEY`
    pub(super) identity: Option<(PathBuf, PathBuf)>,
}

/// A variable of this process. An empty one is none.
pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.trim().is_empty())
}

impl Environment {
    /// Reads the variables. Invalid values are logged and ignored: these variables are often
    /// set for other programs.
    pub(super) fn read(variable: impl Fn(&str) -> Option<String>) -> Environment {
        if variable("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            return Environment::default();
        }
        let named = |name: &str| Some((name.to_owned(), variable(name)?));
        let option = |name: &str| {
            named(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"))
                .or_else(|| named(&format!("OTEL_EXPORTER_OTLP_{name}")))
        };
        let path = |name: &str| option(name).map(|(_, text)| PathBuf::from(text));
        let is_exporting = parse(named("OTEL_TRACES_EXPORTER"), exports).unwrap_or(true);
        let endpoint = match named("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") {
            None => parse(named("OTEL_EXPORTER_OTLP_ENDPOINT"), Endpoint::below),
            exact => parse(exact, Endpoint::exactly),
        };
        let endpoint = endpoint.filter(|_| is_exporting);
        if endpoint.is_some() {
            parse(option("PROTOCOL"), |text| one_of(text, &[("http/protobuf", ())]));
        }
        let (share, follows_parent) = parse(named("OTEL_TRACES_SAMPLER"), sampler).unwrap_or((None, true));
        let share = share.or_else(|| parse(named("OTEL_TRACES_SAMPLER_ARG"), str::parse));
        let headers = pairs(&option("HEADERS").map(|(_, text)| text).unwrap_or_default());
        if headers.iter().any(|(name, value)| !is_header(name, value)) {
            tracing::warn!(
                target: "kvserver::traces::environment",
                "a header in OTEL_EXPORTER_OTLP_HEADERS is ignored: HTTP forbids its characters"
            );
        }
        let certificate = path("CLIENT_CERTIFICATE");
        let key = path("CLIENT_KEY");
        if certificate.is_some() != key.is_some() {
            tracing::warn!(
                target: "kvserver::traces::environment",
                "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and _CLIENT_KEY are ignored unless both are set"
            );
        }
        Environment {
            endpoint,
            share,
            samples_nothing: !follows_parent && share.is_some_and(|share| share.as_f64() == 0.0),
            service: variable("OTEL_SERVICE_NAME"),
            attributes: pairs(&variable("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default()),
            headers: headers.into_iter().filter(|(name, value)| is_header(name, value)).collect(),
            compresses: parse(option("COMPRESSION"), |text| one_of(text, &[("gzip", true), ("none", false)]))
                .unwrap_or(false),
            timeout: parse(option("TIMEOUT"), milliseconds),
            authorities: path("CERTIFICATE"),
            identity: certificate.zip(key),
        }
    }
}

/// Reads the value of a variable, which comes with its name.
fn parse<T>(variable: Option<(String, String)>, read: impl Fn(&str) -> Result<T, String>) -> Option<T> {
    let (name, text) = variable?;
    read(text.trim())
        .inspect_err(|reason| tracing::warn!(target: "kvserver::traces::environment", "environment variable {name} is ignored: {reason}"))
        .ok()
}

fn one_of<T: Copy>(text: &str, choices: &[(&str, T)]) -> Result<T, String> {
    let found = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
    let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
    found
        .map(|(_, value)| *value)
        .ok_or_else(|| format!("{text:?} is not supported, only {}", names.join(", ")))
}

/// Whether a list of exporters has the one that a node has.
fn exports(text: &str) -> Result<bool, String> {
    let has = |name: &str| text.split(',').any(|exporter| exporter.trim().eq_ignore_ascii_case(name));
    let is_known = ["otlp", "none", "zipkin", "console", "logging"].into_iter().any(has);
    is_known.then(|| has("otlp")).ok_or_else(|| format!("{text:?} is not supported, only otlp, none"))
}

/// Returns the share unless the sampler takes it as its argument, and whether it follows callers.
fn sampler(text: &str) -> Result<(Option<Share>, bool), String> {
    let text = text.to_ascii_lowercase();
    let root = text.strip_prefix("parentbased_");
    let samplers = [("always_on", Some("1")), ("always_off", Some("0")), ("traceidratio", None)];
    Ok((one_of(root.unwrap_or(&text), &samplers)?.map(str::parse).transpose()?, root.is_some()))
}

/// 0 is no limit.
fn milliseconds(text: &str) -> Result<Duration, String> {
    match text.parse() {
        Ok(0) => Ok(Duration::MAX),
        Ok(milliseconds) => Ok(Duration::from_millis(milliseconds)),
        Err(_) => Err(format!("{text:?} is not a number of milliseconds")),
    }
}

/// Reads `name=value,name=value`, in which values may be percent-encoded.
fn pairs(text: &str) -> Vec<(String, String)> {
    let pair = |part: &str| {
        let (name, value) = part.split_once('=')?;
        let name = name.trim();
        (!name.is_empty())
            .then(|| (name.to_owned(), percent_decode_str(value.trim()).decode_utf8_lossy().into_owned()))
    };
    text.split(',').filter_map(pair).collect()
}

/// Whether a header can be sent as it is.
fn is_header(name: &str, value: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        && value.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &[(&str, &str)]) -> Environment {
        let find = |name: &str| variables.iter().find(|(known, _)| *known == name);
        Environment::read(|name| find(name).map(|(_, value)| (*value).to_owned()))
    }

    #[test]
    fn usual_variables_are_understood() {
        let found = read(&[
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://collector:4318"),
            ("OTEL_SERVICE_NAME", "orders"),
            ("OTEL_RESOURCE_ATTRIBUTES", "team=a%20b, zone = x ,broken,=y,rate=5%"),
            ("OTEL_TRACES_SAMPLER_ARG", "0.25"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "api-key=secret,bad header=x,split=a%0d%0ab"),
        ]);
        assert_eq!(found.endpoint.unwrap().to_string(), "http://collector:4318/v1/traces");
        assert_eq!((found.service.as_deref(), found.share.unwrap().as_f64()), (Some("orders"), 0.25));
        let pairs = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
            pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
        };
        assert_eq!(found.attributes, pairs(&[("team", "a b"), ("zone", "x"), ("rate", "5%")]));
        assert_eq!(found.headers, pairs(&[("api-key", "secret")]));
    }

    #[test]
    fn variables_for_traces_have_precedence_and_their_url_is_not_changed() {
        let found = read(&[
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://other"),
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://collector/api/spans/?tenant=a"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "a=1"),
            ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "b=2"),
            ("OTEL_EXPORTER_OTLP_COMPRESSION", "none"),
            ("OTEL_EXPORTER_OTLP_TRACES_COMPRESSION", "gzip"),
            ("OTEL_EXPORTER_OTLP_TIMEOUT", "2500"),
        ]);
        let endpoint = found.endpoint.unwrap();
        assert_eq!(endpoint.0.to_string(), "http://collector:80/api/spans/?tenant=a");
        assert_eq!(endpoint.to_string(), "http://collector:80/api/spans/", "a query may hold a token");
        assert_eq!(found.headers, [("b".to_owned(), "2".to_owned())]);
        assert_eq!((found.compresses, found.timeout), (true, Some(Duration::from_millis(2500))));
        for (name, text, url) in [
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "https://collector", "https://collector:443/"),
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://collector/otlp/", "http://collector:80/otlp/v1/traces"),
        ] {
            assert_eq!(read(&[(name, text)]).endpoint.unwrap().to_string(), url);
        }
    }

    #[test]
    fn samplers_and_exporters_limit_what_is_traced() {
        for (sampler, share, samples_nothing) in [
            ("always_off", 0.0, true),
            ("parentbased_always_off", 0.0, false),
            ("Always_On", 1.0, false),
            ("parentbased_traceidratio", 0.25, false),
            ("xray", 0.25, false),
        ] {
            let found = read(&[("OTEL_TRACES_SAMPLER", sampler), ("OTEL_TRACES_SAMPLER_ARG", "0.25")]);
            assert_eq!(
                (found.share.unwrap().as_f64(), found.samples_nothing),
                (share, samples_nothing),
                "{sampler}"
            );
        }
        let exports = ["none", "zipkin", "console, otlp", "pigeon"].map(|exporters| {
            let endpoint = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://collector");
            read(&[endpoint, ("OTEL_TRACES_EXPORTER", exporters)]).endpoint.is_some()
        });
        assert_eq!(exports, [false, false, true, true]);
    }

    #[test]
    fn variables_that_make_no_sense_or_are_turned_off_are_left_out() {
        let found =
            read(&[("OTEL_EXPORTER_OTLP_ENDPOINT", "grpc://x"), ("OTEL_TRACES_SAMPLER_ARG", "often")]);
        assert!(found.endpoint.is_none() && found.share.is_none());
        let off = [("OTEL_EXPORTER_OTLP_ENDPOINT", "http://collector"), ("OTEL_SDK_DISABLED", "true")];
        assert!(read(&off).endpoint.is_none());
    }
}
