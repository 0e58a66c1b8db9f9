//! The client against a server on loopback that plays a list of answers.

use std::io::{BufRead as _, Write as _};
use std::time::Duration;

use fiber_rpc::backoff::BackoffConfig;
use fiber_runtime::net::{TcpListener, TcpStream};
use fiber_runtime::sync::Mutex;
use fiber_runtime::{Runtime, time};

use super::*;
use crate::bucket::{Bucket, Location};

const KEYS: [(&str, &str); 3] = [
    ("AWS_ACCESS_KEY_ID", "AKIAHUNTER"),
    ("AWS_SECRET_ACCESS_KEY", "hunter/secret\n"),
    ("AWS_SESSION_TOKEN", "hunter+token="),
];

/// The server reads the request, and stays silent.
const SILENCE: &str = "silence";

/// The server closes the connection after an answer that ends with this.
const CLOSE: &str = "(close)";

/// The server puts the first line of the request here.
const ECHO: &str = "(echo)";

#[derive(Clone)]
pub(super) struct Seen {
    pub(super) head: String,
    pub(super) body: Vec<u8>,
}

#[derive(Default)]
struct Script {
    answers: Vec<String>,
    seen: Vec<Seen>,
    connections: usize,
}

pub(super) struct Server {
    pub(super) endpoint: String,
    script: Arc<Mutex<Script>>,
}

impl Server {
    pub(super) fn start(answers: &[&str]) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let answers = answers.iter().rev().map(|answer| (*answer).to_owned()).collect();
        let script = Arc::new(Mutex::new(Script { answers, ..Script::default() }));
        let shared = Arc::clone(&script);
        let accept = move || {
            while let Ok((stream, _)) = listener.accept() {
                shared.lock().connections += 1;
                let shared = Arc::clone(&shared);
                fiber_runtime::spawn(move || serve(&stream, &shared)).detach();
            }
        };
        fiber_runtime::spawn(accept).detach();
        Server { endpoint, script }
    }

    fn bucket(&self) -> Bucket {
        self.bucket_with(&KEYS, Timing::default().idle)
    }

    fn bucket_with(&self, variables: &[(&str, &str)], idle: Duration) -> Bucket {
        self.open("", variables, Timing { idle, ..Timing::default() })
    }

    pub(super) fn open(&self, options: &str, variables: &[(&str, &str)], timing: Timing) -> Bucket {
        let location: Location =
            format!("s3://moon/a b+ü?endpoint={}{options}", self.endpoint).parse().unwrap();
        let pauses = BackoffConfig { initial: Duration::from_millis(1), max: Duration::from_millis(1) };
        let s3 = S3::open(&url(&location.to_string()), environment(variables), Timing { pauses, ..timing });
        Bucket::of(location, Arc::new(s3.unwrap()))
    }

    /// Returns the requests, after all answers have been used.
    pub(super) fn seen(&self) -> Vec<Seen> {
        let script = self.script.lock();
        assert_eq!(script.answers, [""; 0]);
        script.seen.clone()
    }
}

fn serve(mut stream: &TcpStream, script: &Mutex<Script>) -> io::Result<()> {
    let mut input = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if input.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        input.read_exact(&mut body)?;
        let answer = script.lock().answers.pop().expect("no more requests than answers");
        let answer = answer.replace(ECHO, head.lines().next().unwrap());
        script.lock().seen.push(Seen { head, body });
        if let Some(last) = answer.strip_suffix(CLOSE) {
            return stream.write_all(last.as_bytes());
        } else if answer != SILENCE {
            stream.write_all(answer.as_bytes())?;
        }
    }
}

pub(super) fn in_runtime(test: impl FnOnce() + Send + 'static) {
    let runtime = kv_process::runtime::start(Runtime::builder().workers(1)).unwrap();
    runtime.block_on(test);
    runtime.stop(Duration::ZERO);
}

pub(super) fn environment(variables: &[(&str, &str)]) -> Environment {
    let all = Vec::from_iter(variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));
    Box::new(move |name| Some(all.iter().find(|(own, _)| own == name)?.1.clone()))
}

fn url(text: &str) -> S3Url {
    let Ok(Location::S3(url)) = text.parse() else { panic!("{text}") };
    *url
}

pub(super) fn answer(status: u16, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status} Any\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len())
}

pub(super) fn stored(etag: &str) -> String {
    answer(200, &format!("ETag: \"{etag}\"\r\n"), "")
}

pub(super) fn refusal(status: u16, headers: &str, code: &str) -> String {
    answer(status, headers, &format!(" \n<Error><Code>{code}</Code><Message>No.</Message></Error>"))
}

fn read(bucket: &Bucket) -> io::Result<String> {
    io::read_to_string(bucket.get("x")?)
}

#[track_caller]
pub(super) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in {text:?}");
    }
}

#[test]
fn the_address_follows_from_the_bucket_the_region_and_the_endpoint() {
    for (text, region, expected) in [
        ("s3://moon", "eu-west-1", "https://moon.s3.eu-west-1.amazonaws.com/"),
        ("s3://moon", "eusc-de-east-1", "https://moon.s3.eusc-de-east-1.amazonaws.eu/"),
        ("s3://moon.example", "cn-north-1", "https://s3.cn-north-1.amazonaws.com.cn/moon.example/"),
        ("s3://moon?endpoint=http://localhost:9000/s3", "auto", "http://localhost:9000/s3/moon/"),
        ("s3://moon?endpoint=https://s3.example&style=virtual", "auto", "https://moon.s3.example/"),
    ] {
        assert_eq!(client::address(&url(text), region).unwrap().base_url().as_str(), expected);
    }
    assert!(client::address(&url("s3://moon?endpoint=http://127.0.0.1&style=virtual"), "auto").is_err());
}

#[test]
fn a_put_is_retried_after_errors_that_pass_and_keeps_its_connection() {
    in_runtime(|| {
        let slow = refusal(503, "", "SlowDown");
        let late = refusal(400, "", "RequestTimeout");
        let server = Server::start(&[CLOSE, &slow, &late, &answer(200, "", "<html>"), &stored("a")]);
        server.bucket().put("log/1", b"abc").unwrap();
        for seen in server.seen() {
            let digest = "content-md5: kAFQmDzST7DWlj99KOF/cg==";
            assert_has(&seen.head, &["PUT /moon/a%20b%2B%C3%BC/log/1?", digest, "Token=hunter%2Btoken%3D&"]);
            assert_eq!(seen.body, b"abc");
        }
        assert_eq!(server.script.lock().connections, 2);
    });
}

#[test]
fn a_silent_server_is_an_error_after_all_attempts() {
    in_runtime(|| {
        let server = Server::start(&[SILENCE; ATTEMPTS as usize]);
        let error = server.bucket_with(&KEYS, Duration::from_millis(50)).delete("x").unwrap_err();
        assert_has(&error.to_string(), &["cannot delete s3://moon/a b+ü/x", "timed out", "5 attempts"]);
    });
}

#[test]
fn a_refusal_has_advice_and_no_secret() {
    in_runtime(|| {
        let echo = format!(
            "HTTP/1.1 403 No\r\n\r\n<Error><Code>SignatureDoesNotMatch</Code>\
             <Message>AKIAHUNTER, hunter/secret\nhunter+token= {ECHO}</Message></Error>{CLOSE}"
        );
        let server =
            Server::start(&[&echo, &refusal(404, "", "NoSuchBucket"), &refusal(404, "", "NoSuchKey")]);
        let bucket = server.bucket();
        let error = bucket.put("x", b"").unwrap_err();
        let error = format!("{error} {error:?}");
        assert_has(&error, &["403 SignatureDoesNotMatch", "check the secret key", &server.endpoint]);
        assert!(!error.to_lowercase().contains("hunter") && !error.contains("X-Amz"), "{error}");
        assert!(!bucket.get("x").err().unwrap().is_not_found());
        assert!(bucket.get("x").err().unwrap().is_not_found());
    });
}

#[test]
fn the_region_and_the_time_of_the_server_are_learned() {
    in_runtime(|| {
        let other = Server::start(&[]);
        let moved = format!("x-amz-bucket-region: eu-west-2\r\nLocation: {}/\r\n", other.endpoint);
        let wrong = answer(400, "", "<Error><Code>Any</Code><Region>eu-west-3</Region></Error>");
        let skewed = refusal(403, "Date: Sun, 01 Jan 2090 12:00:00 GMT\r\n", "AccessDenied");
        let done = stored("a");
        let server =
            Server::start(&[&refusal(301, &moved, "PermanentRedirect"), &wrong, &skewed, &done, &skewed]);
        let bucket = server
            .bucket_with(&[KEYS[0], KEYS[1], ("AWS_DEFAULT_REGION", "eu-west-1")], Timing::default().idle);
        bucket.put("x", b"").unwrap();
        assert_has(&bucket.put("x", b"").unwrap_err().to_string(), &["AccessDenied"]);
        let scopes = ["eu-west-1", "eu-west-2", "eu-west-3", "20900101%2Feu-west-3", "20900101%2Feu-west-3"];
        server.seen().iter().zip(scopes).for_each(|(seen, scope)| assert_has(&seen.head, &[scope]));
        assert_eq!(other.script.lock().connections, 0);
    });
}

#[test]
fn a_list_has_all_pages_or_fails() {
    in_runtime(|| {
        let page = |key: &str, more: &str| {
            let entry = format!("<Contents><Key>a+b%2B%C3%BC/{key}</Key><Size>7</Size></Contents>");
            let list = format!("<EncodingType>url</EncodingType>{entry}{more}");
            answer(200, "", &format!("<?xml version=\"1.0\"?><ListBucketResult>{list}</ListBucketResult>"))
        };
        let truncated = "<IsTruncated>true</IsTruncated>";
        let more = format!("{truncated}<NextContinuationToken>t/&amp;=</NextContinuationToken>");
        let first = page("log/2", &more);
        let cut = format!("{}{CLOSE}", &first[..first.len() - 30]);
        let folder = page("log/", &more.replace("t/", "u/"));
        let server = Server::start(&[
            &cut,
            &first,
            &folder,
            &page("log/1", ""),
            &first,
            &first,
            &page("log/1", truncated),
        ]);
        let bucket = server.bucket();
        let expected = ["log/1", "log/2"].map(|name| Object { name: name.to_owned(), bytes: 7 });
        assert_eq!(bucket.list("log/").unwrap(), expected);
        assert_has(&bucket.list("log/").unwrap_err().to_string(), &["repeats a page"]);
        assert_has(&bucket.list("log/").unwrap_err().to_string(), &["not a list"]);
        assert_has(
            &server.seen()[2].head,
            &["continuation-token=t%2F%26%3D", "prefix=a%20b%2B%C3%BC%2Flog%2F"],
        );
    });
}

fn begun() -> String {
    let result = "<InitiateMultipartUploadResult xmlns=\"any\"><UploadId>u1</UploadId></InitiateMultipartUploadResult>";
    answer(200, "", result)
}

#[test]
fn a_large_object_is_complete_only_when_the_body_of_the_answer_says_so() {
    in_runtime(|| {
        let complete = answer(200, "", " <CompleteMultipartUploadResult></CompleteMultipartUploadResult>");
        let failed = refusal(200, "", "InternalError");
        let server = Server::start(&[
            &begun(),
            &stored("a"),
            &stored("b"),
            &failed,
            &answer(200, "", "  "),
            &complete,
        ]);
        let object = b"0123456".repeat(PART_BYTES / 7 + 2);
        let mut upload = server.bucket().upload("x").unwrap();
        object.chunks(3_000_000).for_each(|chunk| upload.write_all(chunk).unwrap());
        upload.finish().unwrap();
        let seen = server.seen();
        assert!(seen[1].body == object[..PART_BYTES] && seen[2].body == object[PART_BYTES..]);
        assert_has(&seen[2].head, &["partNumber=2&uploadId=u1"]);
        let parts = ["<PartNumber>1</PartNumber><ETag>\"a\"", "<PartNumber>2</PartNumber><ETag>\"b\""];
        assert_has(str::from_utf8(&seen[5].body).unwrap(), &parts);
    });
}

#[test]
fn a_multipart_upload_is_aborted_after_an_error_and_when_its_fiber_is_cancelled() {
    in_runtime(|| {
        let aborted = answer(204, "", "");
        let denied = refusal(403, "", "AccessDenied");
        let server = Server::start(&[&begun(), &denied, &aborted, &begun(), SILENCE, &aborted]);
        let bucket = server.bucket();
        let object = vec![0; PART_BYTES + 1];
        let mut upload = bucket.upload("x").unwrap();
        assert!(upload.write_all(&object).is_err() && upload.finish().is_err());
        let writer = fiber_runtime::spawn(move || bucket.put("x", &object));
        while server.script.lock().seen.len() < 5 && !writer.is_finished() {
            time::sleep(Duration::from_millis(1));
        }
        writer.fiber().cancel();
        assert!(writer.join().unwrap_err().is_cancelled());
        for abort in [2, 5] {
            assert_has(&server.seen()[abort].head, &["DELETE /", "uploadId=u1"]);
        }
    });
}

#[test]
fn an_upload_whose_last_answer_is_lost_is_complete_if_the_object_has_its_bytes() {
    in_runtime(|| {
        let object = "a".repeat(PART_BYTES + 1);
        let gone = refusal(404, "", "NoSuchUpload");
        let older = answer(200, "", &object.replacen('a', "b", 1));
        for rest in
            [&[&*answer(200, "", &object)][..], &[&older, &gone], &[&refusal(404, "", "NoSuchKey"), &gone]]
        {
            let server =
                Server::start(&[&[&*begun(), &stored("a"), &stored("b"), CLOSE, &gone], rest].concat());
            assert_eq!(server.bucket().put("x", object.as_bytes()).is_ok(), rest.len() == 1);
            server.seen();
        }
    });
}

#[test]
fn a_command_outlasts_throttling_but_does_not_wait_for_a_wrong_endpoint() {
    in_runtime(|| {
        let put = |answers: &[&str]| {
            Server::start(answers).open("", &KEYS, Timing::of_command(|_| {})).put("x", b"")
        };
        let refusals = ["ThrottlingException", "KMS.ThrottlingException", "RequestLimitExceeded"]
            .map(|code| refusal(400, "", code));
        put(&[&refusals.each_ref().map(String::as_str)[..], &[CLOSE; 20], &[&stored("a")]].concat()).unwrap();
        assert_has(&put(&[CLOSE; 5]).unwrap_err().to_string(), &["5 attempts"]);
    });
}

#[test]
fn the_parts_of_an_object_hold_523_gib() {
    assert_eq!((0..MAX_PARTS).map(part_bytes).sum::<usize>() >> 30, 523);
    assert_eq!([4999, 5000, MAX_PARTS].map(|sent| part_bytes(sent) >> 20), [8, 16, 256]);
}

#[test]
fn a_download_that_breaks_off_continues_or_fails() {
    in_runtime(|| {
        let cut = format!("HTTP/1.1 200 OK\r\nETag: \"a\"\r\nContent-Length: 6\r\n\r\nab{CLOSE}");
        let rest = |etag, range, body| {
            answer(206, &format!("ETag: \"{etag}\"\r\nContent-Range: bytes {range}/6\r\n"), body)
        };
        let server = Server::start(&[&cut, &rest("a", "2-5", "cdef")]);
        assert_eq!(read(&server.bucket()).unwrap(), "abcdef");
        assert_has(&server.seen()[1].head, &["range: bytes=2-", "if-match: \"a\""]);

        let empty = rest("a", "2-5", "cdef").replace("cdef", CLOSE);
        let without_length = format!("HTTP/1.1 200 OK\r\n\r\nab{CLOSE}");
        let chunked = format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n{CLOSE}");
        for answers in [
            &[&*cut, &rest("b", "2-5", "CDEF")][..],
            &[&cut, &rest("a", "2-3", "cd")],
            &[&cut, &answer(200, "ETag: \"a\"\r\n", "abcdef")],
            &[&cut, &refusal(412, "", "PreconditionFailed")],
            &[&cut, &empty, &empty, &empty, &empty],
            &[&*without_length; ATTEMPTS as usize],
            &[&chunked],
        ] {
            let server = Server::start(answers);
            assert_eq!(read(&server.bucket()).unwrap_err().kind(), io::ErrorKind::Other, "{answers:?}");
            server.seen();
        }
    });
}

#[test]
fn the_credentials_file_is_read_for_each_request() {
    in_runtime(|| {
        let home = tempfile::tempdir().unwrap();
        let server = Server::start(&[&stored("a"), &stored("a")]);
        let variables = [("HOME", home.path().to_str().unwrap()), ("AWS_PROFILE", "moon"), (KEYS[0].0, " ")];
        let bucket = server.bucket_with(&variables, Timing::default().idle);
        let error = bucket.get("x").err().unwrap();
        assert!(!error.is_not_found());
        assert_has(&error.to_string(), &["AWS_ACCESS_KEY_ID", ".aws/credentials cannot be read"]);
        std::fs::create_dir(home.path().join(".aws")).unwrap();
        let put_with = |text: &str| {
            std::fs::write(home.path().join(".aws/credentials"), text).unwrap();
            bucket.put("x", b"")
        };
        let default =
            "[default]\naws_access_key_id=other\naws_secret_access_key=hunter\naws_session_token=hunter\n";
        assert_has(&put_with(default).unwrap_err().to_string(), &["no profile [moon]"]);
        put_with(&format!(
            "\u{feff}[ moon ] # ours\r\n  AWS_Access_Key_Id = first ; new\r\n#aws_access_key_id = old\r\n\
             aws_secret_access_key\t=\ts\r\n{default}"
        ))
        .unwrap();
        put_with(
            "[profile moon]\naws_access_key_id=\"second\"\naws_secret_access_key=s\naws_session_token=t#1=",
        )
        .unwrap();
        let seen = server.seen();
        assert!(seen[0].head.contains("Credential=first%2F") && !seen[0].head.contains("Token"));
        assert_has(&seen[1].head, &["Credential=second%2F", "Token=t%231%3D&"]);
    });
}

#[test]
fn an_invalid_environment_is_named_but_not_repeated() {
    for (name, value) in [
        ("AWS_SECRET_ACCESS_KEY", "hunter"),
        ("AWS_REGION", "hunter two"),
        ("AWS_ENDPOINT_URL_S3", "http://key:hunter@localhost"),
    ] {
        let variable = environment(&[(name, value), ("AWS_ENDPOINT_URL", "http://localhost")]);
        let error = S3::open(&url("s3://moon"), variable, Timing::default()).err().unwrap();
        assert!(error.contains(name) && !error.contains("hunter"), "{error}");
    }
}
