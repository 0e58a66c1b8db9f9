//! One request to S3: its signature, its retries, and what its error means.
//!
//! The signature and the session token are in the URL of a request. So no URL enters an error,
//! and what a server says is searched for them.
//!
//! | event | what happens |
//! |---|---|
//! | No connection, 20 s without a byte, status 408, 429 or 5xx except 501, throttling with any status, an error in the body of a status 200 | The request is retried with backoff. A node gives up after 5 attempts. `kvctl` warns and retries for 5 minutes, unless the server has never answered. |
//! | The answer to the end of a multipart upload is lost, and the retry gets `NoSuchUpload` | The object is read back. The upload has succeeded if the object has its bytes. |
//! | The server names another region | The request is signed for that region. The address in a redirect is never followed. |
//! | A request is refused, and the server's clock differs by more than a minute | Requests are signed with the server's time. |
//! | Any other refusal | The request fails with the server's code and message. |
//! | A download breaks off | The download continues at that byte, and fails if the object has been replaced meanwhile. |
//! | An object is larger than 8 MiB | It is a multipart upload, with one part in memory. Parts have 8 MiB up to 39 GiB, and then grow to 256 MiB. An object has at most 523 GiB. |

use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant, SystemTime};

use fiber_rpc::backoff::{Backoff, BackoffConfig};
use fiber_rpc::tls::ClientTls;
use fiber_runtime::sync::Mutex;
use fiber_runtime::time;
use jiff::Timestamp;
use kv_process::net::http_client::{self, Limit};
use kv_process::runtime::date::unix_time;
use kv_process::sorting::SharedSort as _;
use rusty_s3::{Credentials, Method, UrlStyle};
use ureq::http::{self, Response};
use ureq::{Agent, Body};
use url::Url;

use super::Environment;
use super::credentials::{self, Provider};
use super::protocol::{Fault, amazon, broken, element, is_transient, origin, send, setting, tls};
use crate::bucket::location::{self, S3Url};

/// A request fails after this many attempts, unless [`Timing::outage`] allows more.
pub(super) const ATTEMPTS: u32 = 5;

/// A command reports its retries no more often.
const REPORT_PERIOD: Duration = Duration::from_secs(10);

/// How long a server may take to clean up after a failure. The node may be stopping.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a signature is valid.
const VALID_SECONDS: u64 = 900;

/// If a request is refused, and the server's clock differs by more, the next has the server's time.
const MAX_SKEW: Duration = Duration::from_secs(60);

/// Bytes of an answer in XML. A page of 1,000 encoded keys has less than 4 MiB.
const MAX_XML_BYTES: u64 = 8 << 20;

/// Characters of a server's message that an error repeats.
const MAX_MESSAGE: usize = 400;

/// What servers answer to temporary keys that have expired. Some forget such keys altogether.
const STALE: [&str; 4] = ["ExpiredToken", "InvalidAccessKeyId", "InvalidToken", "TokenRefreshRequired"];

/// What to do about an error of S3.
const ADVICE: [(&str, &str); 7] = [
    ("AccessDenied", "check the keys, and their permissions for the bucket"),
    ("ExpiredToken", "renew the session token"),
    ("InvalidAccessKeyId", "check the access key and the endpoint"),
    ("InvalidObjectState", "move the object to a storage class that can be read at once"),
    ("NoSuchBucket", "create the bucket, or check its name and the endpoint"),
    ("PermanentRedirect", "check the region and the endpoint"),
    ("SignatureDoesNotMatch", "check the secret key"),
];

/// How long a client waits.
#[derive(Clone, Copy)]
pub(in crate::bucket) struct Timing {
    /// An attempt fails if the server neither takes nor sends a byte for this long.
    pub(super) idle: Duration,
    pub(super) pauses: BackoffConfig,
    /// How long a request is retried, once the server has answered as S3 does.
    pub(super) outage: Duration,
    /// Gets the reason of such retries.
    pub(super) report: fn(&str),
}

impl Timing {
    /// A node gives up soon, so that another one takes over. A command would lose all its work.
    pub(in crate::bucket) fn of_command(report: fn(&str)) -> Timing {
        let usual = Timing::default();
        let pauses = BackoffConfig { max: Duration::from_secs(8), ..usual.pauses };
        Timing { pauses, outage: Duration::from_secs(300), report, ..usual }
    }
}

impl Default for Timing {
    fn default() -> Timing {
        let pauses = BackoffConfig { initial: Duration::from_millis(250), max: Duration::from_secs(2) };
        Timing { idle: Duration::from_secs(20), pauses, outage: Duration::ZERO, report: |_| {} }
    }
}

pub(super) struct Request<'a> {
    pub(super) method: Method,
    /// Below the prefix. `None` is the bucket.
    pub(super) name: Option<&'a str>,
    pub(super) query: Vec<(&'a str, &'a str)>,
    /// In lower case, and sorted.
    pub(super) headers: Vec<(&'a str, &'a str)>,
    pub(super) body: &'a [u8],
}

impl<'a> Request<'a> {
    pub(super) fn new(method: Method, name: Option<&'a str>) -> Request<'a> {
        Request { method, name, query: Vec::new(), headers: Vec::new(), body: &[] }
    }
}

/// What answers have shown about the server.
#[derive(Clone)]
struct Learned {
    region: String,
    /// The server's clock minus that of this machine.
    skew_seconds: i64,
}

pub(super) struct Client {
    /// With the endpoint of the environment.
    url: S3Url,
    credentials: Provider,
    learned: Mutex<Learned>,
    tls: Option<ClientTls>,
    agent: Agent,
    timing: Timing,
    /// Until it is set, a failure may mean a wrong endpoint. No other data depends on it.
    has_answered: AtomicBool,
    next_report: Mutex<Instant>,
}

impl Client {
    /// # Errors
    /// A variable is invalid, or the CA certificates cannot be read.
    pub(super) fn new(url: &S3Url, environment: Environment, timing: Timing) -> Result<Client, String> {
        let variable = &environment;
        let mut url = url.clone();
        if url.endpoint.is_none() {
            url.endpoint =
                setting(variable, ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"], location::endpoint)?;
        }
        if url.region.is_none() {
            url.region = setting(variable, ["AWS_REGION", "AWS_DEFAULT_REGION"], location::region)?;
        }
        let is_plain = url.endpoint.as_ref().is_some_and(|endpoint| endpoint.scheme() == "http");
        let tls = if is_plain { None } else { Some(tls(variable)?) };
        let region = url.region.clone().or_else(|| location::region(&credentials::region(variable)?).ok());
        let region = region.unwrap_or_else(|| "us-east-1".to_owned());
        address(&url, &region)?;
        Ok(Client {
            credentials: Provider::new(environment, url.uses_instance)?,
            url,
            learned: Mutex::new(Learned { region, skew_seconds: 0 }),
            agent: http_client::agent(tls.clone(), Limit::Idle(timing.idle)),
            tls,
            timing,
            has_answered: AtomicBool::new(false),
            next_report: Mutex::new(time::now()),
        })
    }

    pub(super) fn prefix(&self) -> &str {
        &self.url.prefix
    }

    /// Sends a request until it succeeds, and returns what `read` makes of the answer. `read` may
    /// ask for a retry, too.
    ///
    /// # Errors
    /// Of the last attempt. The kind is `NotFound` only if the object does not exist.
    pub(super) fn call<T>(
        &self,
        request: &Request<'_>,
        read: impl Fn(Answer<'_>) -> Result<T, Fault>,
    ) -> io::Result<T> {
        let mut pauses = Backoff::new(self.timing.pauses, unix_time().subsec_nanos().into());
        let deadline = time::now() + self.timing.outage;
        loop {
            let reason = match self.attempt(&self.agent, request).and_then(&read) {
                Ok(value) => {
                    self.has_answered.store(true, Relaxed);
                    return Ok(value);
                }
                Err(Fault::Transient(reason)) => reason,
                Err(fault @ Fault::NoSuchKey) => return Err(io::Error::new(io::ErrorKind::NotFound, fault)),
                Err(fault) => return Err(io::Error::other(fault)),
            };
            let attempts = pauses.attempts() + 1;
            if attempts >= ATTEMPTS {
                if time::now() >= deadline || !self.has_answered.load(Relaxed) {
                    return Err(io::Error::other(format!("{reason} ({attempts} attempts)")));
                }
                self.report_retry(&reason, deadline);
            }
            time::sleep(pauses.next_delay());
        }
    }

    fn report_retry(&self, reason: &str, deadline: Instant) {
        let now = time::now();
        let mut next = self.next_report.lock();
        if now >= *next {
            *next = now + REPORT_PERIOD;
            (self.timing.report)(&format!("{reason}; retrying for {} s more", (deadline - now).as_secs()));
        }
    }

    /// Sends a request once, waits only briefly, and returns whether it has succeeded.
    pub(super) fn clean_up(&self, request: &Request<'_>) -> bool {
        let deadline = time::now() + CLEANUP_TIMEOUT;
        let limit = Limit::Total { deadline, received_bytes: MAX_XML_BYTES as usize };
        let result = self.attempt(&http_client::agent(self.tls.clone(), limit), request);
        matches!(result, Ok(_) | Err(Fault::NoSuchUpload))
    }

    /// Returns an answer whose status is 2xx.
    fn attempt(&self, agent: &Agent, request: &Request<'_>) -> Result<Answer<'_>, Fault> {
        let used = self.learned.lock().clone();
        let now = Timestamp::from_second(seconds(time::date()) + used.skew_seconds);
        let now = now.map_err(|_| Fault::Permanent("the date of this machine is out of range".to_owned()))?;
        let keys = self.credentials.keys(&used.region, now)?;
        let url = self.sign(request, &keys, &used.region, now).map_err(Fault::Permanent)?;
        let head = http::Request::builder().method(request.method.to_str()).uri(url.as_str());
        let head = request.headers.iter().fold(head, |head, (name, value)| head.header(*name, *value));
        let response = send(agent, &url, head, request.body)?;
        let mut answer = Answer { response, client: self, url, keys, used };
        if answer.response.status().is_success() {
            return Ok(answer);
        }
        let text = answer.text().unwrap_or_default();
        Err(answer.refusal(&text))
    }

    fn sign(
        &self,
        request: &Request<'_>,
        keys: &Credentials,
        region: &str,
        now: Timestamp,
    ) -> Result<Url, String> {
        let bucket = address(&self.url, region)?;
        let url = match request.name {
            Some(name) => bucket.object_url(&format!("{}{name}", self.url.prefix)),
            None => bucket.base_url().clone(),
        };
        let mut query = request.query.clone();
        query.shared_sort();
        Ok(rusty_s3::signing::sign(
            &now,
            request.method,
            url,
            keys.key(),
            keys.secret(),
            keys.token(),
            region,
            VALID_SECONDS,
            query.iter().copied(),
            request.headers.iter().copied(),
        ))
    }
}

/// An answer whose body has not been read yet.
pub(super) struct Answer<'a> {
    pub(super) response: Response<Body>,
    client: &'a Client,
    url: Url,
    keys: Credentials,
    used: Learned,
}

impl Answer<'_> {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.response.headers().get(name)?.to_str().ok()
    }

    /// Returns what is inside the element `root` of the body.
    ///
    /// # Errors
    /// The body is an error, as it may be after the status 200, or it is incomplete.
    pub(super) fn xml(mut self, root: &str) -> Result<String, Fault> {
        let text = self.text()?;
        match element(&text, root) {
            Some(inside) => Ok(inside.to_owned()),
            None if element(&text, "Error").is_some() => Err(self.refusal(&text)),
            None => Err(self.unexpected(root)),
        }
    }

    /// Returns the entity tag of a stored object or part.
    pub(super) fn etag(mut self) -> Result<String, Fault> {
        self.text()?;
        self.header("etag").map(str::to_owned).ok_or_else(|| self.unexpected("ETag"))
    }

    pub(super) fn unexpected(&self, missing: &str) -> Fault {
        Fault::Transient(format!(
            "the answer of {} has no {missing}: is that an S3 server?",
            origin(&self.url)
        ))
    }

    /// Reads the body to its end, which frees the connection for the next request.
    pub(super) fn text(&mut self) -> Result<String, Fault> {
        let body = self.response.body_mut().with_config().limit(MAX_XML_BYTES).read_to_vec();
        Ok(String::from_utf8_lossy(&body.map_err(|error| broken(&self.url, error))?).into_owned())
    }

    /// Interprets an error of S3, whose body is `text`.
    fn refusal(&self, text: &str) -> Fault {
        let status = self.response.status().as_u16();
        let code = element(text, "Code").unwrap_or_default();
        let may_pass = is_transient(status, code);
        self.client.has_answered.fetch_or(may_pass || code == "NoSuchKey", Relaxed);
        match code {
            "NoSuchKey" => return Fault::NoSuchKey,
            "NoSuchUpload" => return Fault::NoSuchUpload,
            _ => {}
        }
        let said = format!("{status} {code} {}", element(text, "Message").unwrap_or_default());
        let mut reason = format!("{} answers {}", origin(&self.url), self.without_secrets(&said));
        if let Some((_, advice)) = ADVICE.iter().find(|(own, _)| *own == code) {
            reason = format!("{reason}: {advice}");
        } else if code.is_empty() && status < 500 {
            reason += ": check the endpoint";
        }
        let has_learned = self.learn(text);
        let gets_other_keys = STALE.contains(&code) && self.client.credentials.expire(&self.keys);
        if may_pass || has_learned || gets_other_keys {
            return Fault::Transient(reason);
        }
        Fault::Permanent(reason)
    }

    /// Notes the server's region and time, and returns whether the request had others. The address
    /// in a redirect is never used: a signed request goes only to the configured endpoint.
    fn learn(&self, text: &str) -> bool {
        let region = self.header("x-amz-bucket-region").or_else(|| element(text, "Region"));
        let region = region.and_then(|name| location::region(name).ok());
        let region = region.filter(|region| *region != self.used.region);
        let date = self.header("date").and_then(|date| httpdate::parse_http_date(date).ok());
        let skew = date.map(|date| seconds(date) - seconds(time::date()));
        let skew = skew.filter(|skew| skew.abs_diff(self.used.skew_seconds) > MAX_SKEW.as_secs());
        let mut learned = self.client.learned.lock();
        if let Some(region) = &region {
            learned.region.clone_from(region);
        }
        if let Some(skew) = skew {
            learned.skew_seconds = skew;
        }
        region.is_some() || skew.is_some()
    }

    /// Makes one short line of a server's words, which may repeat the request.
    fn without_secrets(&self, said: &str) -> String {
        let pairs = self.url.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
        let signed = pairs.filter(|(name, _)| ["X-Amz-Signature", "X-Amz-Security-Token"].contains(name));
        let secrets = signed.map(|(_, value)| value).chain(self.keys.token());
        let secrets = secrets.chain([self.keys.secret(), self.keys.key()]);
        let said = secrets.fold(said.to_owned(), |said, secret| said.replace(secret, "(hidden)"));
        // A URL may have been encoded again, or cut.
        let words = said
            .split_whitespace()
            .map(|word| if word.contains("X-Amz-") && word.contains(['=', '%']) { "(hidden)" } else { word });
        let line = words.collect::<Vec<_>>().join(" ");
        line.trim_end_matches('.').chars().filter(|letter| !letter.is_control()).take(MAX_MESSAGE).collect()
    }
}

/// Returns where the bucket is: at the endpoint, or else at AWS.
pub(super) fn address(url: &S3Url, region: &str) -> Result<rusty_s3::Bucket, String> {
    let endpoint = url.endpoint.clone().map_or_else(|| amazon("s3", region), Ok)?;
    // The certificate of AWS does not cover a name with a dot.
    let is_label = url.bucket.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    let is_path_style = url.is_path_style.unwrap_or(url.endpoint.is_some() || !is_label);
    let style = if is_path_style { UrlStyle::Path } else { UrlStyle::VirtualHost };
    rusty_s3::Bucket::new(endpoint, style, url.bucket.clone(), region.to_owned())
        .map_err(|_| "the bucket and the endpoint do not make a host name: use style=path".to_owned())
}

fn seconds(date: SystemTime) -> i64 {
    date.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs() as i64
}
