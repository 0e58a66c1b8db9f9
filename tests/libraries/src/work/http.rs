//! With `ureq`, over plain TCP or with rustls.

use std::sync::Arc;

use ureq::Agent;
use ureq::tls::{Certificate, RootCerts, TlsConfig, TlsProvider};

use crate::Failure;

/// Makes an agent for many users. It keeps no idle connections, because each request of a test must
/// have its own.
///
/// It has no time-outs: with one, ureq looks up names in a thread of its own, and waits for it with
/// a std channel.
pub fn agent() -> Agent {
    Agent::new_with_config(Agent::config_builder().max_idle_connections(0).build())
}

/// As [`agent`], for servers that have `certificate` (DER).
pub fn tls_agent(certificate: &[u8]) -> Agent {
    let trusted = [Certificate::from_der(certificate).to_owned()];
    #[expect(deprecated, reason = "ring has no post-quantum algorithms: see docs/internals/decisions.md")]
    let tls = TlsConfig::builder()
        .provider(TlsProvider::Rustls)
        .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .root_certs(RootCerts::new_with_certs(&trusted))
        .build();
    Agent::new_with_config(Agent::config_builder().max_idle_connections(0).tls_config(tls).build())
}

/// Requests a slow page, and checks that it is the right one.
///
/// # Errors
/// The library's; or it is another page.
pub fn get_slow_page(agent: &Agent, url: &str, number: usize) -> Result<(), Failure> {
    let page = agent.get(format!("{url}/slow/{number}")).call()?.body_mut().read_to_string()?;
    let expected = format!("slow page /slow/{number}");
    if page == expected { Ok(()) } else { Err(format!("{page:?} instead of {expected:?}").into()) }
}
