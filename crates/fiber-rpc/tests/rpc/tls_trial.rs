//! Certificates that parse but cannot work: how they are found, named, and kept out of use.

use std::time::SystemTime;

use fiber_rpc::tls::{ClientAuth, ClientTls, ServerTls, TlsError, Trial};
use rcgen::{BasicConstraints, IsCa, date_time_ymd};
use tempfile::TempDir;

use crate::certificates::*;
use crate::support::*;

/// The files of a member of a group.
struct Files(TempDir);

impl Files {
    fn new(authority: &Authority, identity: &Identity) -> Files {
        let files = Files(tempfile::tempdir().unwrap());
        std::fs::write(files.0.path().join("ca.pem"), &authority.root).unwrap();
        files.write(identity);
        files
    }

    fn write(&self, identity: &Identity) {
        std::fs::write(self.0.path().join("own.pem"), &identity.chain).unwrap();
        std::fs::write(self.0.path().join("own.key"), &identity.key).unwrap();
    }

    fn load(&self, client_auth: ClientAuth) -> (ServerTls, ClientTls) {
        let [ca, chain, key] = ["ca.pem", "own.pem", "own.key"].map(|name| self.0.path().join(name));
        let trial = Trial::new(&ca, "db.test", client_auth).unwrap();
        let server = ServerTls::builder().identity_files(&chain, &key).trial(trial.clone());
        let client = ClientTls::builder().root_file(ca).identity_files(chain, key).trial(trial);
        (server.build().unwrap(), client.build().unwrap())
    }
}

/// Certificates that members of `authority` reject, with a part of the reason.
fn flawed(authority: &Authority) -> Vec<(Identity, &'static str)> {
    let changed = |change: fn(&mut rcgen::CertificateParams)| authority.issue("db.test", change);
    vec![
        (authority.expired("db.test"), "days ago"),
        (changed(|params| params.not_before = date_time_ymd(3000, 1, 1)), "check the clock"),
        (authority.server("db.test"), "lacks clientAuth"),
        (authority.client("db.test"), "lacks serverAuth"),
        (
            authority.issue("other.test", |_| ()),
            "not valid for name db.test: its subjectAltName has other.test",
        ),
        (changed(|params| params.subject_alt_names.clear()), "it has no subjectAltName"),
        (changed(|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)), "is a CA certificate"),
        (Authority::new().issue("db.test", |_| ()), "not signed by a trusted CA"),
    ]
}

#[test]
fn trial_names_the_file_and_what_peers_would_reject() {
    let authority = Authority::new();
    for (identity, reason) in flawed(&authority) {
        let (server, client) = Files::new(&authority, &identity).load(ClientAuth::Required);
        for status in [server.status(), client.status()] {
            let flaw = status.flaw.expect(reason).to_string();
            assert!(flaw.contains("own.pem does not work") && flaw.contains(reason), "{flaw}");
        }
    }
}

#[test]
fn server_certificate_suffices_where_peers_ask_for_no_other() {
    let authority = Authority::new();
    let (server, _) = Files::new(&authority, &authority.server("db.test")).load(ClientAuth::None);
    assert!(server.status().flaw.is_none(), "{server:?}");
}

#[test]
fn flawed_certificate_does_not_replace_a_sound_one() {
    run(1, || {
        let authority = Authority::new();
        let until = |year| authority.issue("db.test", |params| params.not_after = date_time_ymd(year, 1, 1));
        let files = Files::new(&authority, &until(2200));
        let (server, client) = files.load(ClientAuth::Required);
        for (identity, reason) in flawed(&authority) {
            files.write(&identity);
            for error in [server.reload().unwrap_err(), client.reload().unwrap_err()] {
                assert!(error.to_string().contains(reason), "{error}");
            }
            let status = server.status();
            assert!(status.generation == 1 && status.error.is_some() && status.flaw.is_none(), "{status:?}");
            assert_eq!(status.expires, Some(SystemTime::from(date_time_ymd(2200, 1, 1))));
        }
        files.write(&until(2300));
        assert!(server.reload().unwrap() && server.status().error.is_none());
        assert_eq!(server.status().expires, Some(SystemTime::from(date_time_ymd(2300, 1, 1))));
    });
}

#[test]
fn flawed_certificate_can_be_renewed() {
    let authority = Authority::new();
    let files = Files::new(&authority, &authority.server("db.test"));
    let (server, _) = files.load(ClientAuth::Required);
    files.write(&authority.server("db.test"));
    assert!(server.reload().unwrap() && server.status().flaw.is_some());
    files.write(&authority.issue("db.test", |_| ()));
    assert!(server.reload().unwrap() && server.status().flaw.is_none());
}

#[test]
fn expired_certificate_replaces_no_valid_one_even_without_a_trial_or_a_connection() {
    run(1, || {
        let authority = Authority::new();
        let files = Files::new(&authority, &authority.server("db.test"));
        let [chain, key] = ["own.pem", "own.key"].map(|name| files.0.path().join(name));
        let tls =
            ServerTls::builder().identity_files(chain, key).reload_interval(millis(20)).build().unwrap();
        files.write(&authority.expired("db.test"));
        eventually("the files are refused", || matches!(tls.status().error, Some(TlsError::Flawed { .. })));
        assert_eq!(tls.status().generation, 1);
    });
}

#[test]
fn unusable_key_is_named_as_what_it_is() {
    let authority = Authority::new();
    let (one, other) = (authority.server("db.test"), authority.server("db.test"));
    let section =
        |label: &str, body: &str| format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
    for (key, reason) in [
        (other.key, "does not belong to the first certificate"),
        (section("ENCRYPTED PRIVATE KEY", "AAAA"), "is encrypted"),
        (
            section("RSA PRIVATE KEY", "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\nAAAA"),
            "is encrypted",
        ),
        (section("PRIVATE KEY", "AAAA"), "use ECDSA with P-256 or P-384"),
    ] {
        let error = ServerTls::builder().identity_pem(&one.chain, key).build().unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}
