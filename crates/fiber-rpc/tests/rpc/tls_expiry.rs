//! Which certificate counts as the first to expire, and which hosts a certificate has.

use std::time::SystemTime;

use fiber_rpc::tls::{ClientTls, ServerTls};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

/// A name with a key, for which certificates can be made.
struct Subject {
    name: &'static str,
    key: KeyPair,
}

impl Subject {
    fn new(name: &'static str) -> Subject {
        Subject { name, key: KeyPair::generate().unwrap() }
    }

    fn params(&self, year: i32) -> CertificateParams {
        let mut params = CertificateParams::new(["*.db.test".to_owned(), "::1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, self.name);
        params.is_ca =
            if self.name == "own" { IsCa::NoCa } else { IsCa::Ca(BasicConstraints::Unconstrained) };
        params.not_after = date_time_ymd(year, 1, 1);
        params
    }

    /// Returns PEM of a certificate that expires at the beginning of `year`.
    fn by(&self, issuer: &Subject, year: i32) -> String {
        self.params(year).signed_by(&self.key, &Issuer::new(issuer.params(year), &issuer.key)).unwrap().pem()
    }

    fn root(&self, year: i32) -> String {
        self.by(self, year)
    }
}

fn date(year: i32) -> SystemTime {
    date_time_ymd(year, 1, 1).into()
}

#[test]
fn first_expiry_is_on_the_longest_lived_path_into_the_ca_file() {
    let [own, middle, root, namesake, other] = ["own", "middle", "root", "root", "other"].map(Subject::new);
    let leaf = own.by(&root, 2300);
    let chain = |year| own.by(&middle, 2300) + &middle.by(&root, year);
    for (case, chain, roots, name, year) in [
        ("the own one", leaf.clone(), root.root(2400), "own", 2300),
        ("the root", leaf.clone(), root.root(2001), "root", 2001),
        ("an intermediate", chain(2200), root.root(2400), "middle", 2200),
        ("the root of an intermediate", chain(2400), root.root(2100), "root", 2100),
        (
            "both in the CA file",
            own.by(&middle, 2300),
            middle.by(&root, 2400) + &root.root(2100),
            "root",
            2100,
        ),
        ("an unrelated CA", leaf.clone(), other.root(2001) + &root.root(2400), "own", 2300),
        ("a renewed CA", leaf.clone(), root.root(2001) + &root.root(2200), "root", 2200),
        ("a later CA of the same name", leaf.clone(), root.root(2100) + &namesake.root(2400), "root", 2100),
        ("an earlier CA of the same name", leaf.clone(), namesake.root(2001) + &root.root(2400), "own", 2300),
        ("a needless cross-signature", leaf.clone() + &root.by(&other, 2001), root.root(2400), "own", 2300),
        ("a root that only the chain has", leaf.clone() + &root.root(2400), root.root(2100), "root", 2100),
        (
            "CAs that sign each other",
            leaf.clone(),
            root.by(&other, 2400) + &other.by(&root, 2200),
            "other",
            2200,
        ),
    ] {
        let tls = ClientTls::builder().identity_pem(chain, own.key.serialize_pem()).root_pem(roots);
        let first = tls.build().unwrap().status().first_expiry.unwrap();
        let found = (first.common_name.as_deref(), first.time, first.is_ca);
        assert_eq!(found, (Some(name), date(year), name != "own"), "{case}");
    }
}

#[test]
fn cas_of_clients_count_when_the_last_of_them_expires() {
    let [own, root, old, new] = ["own", "root", "old", "new"].map(Subject::new);
    for (roots, name, year) in [
        (old.root(2001), "old", 2001),
        (old.root(2001) + &new.root(2200), "new", 2200),
        (old.root(2001) + &new.root(2400), "own", 2300),
        (old.root(2001) + &new.by(&old, 2400), "old", 2001),
    ] {
        let tls = ServerTls::builder().identity_pem(own.by(&root, 2300), own.key.serialize_pem());
        let first = tls.client_root_pem(roots).build().unwrap().status().first_expiry.unwrap();
        assert_eq!((first.common_name.as_deref(), first.time), (Some(name), date(year)));
    }
}

#[test]
fn hosts_are_matched_as_clients_match_them() {
    let own = Subject::new("own");
    let tls = ServerTls::builder().identity_pem(own.root(2300), own.key.serialize_pem());
    let identity = tls.build().unwrap().status().identity.unwrap();
    let hosts = ["A.db.test", "0::1", "db.test", "127.0.0.1", "own", ""];
    assert_eq!(hosts.map(|host| identity.is_valid_for(host)), [true, true, false, false, false, false]);
}
