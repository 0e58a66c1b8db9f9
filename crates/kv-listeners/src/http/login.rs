//! The login of the dashboard: HTTP Basic authentication with the users of the store.

use std::net::SocketAddr;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use kv_node::auth::users::Admission;
use kv_process::metrics::{Counter, Registry};
use kv_protocol::throttle::Throttle;
use kv_store::acl::DEFAULT;

use super::response::Response;
use crate::api::NodeApi;

const CHALLENGE: &str = "WWW-Authenticate: Basic realm=\"Moon\", charset=\"UTF-8\"";

/// The name and the password in a request.
#[derive(PartialEq, Eq)]
pub(super) struct Credentials {
    name: Vec<u8>,
    password: Vec<u8>,
}

impl Credentials {
    /// Reads the value of `Authorization`. An empty name stands for the user `default`.
    pub(super) fn parse(value: &[u8]) -> Option<Credentials> {
        let (scheme, encoded) = str::from_utf8(value).ok()?.split_once(' ')?;
        let pair = BASE64_STANDARD.decode(encoded.trim()).ok()?;
        let colon = pair.iter().position(|byte| *byte == b':')?;
        let name = if colon == 0 { DEFAULT } else { &pair[..colon] };
        let credentials = Credentials { name: name.to_vec(), password: pair[colon + 1..].to_vec() };
        scheme.eq_ignore_ascii_case("basic").then_some(credentials)
    }
}

impl std::fmt::Debug for Credentials {
    /// Even the name may be a password in the wrong field.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

/// Checks logins, and counts and logs the wrong ones.
pub(super) struct Guard {
    wrong_passwords: Arc<Counter>,
    log: Throttle,
}

impl Guard {
    pub(super) fn new(metrics: &Registry) -> Guard {
        Guard { wrong_passwords: metrics.wrong_passwords(), log: Throttle::default() }
    }

    pub(super) fn check(&self, node: &NodeApi, login: Option<&Credentials>, peer: SocketAddr) -> Admission {
        let admission = node.auth().admit_browser(login.map(|it| (&it.name[..], &it.password[..])));
        if admission == Admission::Refused && login.is_some() {
            self.wrong_passwords.increment();
            if self.log.admits() {
                tracing::info!(target: "kvserver::http::login", %peer, "wrong password for the dashboard");
            }
        }
        admission
    }
}

/// Makes a browser ask for a name and a password. `login` is the one that was refused.
pub(super) fn challenge(login: Option<&Credentials>) -> Response {
    let reason = match login {
        Some(_) => "wrong user name or password, or the user is turned off",
        None => "log in as a user of the store, such as default",
    };
    let text = format!("{reason}. /verdict, /status and /metrics need no login");
    Response { header: Some(CHALLENGE), ..Response::text(401, text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_have_colons_and_a_name_may_be_empty() {
        let read = |scheme: &str, pair: &str| {
            let found = Credentials::parse(format!("{scheme} {}", BASE64_STANDARD.encode(pair)).as_bytes())?;
            Some([found.name, found.password].map(|it| String::from_utf8(it).unwrap()).join(" "))
        };
        assert_eq!(read("Basic", "ann:a:ü").as_deref(), Some("ann a:ü"));
        assert_eq!(read("basic", ":secret").as_deref(), Some("default secret"));
        assert_eq!(
            [read("Bearer", "ann:a"), read("Basic", "ann"), read("Basic !", "a:b")],
            [None, None, None]
        );
    }
}
