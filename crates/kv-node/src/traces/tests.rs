//! The exporter against a small collector.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::{Runtime, time};
use kv_process::metrics::Counter;
use prost::Message as _;
use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::exporter::Exporter;
use super::otlp::{ExportResponse, PartialSuccess};
use super::testing::Collector;
use super::*;

/// An exporter that waits for no other spans.
struct Bench {
    exporter: Exporter,
    sent: Arc<Counter>,
    dropped: Arc<Counter>,
}

impl Bench {
    fn new(url: &str) -> Bench {
        Bench::with(url, &Settings::default())
    }

    fn with(url: &str, settings: &Settings) -> Bench {
        let metrics = Registry::new();
        let environment = Environment::default();
        let target = Target::new(&url.parse().unwrap(), settings, 7, &environment).unwrap();
        let exporter = Exporter::start(target, Duration::ZERO, &metrics);
        let counter = |result| metrics.counter("kv_trace_spans_total", "", &[("result", result)]);
        Bench { exporter, sent: counter("sent"), dropped: counter("dropped") }
    }

    fn span(&self, name: &'static str) {
        let context = TraceContext::root(true);
        drop(OpenSpan::new(&self.exporter.sink(), context, None, name, SpanKind::Server));
    }

    fn counts(&self) -> (u64, u64) {
        (self.sent.get(), self.dropped.get())
    }

    fn wait_for_counts(&self, expected: (u64, u64)) {
        let deadline = time::now() + TIMEOUT;
        while self.counts() != expected {
            assert!(time::now() < deadline, "{:?} are not {expected:?}", self.counts());
            time::sleep(Duration::from_millis(1));
        }
    }
}

pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn in_runtime(test: impl FnOnce() + Send + 'static) {
    let runtime = kv_process::runtime::start(Runtime::builder().workers(1)).unwrap();
    runtime.block_on(test);
    runtime.stop(Duration::from_secs(5));
}

#[test]
fn spans_are_sent_again_after_errors_that_pass() {
    in_runtime(|| {
        let retry = "Retry-After: 0\r\nContent-Length: 0\r\n\r\n";
        let [busy, away] =
            ["429 Too Many Requests", "503 Unavailable"].map(|status| format!("{status}\r\n{retry}"));
        let collector = Collector::answering(&[&busy, &away]);
        let bench = Bench::new(&collector.url());
        let start = time::now();
        bench.span("one");
        bench.wait_for_counts((1, 0));
        assert!(time::now() >= start + Duration::from_millis(1500), "retries back off");
        let spans = collector.spans();
        assert_eq!((spans.len(), &*spans[0].0, &*spans[0].1.name), (1, "7", "one"));
        let span = &spans[0].1;
        assert_eq!((span.trace_id.len(), span.span_id.len(), span.parent_span_id.len()), (16, 8, 0));
        assert!(span.start_time_unix_nano > 1_700_000_000_000_000_000);
        assert!(span.end_time_unix_nano >= span.start_time_unix_nano);
    });
}

#[test]
fn a_long_retry_after_holds_for_later_spans() {
    in_runtime(|| {
        for seconds in [120, u64::MAX] {
            let busy =
                format!("429 Too Many Requests\r\nRetry-After: {seconds}\r\nContent-Length: 0\r\n\r\n");
            let collector = Collector::answering(&[&busy]);
            let bench = Bench::new(&collector.url());
            bench.span("throttled");
            bench.wait_for_counts((0, 1));
            bench.span("later");
            bench.exporter.finish(time::now() + TIMEOUT);
            assert_eq!((bench.counts(), collector.spans().len()), ((0, 2), 0));
        }
    });
}

#[test]
fn spans_that_the_collector_does_not_take_are_counted() {
    in_runtime(|| {
        let partial = PartialSuccess { rejected_spans: 1, error_message: "a".repeat(10) };
        let body = ExportResponse { partial_success: Some(partial) }.encode_to_vec();
        let body = String::from_utf8(body).unwrap();
        let partial = format!("200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let collector = Collector::answering(&["400 Bad Request\r\nContent-Length: 0\r\n\r\n", &partial]);
        let bench = Bench::new(&collector.url());
        bench.span("refused");
        bench.wait_for_counts((0, 1));
        bench.span("rejected");
        bench.wait_for_counts((0, 2));
        bench.span("taken");
        bench.wait_for_counts((1, 2));
    });
}

#[test]
fn a_collector_that_does_not_answer_holds_up_nothing() {
    crate::testing::simulation(0).run(|| {
        let silent = fiber_runtime::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let bench = Bench::new(&format!("http://{}", silent.local_addr().unwrap()));
        let many = 50_000;
        (0..many).for_each(|_| bench.span("span"));
        let (sent, dropped) = bench.counts();
        assert!(sent == 0 && dropped > 0 && dropped < many, "{dropped} of {many} spans found no room");
        let begin = time::now();
        bench.exporter.finish(begin + Duration::from_millis(50));
        assert!(time::now() - begin < Duration::from_millis(110), "the end waits for the collector");
    });
}

#[test]
fn an_encrypted_collector_must_have_a_certificate_of_a_known_authority() {
    in_runtime(|| {
        let folder = tempfile::tempdir().unwrap();
        let key = KeyPair::generate().unwrap();
        let cert = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap().self_signed(&key).unwrap();
        let path = folder.path().join("ca.pem");
        std::fs::write(&path, cert.pem()).unwrap();
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        #[expect(deprecated, reason = "ring has no post-quantum algorithms: see docs/internals/decisions.md")]
        let tls = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![cert.der().clone()], key);
        let mut tls = tls.unwrap();
        // As collectors do.
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let tls = Arc::new(tls);
        let encrypt = move |plain| StreamOwned::new(ServerConnection::new(Arc::clone(&tls)).unwrap(), plain);
        let collector = Collector::with(&[], encrypt);
        let url = collector.url().replace("http:", "https:");
        let settings = Settings { traces_ca: Some(path.clone()), ..Settings::default() };
        let bench = Bench::with(&url, &settings);
        bench.span("secret");
        bench.wait_for_counts((1, 0));

        let other = KeyPair::generate().unwrap();
        let other =
            CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap().self_signed(&other).unwrap();
        std::fs::write(&path, other.pem()).unwrap();
        let bench = Bench::with(&url, &settings);
        bench.span("secret");
        bench.exporter.finish(time::now() + TIMEOUT);
        assert_eq!((bench.counts(), collector.spans().len()), ((0, 1), 1));

        std::fs::remove_file(&path).unwrap();
        let error = Traces::check(&Settings { traces_endpoint: Some(url.parse().unwrap()), ..settings });
        assert!(error.unwrap_err().contains("ca.pem"));
    });
}

#[test]
fn the_last_spans_are_sent_when_the_node_stops() {
    in_runtime(|| {
        let collector = Collector::start();
        let bench = Bench::new(&collector.url());
        bench.exporter.finish(time::now() + TIMEOUT);
        let bench = Bench::new(&collector.url());
        (0..5000).for_each(|_| bench.span("span"));
        bench.exporter.finish(time::now() + TIMEOUT);
        assert_eq!((collector.spans().len(), bench.counts()), (5000, (5000, 0)));
    });
}

#[test]
fn the_conf_file_has_precedence_over_the_environment() {
    let environment = Environment {
        endpoint: Some("http://127.0.0.1:1".parse().unwrap()),
        share: Some("0.5".parse().unwrap()),
        service: Some("orders".to_owned()),
        attributes: vec![("team".to_owned(), "a".to_owned()), ("service.version".to_owned(), "9".to_owned())],
        ..Environment::default()
    };
    let plan = |settings: &Settings, environment: &Environment| {
        let (target, share) = Traces::plan(settings, 0, environment).unwrap()?;
        Some((target.endpoint.to_string(), share.as_f64()))
    };
    let mut settings = Settings::default();
    assert_eq!(plan(&settings, &Environment::default()), None);
    assert_eq!(plan(&settings, &environment), Some(("http://127.0.0.1:1/v1/traces".to_owned(), 0.5)));
    settings.traces_endpoint = Some("http://127.0.0.1:2".parse().unwrap());
    assert_eq!(plan(&settings, &Environment::default()).unwrap().1, 1.0);
    let off = Environment { samples_nothing: true, ..Environment::default() };
    assert_eq!(plan(&settings, &off), None);
    settings.traces_share = Some("1%".parse().unwrap());
    assert_eq!(plan(&settings, &environment), Some(("http://127.0.0.1:2/v1/traces".to_owned(), 0.01)));
}
