//! `Issuer`: gets temporary keys from STS, a container's endpoint, the metadata service or a
//! program. An answer may repeat a token, so an error has only its status and its code.

use std::io::{self, Read as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use fiber_runtime::{offload, time};
use jiff::Timestamp;
use kv_process::net::http_client::{self, Limit};
use ring::{digest, hmac};
use rusty_s3::Credentials;
use ureq::http;
use url::{Position, Url, form_urlencoded};

use super::source::{Role, Source, credentials};
use crate::bucket::location;
use crate::bucket::s3::Variables;
use crate::bucket::s3::protocol::{Fault, amazon, broken, element, is_transient, origin, send, setting, tls};

/// A request fails after this time, and a program is killed after that one.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const PROCESS_TIMEOUT: Duration = Duration::from_secs(30);

/// A longer answer is an error.
const MAX_ANSWER_BYTES: usize = 64 << 10;

pub(super) struct Issuer<'a> {
    pub(super) variable: Variables<'a>,
    pub(super) region: &'a str,
    pub(super) now: Timestamp,
}

pub(super) struct Issued {
    pub(super) keys: Credentials,
    pub(super) expiry: Option<Timestamp>,
}

type Headers = Vec<(&'static str, String)>;

impl Issuer<'_> {
    /// Reads the files with tokens at each call, because they rotate.
    pub(super) fn issue(&self, source: &Source) -> Result<Issued, Fault> {
        match source {
            Source::Keys(keys) => Ok(Issued { keys: keys.clone(), expiry: None }),
            Source::Process(words) => {
                from_json(&offload(|| output_of(words)).map_err(|error| Fault::Permanent(error.to_string()))?)
            }
            Source::WebIdentity { role, token_file } => {
                let role = [&role[..], &[("WebIdentityToken", token_in(token_file)?)]].concat();
                self.assume("AssumeRoleWithWebIdentity", &role, None)
            }
            Source::Assumed { role, by } => self.assume("AssumeRole", role, Some(&self.issue(by)?.keys)),
            Source::Container(url) => {
                let file = (self.variable)("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
                let token = file.as_deref().map(token_in).transpose()?;
                let token = token.or_else(|| (self.variable)("AWS_CONTAINER_AUTHORIZATION_TOKEN"));
                let headers = Vec::from_iter(token.map(|it| ("authorization", it)));
                // The agents of a machine give any answer while they start, or lack the role.
                self.send("GET", url, &headers, "").and_then(|text| from_json(&text)).map_err(Fault::passing)
            }
            Source::Instance { endpoint, needs_token } => {
                self.of_instance(endpoint, *needs_token).map_err(Fault::passing)
            }
        }
    }

    /// Speaks version 2 of the metadata service, or else version 1, which has no token. With a hop
    /// limit of 1, the token does not reach a container.
    fn of_instance(&self, endpoint: &Url, needs_token: bool) -> Result<Issued, Fault> {
        const ROLES: &str = "meta-data/iam/security-credentials/";
        let at = |path: &str| {
            let mut url = endpoint.clone();
            url.set_path(&format!("{}/latest/{path}", endpoint.path().trim_end_matches('/')));
            url
        };
        let lifetime = vec![("x-aws-ec2-metadata-token-ttl-seconds", "300".to_owned())];
        let keys = |session: Headers| {
            let roles = self.send("GET", &at(ROLES), &session, "")?;
            let role = roles.lines().next().ok_or_else(|| Fault::Permanent("it has none".to_owned()))?;
            from_json(&self.send("GET", &at(&format!("{ROLES}{role}")), &session, "")?)
        };
        match self.send("PUT", &at("api/token"), &lifetime, "") {
            Ok(token) => keys(vec![("x-aws-ec2-metadata-token", token)]),
            Err(fault) if needs_token => Err(fault),
            Err(fault) => keys(Vec::new()).map_err(|next| next.about(&format!("{fault}; without a token"))),
        }
    }

    fn assume(&self, action: &str, role: &Role, by: Option<&Credentials>) -> Result<Issued, Fault> {
        let url = setting(self.variable, ["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"], location::endpoint);
        let url = url.transpose().unwrap_or_else(|| amazon("sts", self.region)).map_err(Fault::Permanent)?;
        let body = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("Action", action), ("Version", "2011-06-15")])
            .extend_pairs(role)
            .finish();
        let mut headers = by.map(|keys| self.sign(&url, &body, keys)).unwrap_or_default();
        headers.push(("content-type", "application/x-www-form-urlencoded".to_owned()));
        let answer = self.send("POST", &url, &headers, &body)?;
        from_fields(&|name| Some(element(&answer, name)?.trim().to_owned())).map_err(Fault::passing)
    }

    /// Returns the headers of Signature Version 4 for a `POST` to STS. rusty-s3 signs only for S3.
    pub(super) fn sign(&self, url: &Url, body: &str, keys: &Credentials) -> Headers {
        let hexadecimal =
            |bytes: &[u8]| Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).concat();
        let hash = |text: &str| hexadecimal(digest::digest(&digest::SHA256, text.as_bytes()).as_ref());
        let date = self.now.strftime("%Y%m%dT%H%M%SZ").to_string();
        let scope = format!("{}/{}/sts/aws4_request", &date[..8], self.region);
        let mut headers = vec![
            ("host", url[Position::BeforeHost..Position::AfterPort].to_owned()),
            ("x-amz-date", date.clone()),
        ];
        headers.extend(keys.token().map(|token| ("x-amz-security-token", token.to_owned())));
        let names = Vec::from_iter(headers.iter().map(|(name, _)| *name)).join(";");
        let lines = Vec::from_iter(headers.iter().map(|(name, value)| format!("{name}:{value}\n"))).concat();
        let request = hash(&format!("POST\n{}\n\n{lines}\n{names}\n{}", url.path(), hash(body)));
        let mut signature = format!("AWS4{}", keys.secret()).into_bytes();
        for text in scope.split('/').chain([&*format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{request}")]) {
            signature =
                hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &signature), text.as_bytes()).as_ref().to_vec();
        }
        let proof = format!(
            "Credential={}/{scope}, SignedHeaders={names}, Signature={}",
            keys.key(),
            hexadecimal(&signature)
        );
        headers.push(("authorization", format!("AWS4-HMAC-SHA256 {proof}")));
        headers
    }

    /// Returns the body of an answer with the status 200.
    fn send(&self, method: &str, url: &Url, headers: &Headers, body: &str) -> Result<String, Fault> {
        let tls = (url.scheme() == "https")
            .then(|| offload(|| tls(self.variable)))
            .transpose()
            .map_err(Fault::Permanent)?;
        let limit =
            Limit::Total { deadline: time::now() + REQUEST_TIMEOUT, received_bytes: MAX_ANSWER_BYTES };
        let head = http::Request::builder().method(method).uri(url.as_str());
        let head = headers.iter().fold(head, |head, (name, value)| head.header(*name, value));
        let mut response = send(&http_client::agent(tls, limit), url, head, body.as_bytes())?;
        let text = response.body_mut().read_to_string().map_err(|error| broken(url, error))?;
        let status = response.status().as_u16();
        if status == 200 {
            return Ok(text.trim().to_owned());
        }
        let is_code = |code: &&str| code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_alphabetic());
        let code = element(&text, "Code").filter(is_code).unwrap_or_default();
        let reason = format!("{} answers {status} {code}", origin(url)).trim_end().to_owned();
        Err(if is_transient(status, code) { Fault::Transient(reason) } else { Fault::Permanent(reason) })
    }
}

fn token_in(path: &str) -> Result<String, Fault> {
    let token = fiber_runtime::fs::read_to_string(path).map(|text| text.trim().to_owned());
    token.map_err(|error| Fault::Permanent(format!("{path} cannot be read: {error}")))
}

fn from_json(text: &str) -> Result<Issued, Fault> {
    let answer: serde_json::Value = serde_json::from_str(text).unwrap_or_default();
    from_fields(&|name| answer[name].as_str().map(str::to_owned))
}

fn from_fields(field: Variables<'_>) -> Result<Issued, Fault> {
    let field = |name| field(name).filter(|value| !value.is_empty());
    let lacks = |name| Fault::Permanent(format!("the answer has no valid {name}"));
    let needed = |name| field(name).ok_or_else(|| lacks(name));
    let token = field("SessionToken").or_else(|| field("Token"));
    // The cache of the AWS CLI has this name of the zone.
    let date = |text: String| text.replace("UTC", "Z").parse().map_err(|_| lacks("Expiration"));
    Ok(Issued {
        keys: credentials(needed("AccessKeyId")?, needed("SecretAccessKey")?, token),
        expiry: field("Expiration").map(date).transpose()?,
    })
}

/// Runs a program, and returns its standard output. Blocks the thread.
fn output_of(words: &[String]) -> io::Result<String> {
    let (program, arguments) = words.split_first().expect("a value of a profile is not empty");
    // The socket has room for the whole answer, so the program ends without a reader.
    let (output, other) = UnixStream::pair()?;
    output.set_nonblocking(true)?;
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(OwnedFd::from(other))
        .stderr(Stdio::null())
        .spawn()?;
    let deadline = time::now() + PROCESS_TIMEOUT;
    while child.try_wait()?.is_none() {
        if time::now() >= deadline {
            child.kill().and_then(|()| child.wait())?;
            return Err(io::ErrorKind::TimedOut.into());
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    let status = child.wait()?;
    let mut answer = Vec::new();
    match output.take(MAX_ANSWER_BYTES as u64).read_to_end(&mut answer) {
        _ if !status.success() => Err(io::Error::other(format!("{program} has failed with {status}"))),
        Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
        _ => Ok(String::from_utf8_lossy(&answer).into_owned()),
    }
}
