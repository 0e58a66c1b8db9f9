//! Certificates that peers or clients reject: `check`, the start, SIGHUP, and the verdict.

use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, date_time_ymd,
};

use super::*;

/// A CA and the files of a node.
pub(super) struct Files {
    pub(super) folder: TempDir,
    issuer: Issuer<'static, KeyPair>,
}

impl Files {
    pub(super) fn new() -> Files {
        Files::with_ca(|_| ())
    }

    fn with_ca(change: impl FnOnce(&mut CertificateParams)) -> Files {
        let folder = tempfile::tempdir().unwrap();
        let mut params = CertificateParams::new(vec![]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        std::fs::write(folder.path().join("ca"), params.self_signed(&key).unwrap().pem()).unwrap();
        Files { folder, issuer: Issuer::new(params, key) }
    }

    /// Writes a certificate for 127.0.0.1.
    pub(super) fn issue(&self, change: impl FnOnce(&mut CertificateParams)) {
        let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        std::fs::write(self.folder.path().join("cert"), params.signed_by(&key, &self.issuer).unwrap().pem())
            .unwrap();
        std::fs::write(self.folder.path().join("key"), key.serialize_pem()).unwrap();
    }

    fn keys(&self) -> String {
        let folder = self.folder.path().display();
        format!("tls_cert={folder}/cert\ntls_key={folder}/key\ntls_ca={folder}/ca\n")
    }
}

fn expired(params: &mut CertificateParams) {
    params.not_after = date_time_ymd(2001, 1, 1);
}

fn for_servers_only(params: &mut CertificateParams) {
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
}

#[test]
fn check_and_start_refuse_a_certificate_with_which_no_cluster_forms() {
    let files = Files::new();
    for (change, more, reason) in [
        (expired as fn(&mut _), "", "the certificate expired"),
        (for_servers_only, "", "lacks clientAuth"),
        (|_| (), "tls_name=kv.test\n", "not valid for name kv.test: its subjectAltName has 127.0.0.1"),
    ] {
        files.issue(change);
        let fixture = Fixture::new(3, &(files.keys() + more));
        for arguments in [&["check"][..], &["--id", "1", "--stop-with-stdin"]] {
            let output = fixture.kvserver(arguments).output().unwrap();
            assert!(!output.status.success() && text(&output).contains(reason), "{}", text(&output));
        }
        assert!(!fixture.data().exists(), "a refused start writes nothing");
    }
}

#[test]
fn check_asks_of_a_certificate_only_what_the_peers_do() {
    let files = Files::new();
    files.issue(for_servers_only);
    let more = "tls_clients=none\nnode2ip=127.0.0.2\nnode2port=1000\n";
    let output = Fixture::new(2, &(files.keys() + more)).kvserver(&["check"]).output().unwrap();
    let said = text(&output);
    assert!(output.status.success(), "{said}");
    assert!(
        said.contains("node 2 needs a certificate of its own") && !said.contains("node 1 needs"),
        "{said}"
    );
}

#[test]
fn check_and_the_verdict_name_a_ca_that_expires() {
    let tomorrow = |params: &mut CertificateParams| {
        params.not_after = (std::time::SystemTime::now() + Duration::from_secs(86_400)).into();
    };
    let [good, ending, ended] = [Files::new(), Files::with_ca(tomorrow), Files::with_ca(expired)];
    for (own, of_clients, named, status, state) in [
        (&ending, &good, &ending, 0, "expires in"),
        (&ended, &good, &ended, 1, "has expired"),
        (&good, &ended, &ended, 1, "has expired"),
    ] {
        own.issue(|_| ());
        let ca = |files: &Files| files.folder.path().join("ca").display().to_string();
        let fixture =
            Fixture::new(1, &format!("{}tls_clients=all\ntls_client_ca={}\n", own.keys(), ca(of_clients)));
        let message = format!("the CA certificate \"rcgen self signed cert\" in {} {state}", ca(named));
        assert_fails(&fixture.kvserver(&["check"]).output().unwrap(), status, &message);
        let _node = fixture.start_quietly("0");
        fixture.wait_until_served();
        assert_fails(&fixture.kvctl(&["health"]), 4, &message);
        assert_fails(&fixture.kvctl(&["health", "--json"]), 4, &format!("\"is_critical\":{}", status == 1));
    }
}

#[test]
fn check_and_the_verdict_remark_on_an_address_that_the_certificate_lacks() {
    let files = Files::new();
    for (names, is_missing) in [(&["kv.test"][..], true), (&["kv.test", "127.0.0.1"], false)] {
        let names = CertificateParams::new(Vec::from_iter(names.iter().map(|it| it.to_string()))).unwrap();
        files.issue(|params| params.subject_alt_names = names.subject_alt_names);
        let (fixture, _) = Fixture::with_listeners(&(files.keys() + "tls_name=kv.test\n"));
        let _node = fixture.start_quietly("0");
        fixture.wait_until_served();
        for output in [fixture.kvserver(&["check"]).output().unwrap(), fixture.kvctl(&["health"])] {
            let is_named = text(&output).contains("certificate of node 0 lacks its address 127.0.0.1,");
            assert!(output.status.success() && is_named == is_missing, "{}", text(&output));
        }
    }
}

/// Waits until the log has this text.
fn wait_for_line(log: &Path, line: &str) {
    wait_for_ok(TIMEOUT, || {
        let text = std::fs::read_to_string(log).unwrap_or_default();
        if text.contains(line) { Ok(()) } else { Err(format!("no {line:?} in {text:?}")) }
    });
}

#[test]
fn a_single_node_starts_with_a_certificate_that_only_redis_clients_accept() {
    let files = Files::new();
    files.issue(for_servers_only);
    let log = files.folder.path().join("log");
    let fixture = Fixture::new(1, &format!("{}log_file={}\n", files.keys(), log.display()));
    let _node = Guard::start(&mut fixture.kvserver(&["--id", "0"]));
    wait_for_line(&log, "lacks clientAuth");
    wait_for_line(&log, "listening");
}

#[test]
fn sighup_keeps_a_good_certificate_and_says_why() {
    let files = Files::new();
    files.issue(|_| ());
    let log = files.folder.path().join("log");
    let fixture = Fixture::new(1, &format!("{}log_file={}\n", files.keys(), log.display()));
    let mut command = Command::new("env");
    command.args(["--default-signal=HUP", server_path()]);
    let node = Guard::start(&mut fixture.run_with(command, &["--id", "0"]));
    fixture.wait_until_served();
    files.issue(expired);
    node.signal("HUP");
    wait_for_line(&log, "the certificate expired");
    wait_for_line(&log, "reloaded the log level");
    // For kvctl, which shares the files.
    files.issue(|_| ());
    fixture.wait_until_served();
    assert_fails(&fixture.kvctl(&["health"]), 4, "the certificates cannot be reloaded");
}

#[test]
fn pem_files_are_read_as_editors_save_them() {
    let files = Files::new();
    let other = Files::new();
    files.issue(|_| ());
    let read = |files: &Files, name| {
        let text = std::fs::read_to_string(files.folder.path().join(name)).unwrap();
        format!("\u{feff}{}", text.replace('\n', "\r\n"))
    };
    // The CA that counts is the second of a bundle.
    let texts = [
        ("ca", read(&other, "ca") + &read(&files, "ca")),
        ("cert", read(&files, "cert")),
        ("key", read(&files, "key")),
    ];
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for encode in [|text: &str| text.as_bytes().to_vec(), utf16] {
        for (name, text) in &texts {
            std::fs::write(files.folder.path().join(name), encode(text)).unwrap();
        }
        assert_fails(&Fixture::new(2, &files.keys()).kvserver(&["check"]).output().unwrap(), 0, "tls_cert=");
    }
}
