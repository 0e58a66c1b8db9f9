//! Each source of credentials against a server on loopback. The variables name it for STS and for
//! the metadata service in every test that sends a request, so no default address is used.

use super::*;
use crate::bucket::Bucket;
use crate::bucket::s3::Timing;
use crate::bucket::s3::tests::{Server, answer, assert_has, environment, in_runtime, refusal, stored};

const PAST: &str = "2020-01-01T00:00:00Z";
const FUTURE: &str = "2200-01-01T00:00:00+00:00";

struct Cloud {
    issuer: Server,
    s3: Server,
    home: tempfile::TempDir,
}

impl Cloud {
    fn start(issuer: &[&str], s3: &[&str]) -> Cloud {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".aws")).unwrap();
        Cloud { issuer: Server::start(issuer), s3: Server::start(s3), home }
    }

    fn file(&self, name: &str, text: &str) -> String {
        let path = self.home.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    fn bucket(&self, options: &str, variables: &[(&str, &str)]) -> Bucket {
        let usual = [
            ("HOME", self.home.path().to_str().unwrap()),
            ("AWS_ENDPOINT_URL_STS", &self.issuer.endpoint),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &self.issuer.endpoint),
        ];
        self.s3.open(options, &[&usual, variables].concat(), Timing::default())
    }

    #[track_caller]
    fn assert_signed_by(&self, keys: &[&str]) {
        assert_eq!(self.s3.seen().len(), keys.len());
        for (seen, key) in self.s3.seen().iter().zip(keys) {
            assert_has(&seen.head, &[&format!("Credential={key}%2F"), &format!("Token={key}-token")]);
        }
    }

    fn asked(&self, number: usize) -> String {
        let seen = self.issuer.seen().remove(number);
        seen.head + str::from_utf8(&seen.body).unwrap()
    }
}

fn json(key: &str, expiry: &str) -> String {
    let keys = serde_json::json!({ "AccessKeyId": key, "SecretAccessKey": "s", "Token": format!("{key}-token"), "Expiration": expiry });
    answer(200, "", &keys.to_string())
}

fn xml(key: &str, expiry: &str) -> String {
    let keys = format!("<AccessKeyId>{key}</AccessKeyId><SecretAccessKey>s</SecretAccessKey>");
    let rest = format!("<SessionToken>\n {key}-token\n</SessionToken><Expiration>{expiry}</Expiration>");
    answer(200, "", &format!("<Credentials>{keys}{rest}</Credentials>"))
}

#[test]
fn a_web_identity_is_renewed_with_the_newest_token() {
    in_runtime(|| {
        let busy = refusal(400, "", "IDPCommunicationError");
        let unverified = refusal(400, "", "InvalidIdentityToken");
        let cloud = Cloud::start(
            &[&unverified, &answer(200, "", "<Cred"), &xml("one", PAST), &busy, &xml("two", FUTURE)],
            &[&stored("a"), &refusal(400, "", "ExpiredToken"), &stored("a"), &stored("a")],
        );
        let file = cloud.file("token", "");
        let bucket = cloud.bucket("", &[("AWS_WEB_IDENTITY_TOKEN_FILE", &file), ("AWS_ROLE_ARN", "arn:a/b")]);
        for token in ["first\n", "second", "third"] {
            cloud.file("token", token);
            bucket.put("x", b"").unwrap();
        }
        cloud.assert_signed_by(&["one", "one", "two", "two"]);
        assert_has(&cloud.asked(0), &["Action=AssumeRoleWithWebIdentity&", "RoleArn=arn%3Aa%2Fb&"]);
        assert!(cloud.asked(0).ends_with("Token=first") && cloud.asked(4).ends_with("Token=second"));
    });
}

#[test]
fn the_keys_of_a_container_are_renewed_when_s3_takes_them_for_expired() {
    in_runtime(|| {
        let cloud = Cloud::start(
            &[&json("one", FUTURE), &json("two", FUTURE)],
            &[&refusal(400, "", "ExpiredToken"), &stored("a")],
        );
        let variables = [
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*format!("{}/v1?id=7", cloud.issuer.endpoint)),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "other"),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &cloud.file("token", "pod\n")),
        ];
        cloud.bucket("", &variables).put("x", b"").unwrap();
        cloud.assert_signed_by(&["one", "two"]);
        assert_has(&cloud.asked(1), &["GET /v1?id=7 ", "authorization: pod\r"]);
    });
}

#[test]
fn a_failed_renewal_keeps_the_keys_beyond_their_time_and_repeats_no_answer() {
    in_runtime(|| {
        let denied = answer(403, "", "<Code>AccessDenied</Code><Message>hunter</Message>");
        let valid = json("one", "2020-01-01T01:00:00UTC");
        let server = Server::start(&[&valid, &json("old", PAST), &denied, &json("two", PAST), &denied]);
        let issuer = Issuer { variable: &|_| None, region: "auto", now: PAST.parse().unwrap() };
        let renew =
            |former| Session::renew(Source::Container(server.endpoint.parse().unwrap()), &issuer, former);
        let mut session = renew(None);
        assert_eq!(session.expiry - session.renewal, MARGIN);
        for (has_expired, key) in [(false, "one"), (true, "one"), (true, "two")] {
            let began = time::now();
            session =
                renew(Some(Session { expiry: if has_expired { began } else { session.expiry }, ..session }));
            assert_eq!(session.keys.as_ref().unwrap().key(), key);
            assert!((began..=time::now()).contains(&(session.renewal - RETRY_PAUSE)));
        }
        let error = renew(None).keys.unwrap_err().to_string();
        assert!(error.ends_with("answers 403 AccessDenied"), "{error}");
    });
}

#[test]
fn expired_keys_serve_until_s3_refuses_them_and_then_the_error_names_their_source() {
    in_runtime(|| {
        let down = answer(500, "", "");
        let cloud = Cloud::start(
            &[&json("one", PAST), &down, &down, &down, &down],
            &[&stored("a"), &stored("a"), &refusal(403, "", "InvalidAccessKeyId")],
        );
        let bucket = cloud.bucket("", &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &cloud.issuer.endpoint)]);
        (0..2).for_each(|_| bucket.put("x", b"").unwrap());
        assert_has(&bucket.put("x", b"").unwrap_err().to_string(), &["the container", "answers 500"]);
        cloud.assert_signed_by(&["one"; 3]);
    });
}

#[test]
fn any_answer_of_a_container_or_an_instance_is_retried() {
    in_runtime(|| {
        let keys = json("one", FUTURE);
        let [token, role] = ["session", "nodes"].map(|text| answer(200, "", text));
        for (status, text) in [(400, ""), (401, ""), (404, ""), (200, ""), (200, "{\"Code\": \"Failure\"}")] {
            let bad = answer(status, "", text);
            let cloud =
                Cloud::start(&[&bad, &keys, &token, &role, &bad, &token, &role, &keys], &[&*stored("a"); 2]);
            let container = [("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*cloud.issuer.endpoint)];
            cloud.bucket("", &container).put("x", b"").unwrap();
            cloud.bucket("&credentials=instance", &[]).put("x", b"").unwrap();
            cloud.assert_signed_by(&["one"; 2]);
        }
    });
}

#[test]
fn a_metadata_service_without_tokens_is_used_unless_that_is_forbidden() {
    in_runtime(|| {
        let refused = answer(405, "", "");
        let served = [&*refused, &answer(200, "", "nodes"), &json("one", FUTURE)];
        let cloud = Cloud::start(&[&served[..], &[&*refused; 5]].concat(), &[&stored("a")]);
        let put = || cloud.bucket("&credentials=instance", &[]).put("x", b"");
        put().unwrap();
        cloud.file(".aws/config", "[default]\nec2_metadata_v1_disabled = true");
        assert_has(&put().unwrap_err().to_string(), &["answers 405"]);
        assert!(!cloud.asked(2).contains("metadata-token"));
        assert!((3..8).all(|number| cloud.asked(number).starts_with("PUT ")));
    });
}

#[test]
fn a_file_that_is_being_rewritten_keeps_its_keys() {
    in_runtime(|| {
        let cloud = Cloud::start(&[], &[&*stored("a"); 3]);
        let bucket = cloud.bucket("", &[]);
        let profile = |key| {
            format!(
                "[default]\naws_access_key_id={key}\naws_secret_access_key=s\naws_session_token={key}-token"
            )
        };
        for text in [profile("one"), String::new(), profile("two")] {
            cloud.file(".aws/credentials", &text);
            bucket.put("x", b"").unwrap();
        }
        cloud.assert_signed_by(&["one", "one", "two"]);
    });
}

/// It only chooses sources, which sends nothing.
#[test]
fn profiles_are_read_as_the_aws_cli_reads_them() {
    in_runtime(|| {
        let cloud = Cloud::start(&[], &[]);
        let config = "[profile \"a b\"]\naws_access_key_id: key\naws_secret_access_key = s:=\n\
            s3 =\n  aws_access_key_id = nested\naws_security_token = token\n\
            [profile plain]\noutput = json\nec2_metadata_service_endpoint = http://localhost:1\n\
            [profile tool]\ncredential_process = a\\ b \"c\\\"\\d\" 'e\\'";
        cloud.file("settings", config);
        let of = |profile| {
            environment(&[
                ("HOME", cloud.home.path().to_str().unwrap()),
                ("AWS_CONFIG_FILE", "~/settings"),
                ("AWS_DEFAULT_PROFILE", profile),
                ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://localhost:1"),
            ])
        };
        let endpoint: url::Url = "http://localhost:1".parse().unwrap();
        let choose = |profile| Source::choose(&of(profile)).unwrap();
        assert!(choose("a b") == Source::Keys(Credentials::new_with_token("key", "s:=", "token")));
        assert!(choose("plain") == Source::Container(endpoint.clone()));
        assert!(choose("tool") == Source::Process(["a b", "c\"\\d", "e\\"].map(String::from).into()));
        assert!(Source::instance(&of("plain")) == Ok(Source::Instance { endpoint, needs_token: false }));
    });
}

#[test]
fn the_role_of_the_instance_is_used_only_on_request() {
    in_runtime(|| {
        let cloud = Cloud::start(
            &[&answer(200, "", "session"), &answer(200, "", "nodes\n"), &json("one", FUTURE)],
            &[&stored("a")],
        );
        assert_has(&cloud.bucket("", &[]).put("x", b"").unwrap_err().to_string(), &["credentials=instance"]);
        cloud.bucket("&credentials=instance", &[]).put("x", b"").unwrap();
        cloud.assert_signed_by(&["one"]);
        assert_has(&cloud.asked(0), &["PUT /latest/api/token ", "x-aws-ec2-metadata-token-ttl-seconds"]);
        assert_has(&cloud.asked(2), &["/latest/meta-data/iam/security-credentials/nodes ", "token: session"]);
    });
}

#[test]
fn a_profile_assumes_a_role_with_the_keys_of_a_program() {
    in_runtime(|| {
        let cloud = Cloud::start(&[&xml("one", FUTURE)], &[&stored("a")]);
        let keys = cloud.file("a b", r#"{"Version": 1, "AccessKeyId": "own", "SecretAccessKey": "s"}"#);
        let config = format!(
            "[profile moon]\nregion=eu-west-3\nrole_arn=r\nexternal_id=e\nsource_profile=tool\n\
             [profile tool]\ncredential_process=\"cat\" \"{keys}\"\n[profile sso]\nsso_role_name=r\n\
             [profile circle]\nrole_arn=r\nsource_profile=circle\n[profile bad]\ncredential_process=false"
        );
        cloud.file(".aws/config", &config);
        let container = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*cloud.issuer.endpoint);
        let put = |profile| cloud.bucket("", &[("AWS_PROFILE", profile), container]).put("x", b"");
        put("moon").unwrap();
        cloud.assert_signed_by(&["one"]);
        assert_has(&cloud.asked(0), &["Credential=own/", "/eu-west-3/sts/", "=AssumeRole&", "ExternalId=e"]);
        for (profile, problem) in
            [("circle", "a circle"), ("sso", "a login"), ("bad", "has failed"), ("typo", "no profile")]
        {
            assert_has(&put(profile).unwrap_err().to_string(), &[problem]);
        }
    });
}

/// It only chooses sources, which sends nothing.
#[test]
fn a_distant_container_endpoint_and_a_disabled_metadata_service_are_refused() {
    let choose = |uri| Source::choose(&environment(&[("AWS_CONTAINER_CREDENTIALS_FULL_URI", uri)])).is_ok();
    assert_eq!(["http://[::1]/a", "https://a.invalid", "http://a.invalid"].map(choose), [true, true, false]);
    let variables =
        [("AWS_EC2_METADATA_DISABLED", "True"), ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://localhost")];
    assert!(Source::instance(&environment(&variables)).is_err());
}

#[test]
fn the_signature_for_sts_is_that_of_botocore() {
    let issuer =
        Issuer { variable: &|_| None, region: "eu-west-1", now: "2026-01-02T03:04:05Z".parse().unwrap() };
    let keys = Credentials::new_with_token("key", "secret", "token");
    let headers = issuer.sign(&"http://localhost:9000".parse().unwrap(), "Action=AssumeRole", &keys);
    assert_has(&headers[3].1, &["e6c11eea912329d002e915c1c58a3751523ae91b36c580ab9023ccb20e43f6c5"]);
}
