//! What the directives of a `redis.conf` come to.

use super::*;
use crate::syntax::tests::read;

fn plan(text: &str) -> Result<Plan, String> {
    let mut plan = Plan::new(&read(&[("f", text.as_bytes())], &["f"])?)?;
    plan.choose_ports(|port| port.unwrap_or(1));
    plan.config().map(|_| plan)
}

#[test]
fn settings_become_keys() {
    for (text, expected) in [
        ("", "node0http=127.0.0.1:21940 node0port=21920 node0resp=0.0.0.0:6379 resp_addresses=-::"),
        ("port 7000\nbind -::1 127.0.0.1", "node0port=17000 node0resp=127.0.0.1:7000 resp_addresses=-::1"),
        ("maxmemory 1g\ntimeout 5", "max_memory=1000000000 idle_timeout_ms=5s"),
        ("maxmemory 100MB\nproto-max-bulk-len 512mb", "max_memory=104857600 max_value_bytes=32505856"),
        ("dir /a\ndir b\ndbfilename x.rdb\nlogfile none", "data=/a/b rdb_file=/a/b/x.rdb log_file=./none"),
        ("port 0\nunixsocket /s\nunixsocketperm 770", "unix_socket=/s unix_socket_mode=770"),
    ] {
        let conf = plan(text).unwrap().conf();
        expected.split(' ').for_each(|line| assert!(conf.lines().any(|it| it == line), "{line}:\n{conf}"));
    }
}

#[test]
fn save_points_add_up_until_an_empty_one() {
    let points = |text| plan(text).unwrap().config().unwrap().settings.rdb_save.to_string();
    assert_eq!(points(""), SAVE_POINTS);
    assert_eq!(points("save 900 1\nsave \"300 10\""), "900 1 300 10");
    assert_eq!(points("save 900 1\nsave \"\""), "");
}

#[test]
fn a_password_stays_as_it_is_and_is_not_shown() {
    for password in ["a#b$c", "it's # ${HOME} \"x\"", " x ", "none", "\u{201c}x\u{201d}"] {
        let plan = plan(&format!("requirepass \"{}\"", password.replace('"', "\\\""))).unwrap();
        assert_eq!(plan.config().unwrap().settings.password.reveal(), Some(password));
        assert!(!plan.shown_conf().contains("password="), "{}", plan.shown_conf());
    }
}

#[test]
fn what_would_be_less_safe_is_refused_with_its_line() {
    plan("cluster-enabled no\ntls-port 0\nmin-replicas-to-write 0\nreplicaof NO ONE").unwrap();
    for (text, expected) in [
        ("rename-command KEYS hunter2\nrename-command GET hunter2", "f:2: rename-command: another command"),
        ("replicaof a 1\nloadmodule b", "\nf:2: loadmodule is refused"),
        ("cluster-enabled yes", "is refused"),
        ("tls-port 6380", "needs tls-cert-file"),
        ("tls-port 1\ntls-cert-file a\ntls-key-file b", "or tls-auth-clients no"),
        ("min-slaves-to-write 1", "is refused"),
        ("requirpass hunter2", "f:1: unknown setting requirpass"),
        ("hunter2", "f:1: unknown setting"),
        ("requirepass hunter2 # main", "takes one value"),
        ("user app on >hunter2 +nothing", "user app: "),
        ("user a\nuser a", "declared twice"),
        ("user a\naclfile b", "use one of them"),
        ("maxmemory-policy lru", "f:1: maxmemory-policy: is not a policy"),
        ("loglevel loud", "f:1: loglevel: "),
        ("dbfilename ../a", "without a directory"),
        ("port 0", "no client could connect"),
    ] {
        let error = plan(text).err().unwrap_or_else(|| panic!("{text} is taken"));
        assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
    }
}

#[test]
fn the_limits_of_client_buffers_apply() {
    let limits = |text: &str| {
        let settings = plan(text).unwrap().config().unwrap().settings;
        let sizes = [
            settings.max_subscriber_backlog_bytes,
            settings.soft_subscriber_backlog_bytes,
            settings.max_client_backlog_bytes,
        ];
        (sizes.map(|bytes| bytes >> 20), settings.soft_subscriber_backlog_ms.as_secs())
    };
    assert_eq!(limits("client-output-buffer-limit pubsub 1gb 256mb 600"), ([1024, 256, 1024], 600));
    assert_eq!(limits("client-output-buffer-limit \"normal 2gb 0 0 PUBSUB 0 0 0\""), ([0, 0, 2048], 0));
    assert_eq!(limits("client-query-buffer-limit 1gb\nclient-query-buffer-limit 1mb"), ([32, 8, 1024], 60));
    for bad in ["pubsub 1mb 1mb", "others 0 0 0", "pubsub much 0 0"] {
        assert!(plan(&format!("client-output-buffer-limit {bad}")).is_err(), "{bad}");
    }
}

#[test]
fn values_that_a_node_meets_anyway_change_nothing() {
    let text = "client-output-buffer-limit normal 0 0 0\nclient-output-buffer-limit replica 256mb 64mb 60\n\
                client-output-buffer-limit pubsub 32mb 8mb 60\naof-timestamp-enabled no\nlocale-collate \"\"\n\
                stream-idmp-duration 100\nsocket-mark-id 0\nunixsocketgroup \"\"\ntls-ciphers RC4\n\
                stop-writes-on-bgsave-error yes\nactiverehashing yes";
    assert_eq!(plan(text).unwrap().conf(), plan("").unwrap().conf());
}

#[test]
fn a_setting_that_protects_something_is_refused_if_a_node_cannot_meet_it() {
    const TLS: &str = "tls-port 1\ntls-cert-file a\ntls-key-file b\ntls-auth-clients no";
    let refusal = |line: &str| {
        let directives = read(&[("f", format!("{line}\n{TLS}").as_bytes())], &["f"]).unwrap();
        Plan::new(&directives).err()
    };
    for line in [
        "unixsocketgroup wheel",
        "aof-timestamp-enabled yes",
        "stream-idmp-duration 101",
        "socket-mark-id 7",
        "locale-collate de_DE.UTF-8",
        "tls-key-file-pass hunter2",
        "tls-auth-clients-user CN",
        "tls-ciphersuites TLS_AES_256_GCM_SHA384",
        "tls-ciphers ECDHE-RSA-AES256-GCM-SHA384",
        "tls-ciphers HIGH:!CHACHA20",
    ] {
        let name = line.split(' ').next().unwrap();
        assert!(refusal(line).is_some_and(|it| it.starts_with(&format!("f:1: {name} is refused"))), "{line}");
    }
    for line in [
        "tls-ciphers DEFAULT:!MEDIUM",
        "tls-ciphers ECDHE+AESGCM:ECDHE+CHACHA20:!aNULL",
        "tls-ciphers RC4\ntls-protocols TLSv1.3",
        "tls-ciphersuites TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256:TLS_AES_128_GCM_SHA256",
    ] {
        assert_eq!(refusal(line), None, "{line}");
    }
}

#[test]
fn every_row_that_is_translated_has_a_translation() {
    for name in redis::translated().filter(|name| *name != "include") {
        let result = plan(&format!("{name} 1"));
        assert!(!result.is_err_and(|error| error.contains("is not kept with the data")), "{name}");
    }
}
