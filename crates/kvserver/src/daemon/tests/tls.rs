//! Nodes whose listeners speak TLS.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use fiber_rpc::tls::ClientTls;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::*;

/// Files of an authority and of a certificate for 127.0.0.1.
struct Files {
    folder: TempDir,
}

impl Files {
    fn make() -> Files {
        let folder = tempfile::tempdir().unwrap();
        let mut params = CertificateParams::new(vec![]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        std::fs::write(folder.path().join("ca"), params.self_signed(&key).unwrap().pem()).unwrap();
        let issuer = Issuer::new(params, key);
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        std::fs::write(folder.path().join("cert"), params.signed_by(&key, &issuer).unwrap().pem()).unwrap();
        std::fs::write(folder.path().join("key"), key.serialize_pem()).unwrap();
        Files { folder }
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    /// A cluster with these files. Returns the ports for Redis and HTTP clients of node 0 as well.
    fn cluster(&self, count: usize, clients: &str) -> (Cluster, u16, u16) {
        let [resp, http] = [(); 2].map(|()| free_address().port());
        let cluster = Cluster::start(
            count,
            &[
                ("tls_cert", &self.path("cert")),
                ("tls_key", &self.path("key")),
                ("tls_ca", &self.path("ca")),
                ("tls_clients", clients),
                ("node0resp", &resp.to_string()),
                ("node0http", &http.to_string()),
            ],
        );
        cluster.leader();
        (cluster, resp, http)
    }

    fn connect(&self, port: u16, shows_certificate: bool) -> StreamOwned<ClientConnection, TcpStream> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.path("ca")).unwrap()).unwrap();
        #[expect(deprecated, reason = "ring has no post-quantum algorithms: see docs/internals/decisions.md")]
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        let mut config = if shows_certificate {
            let cert = CertificateDer::from_pem_file(self.path("cert")).unwrap();
            let key = PrivateKeyDer::from_pem_file(self.path("key")).unwrap();
            config.with_client_auth_cert(vec![cert], key).unwrap()
        } else {
            config.with_no_client_auth()
        };
        // As browsers do.
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let name = ServerName::try_from("127.0.0.1").unwrap();
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        StreamOwned::new(ClientConnection::new(Arc::new(config), name).unwrap(), stream)
    }
}

#[test]
fn nodes_clerks_and_clients_talk_over_tls() {
    in_runtime(|| {
        let files = Files::make();
        let (cluster, resp, http) = files.cluster(3, "nodes");
        let tls = cluster.config.client_tls().unwrap();
        assert!(tls.is_some());
        let settings = ClerkConfig { timeout: TIMEOUT, ..ClerkConfig::default() };
        let clerk = Clerk::with_tls(cluster.endpoints(), settings, tls).unwrap();
        clerk.put("large", "x".repeat(20_000)).unwrap();

        let mut client = files.connect(resp, false);
        client.write_all(b"SET k v\r\nGET k\r\n").unwrap();
        let mut reply = [0; 12];
        client.read_exact(&mut reply).unwrap();
        assert_eq!(&reply, b"+OK\r\n$1\r\nv\r\n");
        // More replies than a socket takes, read after everything was sent.
        client.write_all(&b"GET large\r\n".repeat(2_000)).unwrap();
        let mut replies = vec![0; 2_000 * (8 + 20_000 + 2)];
        client.read_exact(&mut replies).unwrap();
        assert!(replies.ends_with(b"xxx\r\n"));
        client.write_all(b"PING\r\n").unwrap();
        client.read_exact(&mut reply[..7]).unwrap();
        assert_eq!(&reply[..7], b"+PONG\r\n");

        let mut browser = files.connect(http, false);
        browser.write_all(b"GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
        let mut page = String::new();
        browser.read_to_string(&mut page).unwrap();
        assert!(page.starts_with("HTTP/1.1 200 "), "{page}");
        let expires = CertificateParams::default().not_after.unix_timestamp();
        let metrics = format!("\nkv_tls_certificate_expiry_timestamp_seconds {expires}\n");
        assert!(page.contains(&metrics) && page.contains("\nkv_tls_reload_failed 0\n"), "{page}");
    });
}

#[test]
fn clients_without_tls_or_a_wanted_certificate_get_nothing() {
    in_runtime(|| {
        let files = Files::make();
        let (cluster, resp, _) = files.cluster(1, "all");
        let mut plain = TcpStream::connect(("127.0.0.1", resp)).unwrap();
        plain.write_all(b"SET k v\r\n").unwrap();
        let mut reply = Vec::new();
        let _ = plain.read_to_end(&mut reply);
        assert!(!reply.starts_with(b"+OK"), "{reply:?}");

        let mut stranger = files.connect(resp, false);
        let _ = stranger.write_all(b"SET k v\r\n");
        let mut reply = [0; 5];
        assert!(stranger.read_exact(&mut reply).is_err());
        let settings = ClerkConfig { timeout: Duration::from_millis(300), ..ClerkConfig::default() };
        assert!(Clerk::new(cluster.endpoints(), settings).unwrap().put("k", "v").is_err());
        let anonymous = ClientTls::builder().root_file(files.path("ca")).build().unwrap();
        let clerk = Clerk::with_tls(cluster.endpoints(), settings, Some(anonymous)).unwrap();
        assert!(clerk.put("k", "v").is_err());

        let mut client = files.connect(resp, true);
        client.write_all(b"EXISTS k\r\n").unwrap();
        client.read_exact(&mut reply[..4]).unwrap();
        assert_eq!(&reply[..4], b":0\r\n");
    });
}
