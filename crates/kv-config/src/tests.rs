//! Conf files, their errors, and what overrides what.

use std::path::Path;
use std::time::Duration;

use kv_protocol::text;

use super::*;
use crate::settings::{KEYS, Key};

const NODES: &str = "node0ip=127.0.0.1\nnode0port=1000\n";

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn parse(text: &str) -> Result<Config, ConfigError> {
    Config::parse(Path::new("t.conf"), text, [], []).map(|(config, _)| config)
}

#[track_caller]
fn assert_error(text: &str, expected: &str) {
    assert_eq!(parse(text).expect_err("must be refused").to_string(), expected);
}

/// The lines for clients that all new files have.
const NEW: &str = "hello_server=redis\nstrict_ports=on\nsentinel_port_offset=100\nreplica_port_offset=200\n";

fn conf_file(name: &str) -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../conf").join(name)
}

#[test]
fn the_seeds_conf_file_has_three_nodes_with_four_keys_each() {
    let (config, _) = Config::load(&conf_file("test.conf"), [], []).unwrap();
    assert_eq!(config.nodes.len(), 3);
    for (id, node) in &config.nodes {
        assert_eq!(node.rpc, format!("127.0.1.1:{}", 21920 + id).parse().unwrap());
        assert_eq!(node.resp, Some(format!("127.0.0.1:{}", 21930 + id).parse().unwrap()));
        assert_eq!(node.http, Some(format!("127.0.0.1:{}", 21940 + id).parse().unwrap()));
    }
    let expected = parse(&format!("{NODES}{NEW}max_value_bytes=12MiB\n")).unwrap().settings;
    assert_eq!(config.settings, Settings { data: conf_file("data"), ..expected });
}

#[test]
fn the_reference_lists_exactly_the_known_keys_with_their_defaults() {
    let path = conf_file("reference.conf");
    let text = std::fs::read_to_string(&path).unwrap();
    assert_eq!(text, reference(), "run: kvserver reference > conf/reference.conf");
    let uncommented = KEYS.iter().fold(text.clone(), |text, Key { name, .. }| {
        text.replace(&format!("\n#{name}="), &format!("\n{name}="))
    });
    let (mut given, _) = file::parse(&path, &uncommented).unwrap();
    given.retain(|key, _| !nodes::is_key(key));
    let given: Vec<(&str, &str)> =
        given.iter().map(|(key, (value, _))| (key.as_str(), value.as_str())).collect();
    // New files turn on what files of earlier releases do without.
    let value = |key: &Key| match key.name {
        "strict_ports" => "on",
        "sentinel_port_offset" => "100",
        "replica_port_offset" => "200",
        "hello_server" => "redis",
        _ => key.default,
    };
    let mut known: Vec<(&str, &str)> = KEYS.iter().map(|key| (key.name, value(key))).collect();
    known.sort_unstable();
    assert_eq!(given, known);
    let settings = parse(&format!("{NODES}{NEW}")).unwrap().settings;
    assert_eq!(parse(&text).unwrap().settings, settings);
    assert_eq!(parse(&uncommented).unwrap().settings, Settings { names_protected_mode: true, ..settings });
}

#[test]
fn keys_can_be_added_to_a_reference() {
    for Key { name, default, .. } in KEYS.iter().filter(|key| !NEW.contains(&format!("{}=", key.name))) {
        parse(&format!("{}{name}={default}\n", reference())).unwrap();
    }
    // As 0.2.0 wrote it.
    let config = parse(&format!("{NODES}backup_dir=\npassword=\nbackup_dir=copies\n")).unwrap();
    assert_eq!(config.settings.backup_dir, Some("copies".into()));
}

#[test]
fn a_generated_password_is_kept_in_a_file_and_never_altered_in_silence() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("password");
    let settings = Settings { password_file: Some(path.clone()), ..Settings::default() };
    for secret in ["s3cr$et", "ab\"cd", "abc #def", "'quoted'", " blank "] {
        std::fs::write(&path, secret).unwrap();
        assert_eq!(settings.client_password().unwrap().reveal(), Some(secret));
        let variable = pairs(&[("KVSERVER_PASSWORD", secret)]);
        let flag = pairs(&[("password", secret)]);
        for (environment, flags) in [(variable, vec![]), (vec![], flag)] {
            let said = match Config::assemble(Path::new("t.conf"), NODES, environment, flags) {
                Ok((_, Observations { remarks, .. })) => remarks.concat(),
                Err(error) => error.to_string(),
            };
            assert!(said.contains("password_file") && !said.contains(secret), "{secret}: {said}");
        }
    }
    std::fs::write(&path, b"ab\xffcd").unwrap();
    assert!(settings.client_password().unwrap_err().to_string().ends_with("is not UTF-8 text"));
}

#[test]
fn a_password_that_the_configuration_names_is_in_force_or_refused() {
    let load = |lines: &str, environment: &[(&str, &str)], flags: &[(&str, &str)]| {
        let loaded =
            Config::parse(Path::new("t.conf"), &format!("{NODES}{lines}"), pairs(environment), pairs(flags));
        loaded.map(|(config, _)| config.settings).map_err(|error| error.to_string())
    };
    for (key, value) in
        [("password", "a"), ("password_file", "a"), ("cluster_secret", "a"), ("cluster_secret_file", "a")]
    {
        let line = format!("{key}={value}");
        let variable = format!("KVSERVER_{}", key.to_uppercase());
        for empty in ["", " ", "''", "\"\""] {
            assert_eq!(load(&line, &[(&variable, empty)], &[]), load(&line, &[], &[]), "{key}");
            assert!(load(&line, &[], &[(key, empty)]).unwrap_err().contains("would remove"), "{key}");
        }
    }
    for line in ["password = #Xy7kq2", "cluster_secret= #Xy7kq2"] {
        let error = load(line, &[], &[]).unwrap_err();
        assert!(error.contains("single quotes") && !error.contains("Xy7"), "{error}");
    }
    assert!(!load("password=  # none yet", &[], &[]).unwrap().has_password());
    for (line, password) in [("password=#a", "#a"), ("password=a # ours", "a"), ("password = '#a'", "#a")] {
        assert_eq!(load(line, &[], &[]).unwrap().password.reveal(), Some(password));
    }
    assert!(load("", &[("KVSERVER_PASSWORD", "abc #def")], &[]).unwrap_err().contains("single quotes"));
    for name in ["PASWORD", "PASSWORD_FLIE", "REQUIREPASS", "SECRET", "TLS_CLIENT", "ARCHIV"] {
        let name = format!("KVSERVER_{name}");
        assert!(load("", &[(&name, "a")], &[]).unwrap_err().contains(&name));
    }
}

#[test]
fn flags_override_the_environment_which_overrides_the_file() {
    let text = format!("{NODES}tick_ms=20\nheartbeat_ms=60\nelection_ms=400\n");
    let environment =
        pairs(&[("KVSERVER_HEARTBEAT_MS", "70"), ("KVSERVER_ELECTION_MS", "500"), ("PATH", "/bin")]);
    let flags = pairs(&[("election_ms", "600")]);
    let (config, ignored) = Config::parse(Path::new("t.conf"), &text, environment, flags).unwrap();
    let millis = |duration: Duration| duration.as_millis();
    assert_eq!(millis(config.settings.tick_ms), 20);
    assert_eq!(millis(config.settings.heartbeat_ms), 70);
    assert_eq!(millis(config.settings.election_ms), 600);
    assert_eq!(config.settings.request_timeout_ms, Settings::default().request_timeout_ms);
    assert_eq!(ignored, Vec::<String>::new());
}

#[test]
fn foreign_environment_variables_are_reported_and_ignored() {
    let environment = pairs(&[("KVSERVER_SERVICE_HOST", "10.0.0.1"), ("KVSERVER_NODE0RESP", "2000")]);
    let (config, ignored) = Config::parse(Path::new("t.conf"), NODES, environment, []).unwrap();
    assert_eq!(ignored, ["KVSERVER_SERVICE_HOST"]);
    assert_eq!(config.nodes[&0].resp, Some("127.0.0.1:2000".parse().unwrap()));
}

#[test]
fn errors_in_flags_and_environment_say_so() {
    let load = |environment, flags| {
        Config::parse(Path::new("t.conf"), NODES, environment, flags).unwrap_err().to_string()
    };
    let message = load(pairs(&[("KVSERVER_TICK_MS", "x")]), vec![]);
    assert_eq!(message, "environment variable KVSERVER_TICK_MS: tick_ms: \"x\" is not a whole number");
    let message = load(vec![], pairs(&[("tick", "1")]));
    assert_eq!(message, "--set: unknown key tick; did you mean tick_ms?");
    let message = load(vec![], pairs(&[("tick_ms", "1"), ("tick_ms", "2")]));
    assert_eq!(message, "--set tick_ms=2: tick_ms was already given at --set tick_ms=1");
}

#[test]
fn mistakes_are_named_with_file_line_and_key() {
    assert_error("# a\n\nnode0ip", "t.conf:3: expected key=value, found \"node0ip\"");
    assert_error("tick_ms: 5", "t.conf:1: expected key=value, found \"tick_ms ...\"");
    assert_error(
        "node0ip=127.0.0.1\nheartbeat=5\n",
        "t.conf:2: unknown key heartbeat; did you mean heartbeat_ms?",
    );
    assert_error("nothing_like_it=1", "t.conf:1: unknown key nothing_like_it");
    assert_error("node00ip=127.0.0.1", "t.conf:1: unknown key node00ip");
    assert_error("sync=full\nsync=full", "t.conf:2: sync was already given at t.conf:1");
    assert_error("sync=half", "t.conf:1: sync: \"half\" is not one of: full, none");
    assert_error("tick_ms=0", "t.conf:1: tick_ms: 0 is not between 1 and 1000");
    assert_error("tick_ms=-1", "t.conf:1: tick_ms: \"-1\" is not a whole number");
    assert_error(
        "max_value_bytes=8M",
        "t.conf:1: max_value_bytes: \"8M\" is ambiguous: write 8MiB, or 8000000 as Redis reads it",
    );
    assert_error(
        "max_value_bytes=1GiB",
        "t.conf:1: max_value_bytes: 1073741824 bytes is not between 1 and 50331648",
    );
    assert_error("forward=maybe", "t.conf:1: forward: \"maybe\" is not one of: on, off");
}

#[test]
fn mistakes_about_nodes_are_named() {
    assert_error("", "t.conf: node0ip: no node is given: at least node0ip and node0port");
    for ip in ["127.0.0", "10.0.0.256", "db 0", "db0:80", "db..example"] {
        let problem = "is neither an IP address such as 127.0.0.1 nor a name such as db0.example";
        assert_error(&format!("node0ip={ip}\nnode0port=1"), &format!("t.conf:1: node0ip: {ip:?} {problem}"));
    }
    assert_error(
        &format!("{NODES}node0listen=localhost"),
        "t.conf:3: node0listen: \"localhost\" is not an IP address such as 0.0.0.0",
    );
    assert_error("node0ip=::1", "t.conf:1: node0port: is missing: node 0 needs ip and port");
    assert_error("node0port=5", "t.conf:1: node0ip: is missing: node 0 needs ip and port");
    assert_error("node0ip=::1\nnode0port=0", "t.conf:2: node0port: \"0\" is not a port between 1 and 65535");
    assert_error("node64ip=::1", "t.conf:1: node64ip: node ids are at most 63");
    assert_error(
        &format!("{NODES}node0resp=80:80"),
        "t.conf:3: node0resp: \"80:80\" is neither a port nor ip:port",
    );
    assert_error(
        &format!("{NODES}node0http=1000"),
        "t.conf:3: node0http: 127.0.0.1:1000 is already taken by node0port",
    );
}

#[test]
fn relations_between_keys_are_checked_where_the_key_was_given() {
    let with = |lines: &str| format!("{NODES}{lines}");
    assert_error(
        &with("sync=none"),
        "t.conf:3: sync: none loses acknowledged writes in a power failure; set unsafe_no_sync=on if that is meant",
    );
    assert!(parse(&with("sync=none\nunsafe_no_sync=on")).is_ok());
    assert_error(
        &with("heartbeat_ms=200\nelection_ms=500"),
        "t.conf:4: election_ms: must be at least three times heartbeat_ms (200)",
    );
    // The key to blame has its default: the file as a whole is named.
    assert_error(
        &with("heartbeat_ms=200"),
        "t.conf: election_ms: must be at least three times heartbeat_ms (200)",
    );
    assert_error(&with("heartbeat_ms=5"), "t.conf:3: heartbeat_ms: must not be shorter than tick_ms (10)");
}

#[test]
fn nodes_on_a_network_need_a_word_that_it_is_trusted() {
    let nodes = "node0ip=127.0.0.1\nnode0port=7000\nnode1ip=10.0.0.1\nnode1port=7000\n";
    assert_error(
        nodes,
        "t.conf:3: node1ip: 10.0.0.1 is not a loopback address, and the peer port has no TLS; set \
         tls_cert, or rpc_plaintext=anywhere if the network is trusted",
    );
    let config = parse(&format!("{nodes}rpc_plaintext=anywhere")).unwrap();
    assert_eq!(config.settings.rpc_plaintext, fiber_rpc::tls::Plaintext::Anywhere);
}

#[test]
fn values_may_be_written_in_several_ways() {
    let config = parse(
        " node0ip = ::1 \n  # comment\nnode0port=7\nnode0resp=10.0.0.1:8\nmax_value_bytes=64 KiB\nmax_key_bytes=100\n",
    )
    .unwrap();
    assert_eq!(config.nodes[&0].rpc, "[::1]:7".parse().unwrap());
    assert_eq!(config.nodes[&0].resp, Some("10.0.0.1:8".parse().unwrap()));
    assert_eq!(config.nodes[&0].http, None);
    assert_eq!((config.settings.max_value_bytes, config.settings.max_key_bytes), (64 << 10, 100));
}

#[test]
fn ticks_are_rounded_up() {
    let settings = parse(&format!("{NODES}tick_ms=20\nheartbeat_ms=50\nelection_ms=300")).unwrap().settings;
    assert_eq!((settings.heartbeat_ticks(), settings.election_ticks()), (3, 15));
}

#[test]
fn nodes_may_have_names_and_listen_elsewhere_than_others_reach_them() {
    let config = parse(
        "node0ip=localhost\nnode0port=7\nnode0resp=8\nnode1ip=127.0.0.1\nnode1port=17\nnode1http=18\n\
         node1listen=127.0.0.2\nnode2ip=[::1]\nnode2port=27\n",
    )
    .unwrap();
    let address = |id| config.member(id).unwrap();
    assert_eq!((&*address(0).rpc, &*address(0).resp, &*address(0).http), ("localhost:7", "localhost:8", ""));
    assert_eq!((&*address(1).rpc, &*address(1).http), ("127.0.0.1:17", "127.0.0.1:18"));
    assert_eq!(address(2).rpc, "[::1]:27");
    assert_eq!(config.nodes[&1].rpc, "127.0.0.2:17".parse().unwrap());
    assert_eq!(config.nodes[&1].http, Some("127.0.0.2:18".parse().unwrap()));
    for (lines, exposed) in [
        ("node0ip=db0.example\nnode0port=7\n", "t.conf:1: node0ip: db0.example"),
        ("node0ip=localhost\nnode0port=7\nnode0listen=0.0.0.0\n", "t.conf:3: node0listen: 0.0.0.0"),
    ] {
        let error = parse(lines).unwrap_err().to_string();
        assert!(error.starts_with(&format!("{exposed} is not a loopback address")), "{error}");
        parse(&format!("{lines}rpc_plaintext=anywhere")).unwrap();
    }
}

/// After members were removed and added, the others keep their ids.
#[test]
fn ids_may_begin_anywhere_and_have_gaps() {
    let config = parse("node1ip=::1\nnode1port=5\nnode7ip=::1\nnode7port=6\n").unwrap();
    assert_eq!(config.nodes.keys().collect::<Vec<_>>(), [&1, &7]);
}

/// Its programs appended addresses to their own conf file and read the first ones.
#[test]
fn files_of_the_original_project_are_read() {
    let text = "node0ip=127.0.1.1\nnode0port=26603\nnode1ip=127.0.1.1\nnode1port=26604\nnode1ip=127.0.1.1\nnode1port=7788\n";
    let (config, Observations { remarks, .. }) = Config::assemble(Path::new("t.conf"), text, [], []).unwrap();
    assert_eq!(config.nodes[&1].rpc, "127.0.1.1:26604".parse().unwrap());
    assert_eq!(remarks[1], "t.conf:6: node1port was already given at t.conf:4; this line is ignored");
    assert_error(&format!("{text}node0resp=5\n"), "t.conf:5: node1ip was already given at t.conf:3");
}

#[test]
fn a_reference_for_several_nodes_is_a_cluster() {
    for count in [1, 3, 64] {
        let nodes = parse(&reference_for(count)).unwrap().nodes;
        assert_eq!(nodes.len(), count);
        assert_eq!(nodes[&0].resp, Some("127.0.0.1:21930".parse().unwrap()));
    }
}

/// The value that the key `cluster` has after this line.
fn cluster(line: &str) -> Result<String, String> {
    let config = parse(&format!("{NODES}{line}")).map_err(|error| error.to_string())?;
    Ok(config.settings.cluster)
}

#[test]
fn quotes_and_comments_are_no_part_of_a_value() {
    for (written, meant) in [
        ("prod", "prod"),
        ("prod  # the big one", "prod"),
        ("prod\t# the big one", "prod"),
        ("\"prod\"", "prod"),
        ("'prod'  ", "prod"),
        ("“prod”", "prod"),
        ("‘prod’", "prod"),
        ("„prod“", "prod"),
        ("\"prod\" # \"new\"", "prod"),
        (" \u{200b}prod\u{feff}", "prod"),
        ("two words", "two words"),
    ] {
        assert_eq!(cluster(&format!("cluster={written}")), Ok(meant.to_owned()), "{written}");
    }
}

#[test]
fn names_with_signs_and_quotes_are_possible() {
    for (written, meant) in [
        ("disk#1", "disk#1"),
        ("#1", "#1"),
        ("o'brien", "o'brien"),
        ("\"prod # 1\"", "prod # 1"),
        ("'say \"hi\"'", "say \"hi\""),
        ("'it''s'", "it's"),
        ("\"a\"\"b\"", "a\"b"),
        ("'$HOME'", "$HOME"),
        ("a$1", "a$1"),
        ("\" prod \"", " prod "),
    ] {
        assert_eq!(cluster(&format!("cluster={written}")), Ok(meant.to_owned()), "{written}");
        assert_eq!(cluster(&format!("cluster={}", quote(meant))), Ok(meant.to_owned()), "{}", quote(meant));
    }
}

#[test]
fn values_of_uncertain_meaning_are_refused_with_the_way_to_write_them() {
    for (written, problem) in [
        ("\"prod", "\"prod begins with \" and has no closing quote"),
        ("“prod\"", "“prod\" begins with “ and has no closing quote"),
        ("prod\"", "prod\" contains the quote \"; if it belongs to the value, write 'prod\"'"),
        ("my \"prod\"", "my \"prod\" contains the quote \"; if it belongs to the value, write 'my \"prod\"'"),
        ("\"a\" b", "\"a\" b goes on after the closing quote; a quote inside of quotes is written twice"),
        (
            "prod ; big",
            "prod ; big has ; after a blank, but comments begin with #; if it belongs to the value, write 'prod ; big'",
        ),
        (
            "prod // big",
            "prod // big has // after a blank, but comments begin with #; if it belongs to the value, write 'prod // big'",
        ),
        (
            "prod# big",
            "prod# big has a # without a blank before it; a comment needs one; if it belongs to the value, write 'prod# big'",
        ),
        ("$NAME", "$NAME is not replaced by its value here; a real $ needs single quotes: '$NAME'"),
        (
            "\"a-${NAME}-b\"",
            "${NAME} is not replaced by its value here; a real $ needs single quotes: 'a-${NAME}-b'",
        ),
        ("a\u{200b}b", "contains the invisible character '\\u{200b}'"),
        ("\"\"", "is empty"),
        (" # prod", "is empty"),
    ] {
        let expected = format!("t.conf:3: cluster: {problem}");
        assert_eq!(cluster(&format!("cluster={written}")), Err(expected), "{written}");
    }
}

#[test]
fn variables_and_flags_are_read_like_lines_of_a_file() {
    let environment = pairs(&[("KVSERVER_CLUSTER", "\"prod\""), ("KVSERVER_TICK_MS", "20 # slow")]);
    let flags = pairs(&[("Log-Format", "'JSON'")]);
    let (config, _) = Config::parse(Path::new("t.conf"), NODES, environment, flags).unwrap();
    assert_eq!(config.settings.cluster, "prod");
    assert_eq!(config.settings.tick_ms, Duration::from_millis(20));
    assert_eq!(config.settings.log_format, LogFormat::Json);
    let environment = pairs(&[("KVSERVER_CLUSTER", "\"prod")]);
    let error = Config::parse(Path::new("t.conf"), NODES, environment, []).unwrap_err().to_string();
    let expected =
        "environment variable KVSERVER_CLUSTER: cluster: \"prod begins with \" and has no closing quote";
    assert_eq!(error, expected);
}

#[test]
fn letter_case_and_other_units_and_words_do_not_matter() {
    let text = "NODE0IP=[::1]\nNode0Port=7\nTick-MS=10ms\nheartbeat_ms=50 MS\nelection_ms=1s\nstop_timeout_ms=1min\n\
                max_value_bytes=1MB\nmax_key_bytes=1kb\nsync=None\nunsafe_no_sync=TRUE\nforward=No\nlog_format=JSON\n";
    let config = parse(text).unwrap();
    let settings = &config.settings;
    assert_eq!(config.nodes[&0].rpc, "[::1]:7".parse().unwrap());
    let millis = [settings.tick_ms, settings.heartbeat_ms, settings.election_ms, settings.stop_timeout_ms];
    assert_eq!(millis.map(|time| time.as_millis()), [10, 50, 1_000, 60_000]);
    assert_eq!((settings.max_value_bytes, settings.max_key_bytes), (1 << 20, 1 << 10));
    assert_eq!((settings.sync, settings.unsafe_no_sync), (SyncMode::None, true));
    assert_eq!((settings.forward, settings.log_format), (false, LogFormat::Json));
}

#[test]
fn a_tilde_is_the_home_directory() {
    let data = |written: &str| parse(&format!("{NODES}data={written}")).map(|config| config.settings.data);
    let home = std::env::home_dir().unwrap();
    assert_eq!(data("~/moon").unwrap(), home.join("moon"));
    assert_eq!(data("\"~\"").unwrap(), home);
    assert_eq!(data("./~/moon").unwrap(), Path::new("./~/moon"));
    assert!(data("~else/moon").unwrap_err().to_string().contains("is written ./~else/moon"));
}

#[test]
fn files_are_read_as_editors_save_them() {
    let text = format!("# Größe 大小\n{NODES}cluster=größe\n");
    let utf16 = |to_bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(to_bytes).collect::<Vec<u8>>();
    let little = utf16(u16::to_le_bytes);
    let big = utf16(u16::to_be_bytes);
    for (name, bytes) in [
        ("UTF-8", text.clone().into_bytes()),
        ("UTF-8 with a mark", [b"\xef\xbb\xbf", text.as_bytes()].concat()),
        ("UTF-16 with a mark", [b"\xff\xfe", &little[..]].concat()),
        ("UTF-16, big end first, with a mark", [b"\xfe\xff", &big[..]].concat()),
        ("UTF-16 without a mark", little),
        ("UTF-16, big end first", big),
        ("Windows", text.replace('\n', "\r\n").into_bytes()),
        ("old Mac", text.replace('\n', "\r").into_bytes()),
    ] {
        let config = parse(&text::decode(&bytes)).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!((config.nodes.len(), &*config.settings.cluster), (1, "größe"), "{name}");
    }
}

#[test]
fn other_encodings_are_read_in_comments_and_refused_in_values() {
    // "größe" in Latin-1, "大小" in GBK.
    let comments = [b"# gr\xf6\xdfe\n", NODES.as_bytes(), b"tick_ms=20 # \xb4\xf3\xd0\xa1\n"].concat();
    let config = parse(&text::decode(&comments)).unwrap();
    assert_eq!(config.settings.tick_ms, Duration::from_millis(20));
    let value = [NODES.as_bytes(), b"cluster=gr\xf6\xdfe\n"].concat();
    assert_error(&text::decode(&value), "t.conf:3: cluster: is not UTF-8 text; save the file as UTF-8");
}

#[test]
fn a_word_that_is_no_level_is_refused() {
    let level =
        |written: &str| parse(&format!("{NODES}log_level={written}")).map(|config| config.settings.log_level);
    assert_eq!(level("Warning").unwrap(), "warn");
    let expected = "t.conf:3: log_level: \"wran\" is not a level: off, error, warn, info, debug, trace; a filter for a \
                    part is part=level";
    assert_eq!(level("wran").unwrap_err().to_string(), expected);
    let environment = pairs(&[("KVSERVER_LOG", "loud")]);
    let error = Config::parse(Path::new("t.conf"), NODES, environment, []).unwrap_err().to_string();
    assert!(
        error.starts_with("environment variable KVSERVER_LOG: log_level: \"loud\" is not a level"),
        "{error}"
    );
}

#[test]
fn words_for_nothing_are_no_names_of_files_or_hosts() {
    let settings = |line: &str| parse(&format!("{NODES}{line}\n")).map(|config| config.settings);
    let usual = settings("").unwrap();
    for key in ["log_file", "backup_dir", "traces_endpoint", "traces_ca", "tls_cert", "password_file"] {
        for word in ["none", "None", "off", "\"none\""] {
            assert_eq!(settings(&format!("{key}={word}")).unwrap(), usual, "{key}={word}");
        }
    }
    assert_eq!(settings("log_file=stderr").unwrap(), usual);
    assert_eq!(settings("backup_dir=./none").unwrap().backup_dir, Some("./none".into()));
    assert!(settings("log_file=stdout").is_err() && settings("traces_share=none").is_err());
}

#[test]
fn backups_have_a_directory_that_no_node_uses() {
    let set = |lines: &str| parse(&format!("{NODES}data=d\n{lines}"));
    let settings = set("backup_dir=d/backups\nbackup_interval_ms=6h\nbackup_keep=3\n").unwrap().settings;
    assert_eq!((settings.backup_interval_ms.as_secs(), settings.backup_keep), (21_600, 3));
    for (line, problem) in [
        ("backup_dir=d/node-0/wal", "must not be the directory of a node's data"),
        ("backup_interval_ms=0", "0 is not between 1000"),
        ("backup_keep=0", "0 is not between 1"),
    ] {
        let error = set(&format!("{line}\n")).unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn tls_needs_all_its_files_and_a_name_for_nodes_with_names() {
    let nodes = "node0ip=10.0.0.1\nnode0port=7000\ntls_cert=c\ntls_ca=a\n";
    assert_error(nodes, "t.conf:3: tls_cert: TLS needs tls_key as well");
    let config = parse(&format!("{nodes}tls_key=k\n")).unwrap();
    assert!(config.settings.has_tls(), "and no word about the network is needed");
    let named = format!("{nodes}tls_key=k\n").replace("10.0.0.1", "db1.example");
    assert_error(
        &named,
        "t.conf:1: node0ip: db1.example is a name: TLS needs tls_name, which the certificates of all nodes contain",
    );
    parse(&format!("{named}tls_name=db.example\n")).unwrap();
}

#[test]
fn the_lines_of_settings_are_read_as_the_same_settings() {
    let changed = "data='disk # 1'\nread_mode=on_request\nmax_memory=1536MB\nmax_key_bytes=1000\nmax_pipeline=2048\n\
        backup_dir=./none\nbackup_interval_ms=2h\ntraces_endpoint=collector\ntraces_share=1%\nlog_level=warning\nforward=no\n";
    for lines in ["", changed] {
        let settings = parse(&format!("{NODES}{lines}")).unwrap().settings;
        let read = parse(&format!("{NODES}{}", settings.lines())).unwrap().settings;
        assert_eq!(read, Settings { names_protected_mode: true, ..settings });
    }
    let lines = parse(&format!("{NODES}{changed}password=a\ncluster_secret=b")).unwrap().settings.lines();
    for line in
        ["max_memory=1536MiB", "max_pipeline=2048", "password=(hidden)", "cluster_secret=(hidden)", "tls_ca="]
    {
        assert!(lines.lines().any(|found| found == line), "{line}: {lines}");
    }
}

#[test]
fn a_file_of_redis_gets_the_keys_for_all_its_settings() {
    assert_error(
        "# Redis\nmaxmemory 1gb\ndir /a\n#port 1\nprotected_mode=on\nslaveof a 1\nREPLICAOF a 1\n",
        "t.conf:2: maxmemory: is a setting of Redis. Use `max_memory=SIZE`, such as 2GiB.\n\
         The file has more settings of Redis:\n  dir: Use `data=DIRECTORY`.\n  slaveof, REPLICAOF: Remove it. \
         To copy a running Redis, use `kvctl import --follow`. For replicas, run three nodes: \
         `kvserver reference -n 3` prints their configuration file.",
    );
    for (line, key) in [("bind=::1", "node0ip="), ("port=1", "node0resp="), ("tls-key-file=k", "tls_key=")] {
        assert!(parse(line).unwrap_err().to_string().contains(key), "{line}");
    }
    assert_error("size=1", "t.conf:1: unknown key size");
}

#[test]
fn no_error_shows_a_password() {
    for line in [
        "requirepass hunter2",
        "requirepass hunter2=",
        "requirepass=hunter2\"",
        "masterauth \"hunter2\"",
        "bind ::1\nuser default on >hunter2",
        "password:hunter2==",
        "pasword=$hunter2",
        "secret hunter2",
        "=hunter2",
        "hunter2",
    ] {
        let error = parse(line).unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
    }
    for flag in [("requirepass", "hunter2"), ("pasword", "hunter2"), ("traces_endpoint", "me:hunter2@host")] {
        let error = Config::parse(Path::new("t.conf"), NODES, [], pairs(&[flag])).unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
    }
}

#[test]
fn a_witness_needs_two_data_nodes_beside_it() {
    let two = format!("{NODES}node1ip=127.0.0.1\nnode1port=1001\n");
    let three = format!("{two}node2ip=127.0.0.1\nnode2port=1002\n");
    let config = parse(&format!("{three}node1witness=off\nnode2witness=on\n")).unwrap();
    assert_eq!([0, 1, 2].map(|id| config.is_witness(id)), [false, false, true]);
    assert_error(
        &format!("{two}node1witness=on\n"),
        "t.conf:5: node1witness: a witness needs at least two data nodes beside it, and the file names 1",
    );
    let zones = "node0zone=a\nnode1zone=b\nnode2zone=c\npreferred_zone=c\nnode2witness=on\n";
    assert!(parse(&format!("{three}{zones}")).unwrap_err().to_string().contains("witness"));
}
