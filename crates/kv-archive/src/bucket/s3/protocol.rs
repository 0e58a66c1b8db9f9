//! What S3 and the issuers of credentials have in common: addresses, TLS, XML and errors.

use fiber_rpc::tls::ClientTls;
use kv_process::net::http_client;
use ureq::http::{Method, Response, request};
use ureq::{Agent, Body};
use url::Url;

use super::Variables;
use crate::bucket::location;

/// Errors that pass, although their status is below 500. So does each with `Throttl` in its code.
const TRANSIENT: [&str; 15] = [
    "BadDigest",
    "BandwidthLimitExceeded",
    "ConditionalRequestConflict",
    "IDPCommunicationError",
    "IncompleteBody",
    "InternalError",
    // STS also answers this when it has not got the keys of the identity provider in time.
    "InvalidIdentityToken",
    "LimitExceededException",
    "OperationAborted",
    "PriorRequestNotComplete",
    "RequestLimitExceeded",
    "RequestTimeout",
    "RequestTimeoutException",
    "SlowDown",
    "TooManyRequestsException",
];

/// Why an attempt has failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Fault {
    /// Another attempt may succeed.
    #[error("{0}")]
    Transient(String),
    #[error("{0}")]
    Permanent(String),
    #[error("no such object")]
    NoSuchKey,
    #[error("the server does not know the multipart upload (NoSuchUpload)")]
    NoSuchUpload,
}

impl Fault {
    /// Makes it one that another attempt may not have.
    pub(super) fn passing(self) -> Fault {
        Fault::Transient(self.to_string())
    }

    /// Puts `subject` before the reason.
    pub(super) fn about(self, subject: &str) -> Fault {
        match self {
            Fault::Transient(reason) => Fault::Transient(format!("{subject}: {reason}")),
            other => Fault::Permanent(format!("{subject}: {other}")),
        }
    }
}

/// Whether a refusal with this status and code may pass.
pub(super) fn is_transient(status: u16, code: &str) -> bool {
    matches!(status, 200 | 408 | 429 | 500 | 502..) || TRANSIENT.contains(&code) || code.contains("Throttl")
}

/// Sends a request to `url`, with `body` if its method has one.
pub(super) fn send(
    agent: &Agent,
    url: &Url,
    head: request::Builder,
    body: &[u8],
) -> Result<Response<Body>, Fault> {
    let sent = match head.method_ref() {
        Some(&Method::PUT | &Method::POST) => head.body(body).map(|request| agent.run(request)),
        _ => head.body(()).map(|request| agent.run(request)),
    };
    let response = sent.map_err(|_| Fault::Permanent("the request is not valid in HTTP".to_owned()))?;
    response.map_err(|error| broken(url, error))
}

/// Returns the endpoint of a service of AWS.
pub(super) fn amazon(service: &str, region: &str) -> Result<Url, String> {
    let domain = match region.split('-').next() {
        Some("cn") => "amazonaws.com.cn",
        Some("eusc") => "amazonaws.eu",
        _ => "amazonaws.com",
    };
    location::endpoint(&format!("https://{service}.{region}.{domain}"))
}

/// Returns what is inside the first element `name`, which may have attributes.
pub(super) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let start = format!("<{name}");
    let rest = xml.match_indices(&start).map(|(at, _)| &xml[at + start.len()..]);
    let rest =
        rest.into_iter().find(|rest| rest.starts_with(|next: char| next == '>' || next.is_whitespace()))?;
    Some(rest.split_once('>')?.1.split_once(&format!("</{name}>"))?.0)
}

/// Reads the first of the variables that is set.
pub(super) fn setting<T>(
    variable: Variables<'_>,
    names: [&str; 2],
    parse: fn(&str) -> Result<T, String>,
) -> Result<Option<T>, String> {
    let parsed = |name| Some(parse(&variable(name)?).map_err(|reason| format!("{name}: {reason}")));
    names.into_iter().find_map(parsed).transpose()
}

pub(super) fn tls(variable: Variables<'_>) -> Result<ClientTls, String> {
    let file = variable("AWS_CA_BUNDLE").map(Into::into).or_else(http_client::system_authorities);
    let file = file.ok_or("https needs CA certificates, and this machine has none: set AWS_CA_BUNDLE")?;
    let tls = ClientTls::builder().root_file(file).protocols(&["http/1.1"]).build();
    tls.map_err(|error| format!("{error}: check AWS_CA_BUNDLE"))
}

/// Describes a connection that has failed. Some errors of ureq contain the URL.
pub(super) fn broken(url: &Url, error: ureq::Error) -> Fault {
    let server = origin(url);
    match error {
        ureq::Error::Io(error) if error.to_string().contains("certificate") => Fault::Permanent(format!(
            "{server}: {error}: check the endpoint, or name the server's CA certificate in AWS_CA_BUNDLE"
        )),
        ureq::Error::Io(error) => Fault::Transient(format!("{server}: {error}")),
        ureq::Error::BodyExceedsLimit(_) => Fault::Permanent(format!("the answer of {server} is too long")),
        _ => Fault::Transient(format!("{server} does not answer in HTTP: check the endpoint and its scheme")),
    }
}

pub(super) fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}
