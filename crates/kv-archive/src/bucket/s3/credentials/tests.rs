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
        let cloud = Cloud::start(&[&xml("one", PAST), &busy, &xml("two", FUTURE)], &[&*stored("a"); 3]);
        let file = cloud.file("token", "");
        let bucket = cloud.bucket("", &[("AWS_WEB_IDENTITY_TOKEN_FILE", &file), ("AWS_ROLE_ARN", "arn:a/b")]);
        for token in ["first\n", "second", "third"] {
            cloud.file("token", token);
            bucket.put("x", b"").unwrap();
        }
        cloud.assert_signed_by(&["one", "two", "two"]);
        assert_has(&cloud.asked(0), &["Action=AssumeRoleWithWebIdentity&", "RoleArn=arn%3Aa%2Fb&"]);
        assert!(cloud.asked(0).ends_with("Token=first") && cloud.asked(2).ends_with("Token=second"));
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
fn a_failed_renewal_keeps_valid_keys_and_repeats_no_answer() {
    in_runtime(|| {
        let denied = answer(403, "", "<Code>AccessDenied</Code><Message>hunter</Message>");
        let server = Server::start(&[&json("one", "2020-01-01T01:00:00Z"), &denied, &denied]);
        let issuer = Issuer { variable: &|_| None, region: "auto", now: PAST.parse().unwrap() };
        let renew =
            |former| Session::renew(Source::Container(server.endpoint.parse().unwrap()), &issuer, former);
        let first = renew(None);
        assert_eq!(first.expiry - first.renewal, MARGIN);
        let second = renew(Some(first));
        assert_eq!(second.keys.as_ref().unwrap().key(), "one");
        let error = renew(Some(Session { expiry: time::now(), ..second })).keys.unwrap_err().to_string();
        assert!(error.ends_with("answers 403 AccessDenied"), "{error}");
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
