//! Certificates for tests: an authority, its valid certificates, and invalid ones.
// Helpers of tests unwrap as tests do.
#![allow(dead_code, unreachable_pub, missing_docs, clippy::unwrap_used)]

use std::sync::atomic::{AtomicUsize, Ordering};

use fiber_rpc::tls::{ClientTls, ServerTls};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};

/// PEM of a certificate and of its key.
#[derive(Clone)]
pub struct Identity {
    pub chain: String,
    pub key: String,
}

pub struct Authority {
    /// PEM of its certificate.
    pub root: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    pub fn new() -> Authority {
        let mut params = CertificateParams::new(vec![]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        // Names are unique, or a certificate of one authority would be checked against the key of
        // another.
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let name = format!("test authority {}", NUMBER.fetch_add(1, Ordering::Relaxed));
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        let root = params.self_signed(&key).unwrap().pem();
        Authority { root, issuer: Issuer::new(params, key) }
    }

    pub fn issue(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Identity {
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, format!("{name} of the tests"));
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let chain = params.signed_by(&key, &self.issuer).unwrap().pem();
        Identity { chain, key: key.serialize_pem() }
    }

    pub fn server(&self, name: &str) -> Identity {
        self.issue(name, |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth])
    }

    pub fn client(&self, name: &str) -> Identity {
        self.issue(name, |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth])
    }

    /// Valid until the end of 2001.
    pub fn expired(&self, name: &str) -> Identity {
        self.issue(name, |params| {
            params.not_before = date_time_ymd(2001, 1, 1);
            params.not_after = date_time_ymd(2001, 12, 31);
        })
    }
}

/// A server with the certificate `identity` that asks clients for none.
pub fn server_tls(identity: &Identity) -> ServerTls {
    ServerTls::builder().identity_pem(&identity.chain, &identity.key).build().unwrap()
}

/// A server with the certificate `identity` that requires client certificates of `authority`.
pub fn mutual_tls(identity: &Identity, authority: &Authority) -> ServerTls {
    ServerTls::builder()
        .identity_pem(&identity.chain, &identity.key)
        .client_root_pem(&authority.root)
        .build()
        .unwrap()
}

/// A client that trusts `authority` and expects the name `db.test`.
pub fn client_tls(authority: &Authority) -> ClientTls {
    ClientTls::builder().root_pem(&authority.root).server_name("db.test").build().unwrap()
}

/// A client with the certificate of `identity`, which trusts `authority` and expects `db.test`.
pub fn client_tls_as(authority: &Authority, identity: &Identity) -> ClientTls {
    ClientTls::builder()
        .root_pem(&authority.root)
        .server_name("db.test")
        .identity_pem(&identity.chain, &identity.key)
        .build()
        .unwrap()
}
