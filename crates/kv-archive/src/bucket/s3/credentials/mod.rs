//! `Provider`: the keys that sign requests, and their renewal.
//!
//! `source` says where they come from, by the variables and by `profiles`, and `issuer` gets them.
//!
//! Only the server decides that keys have expired. During an outage of their source, AWS accepts
//! them beyond their time, so the last keys stay in use until a renewal succeeds.
//!
//! The requests use the node's own HTTP client. `aws-config` needs tokio, `reqsign` is asynchronous
//! and would add 25 crates to the build, and `aws-creds` brings another HTTP client. The cost is
//! that SSO works only through `credential_process`. The metadata service is never a fallback, so a
//! missing key cannot select the wider role of the machine.
//!
//! Temporary keys are renewed five minutes before they expire, and when the server reports that
//! they have expired. Token files are read again each time. If a renewal fails or gives expired
//! keys, it is retried every 30 seconds. The last keys stay in use until the server refuses them,
//! because AWS accepts them beyond their time during an outage of the metadata service. Without
//! keys, a request is retried after any failure of the metadata service or the container's
//! endpoint, and after `InvalidIdentityToken` from STS. Requests wait for each attempt, so a source
//! that hangs delays the archive by its timeout: 5 seconds for STS, and at most 30.

mod issuer;
mod profiles;
mod source;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use fiber_runtime::sync::Mutex;
use fiber_runtime::time;
use jiff::Timestamp;
use rusty_s3::Credentials;

use super::protocol::Fault;
use super::{Environment, Variables};
use issuer::Issuer;
use profiles::Profiles;
use source::Source;

/// How long before their expiry keys are renewed, but not in the first half of their time.
const MARGIN: Duration = Duration::from_secs(300);

/// The assumed lifetime of keys without an expiry.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(3600);

/// A renewal that fails, or gives expired keys, is retried after this time.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

pub(super) struct Provider {
    variable: Environment,
    /// `None` if the files are read for each request, so that their keys can rotate.
    fixed: Option<Source>,
    /// It stays locked during a renewal, so concurrent requests cause only one.
    session: Mutex<Option<Session>>,
}

/// The result of the last renewal.
struct Session {
    source: Source,
    keys: Result<Credentials, Fault>,
    renewal: Instant,
    expiry: Instant,
}

impl Provider {
    /// # Errors
    /// A variable is invalid.
    pub(super) fn new(variable: Environment, uses_instance: bool) -> Result<Provider, String> {
        let fixed =
            if uses_instance { Some(Source::instance(&variable)?) } else { Source::environment(&variable)? };
        Ok(Provider { variable, fixed, session: Mutex::new(None) })
    }

    /// Returns the keys for a request. `date` is that of the server, as far as it is known.
    ///
    /// # Errors
    /// Where keys were looked for, or why their source gives none.
    pub(super) fn keys(&self, region: &str, date: Timestamp) -> Result<Credentials, Fault> {
        let chosen = self.fixed.clone().map_or_else(|| Source::choose(&self.variable), Ok);
        let asked = time::now();
        let mut session = self.session.lock();
        // A program that rewrites a file leaves it empty for a moment.
        let former_source = |reason| session.as_ref().map(|it| it.source.clone()).ok_or(reason);
        let source = chosen.or_else(former_source).map_err(Fault::Permanent)?;
        let next = match session.take().filter(|former| former.source == source) {
            Some(former) if asked < former.renewal => former,
            former => Session::renew(source, &Issuer { variable: &self.variable, region, now: date }, former),
        };
        session.insert(next).keys.clone()
    }

    /// Notes that the server takes `keys` for expired. Returns whether their source has others.
    pub(super) fn expire(&self, keys: &Credentials) -> bool {
        let mut session = self.session.lock();
        let is_static = session.as_ref().is_some_and(|it| it.source == Source::Keys(keys.clone()));
        session.take_if(|it| !is_static && it.keys.as_ref().is_ok_and(|own| own == keys));
        !is_static
    }
}

impl Session {
    fn renew(source: Source, issuer: &Issuer<'_>, former: Option<Session>) -> Session {
        let issued = issuer
            .issue(&source)
            .map_err(|fault| fault.about(&format!("no credentials from {}", source.name())));
        let now = time::now();
        let left = |expiry: Timestamp| expiry.duration_since(issuer.now).try_into().unwrap_or_default();
        let issued = issued.map(|issued| (issued.keys, issued.expiry.map_or(DEFAULT_LIFETIME, left)));
        let renewal = now + RETRY_PAUSE;
        match (issued, former.filter(|former| former.keys.is_ok())) {
            (Ok((_, Duration::ZERO)), Some(former)) if now < former.expiry => Session { renewal, ..former },
            (Ok((keys, Duration::ZERO)), _) => Session { source, keys: Ok(keys), renewal, expiry: now },
            (Ok((keys, lifetime)), _) => {
                let renewal = now + lifetime.saturating_sub(MARGIN).max(lifetime / 2);
                Session { source, keys: Ok(keys), renewal, expiry: now + lifetime }
            }
            (Err(error), Some(former)) => {
                tracing::warn!(
                    target: "kvserver::bucket::s3::credentials",
                    %error,
                    "the credentials for S3 are not renewed"
                );
                Session { renewal, ..former }
            }
            // The requests that have waited for this renewal share its error.
            (Err(fault), None) => Session { source, keys: Err(fault), renewal: now, expiry: now },
        }
    }
}

/// Returns the region of the profile.
pub(super) fn region(variable: Variables<'_>) -> Option<String> {
    Profiles::read(variable).value(&profiles::chosen(variable), "region")
}
