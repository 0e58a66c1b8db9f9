//! Data from Redis and back.

use super::*;

/// Written by Redis 7.0.15, with a value of each type.
const OF_REDIS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../kv-values/src/rdb/tests/redis-7.0.rdb");

/// What a command prints that succeeds.
#[track_caller]
fn succeed(output: &Output) -> String {
    assert!(output.status.success(), "{}", text(output));
    text(output)
}

/// A Redis server that has loaded a file; `None` if there is no such program.
fn redis_server(file: &Path, settings: &str) -> Option<(Guard, u16)> {
    let port = free_ports(1)[0];
    let mut command = Command::new("redis-server");
    command.args([
        "--bind",
        "127.0.0.1",
        "--save",
        "",
        "--requirepass",
        "secret",
        "--port",
        &port.to_string(),
    ]);
    command.arg("--dir").arg(file.parent().unwrap()).arg("--dbfilename").arg(file.file_name().unwrap());
    command.args(settings.split_whitespace());
    let Ok(server) = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn() else {
        eprintln!("skipped: redis-server is not installed");
        return None;
    };
    let mut server = Guard(server);
    let has_loaded = || {
        let mut client = BufReader::new(connect(port));
        write!(client.get_mut(), "AUTH secret\r\nPING\r\n").unwrap();
        client.lines().nth(1).unwrap().unwrap() == "+PONG"
    };
    wait_until("an answer of redis-server", || {
        assert!(server.0.try_wait().unwrap().is_none(), "redis-server does not take the file");
        TcpStream::connect(("127.0.0.1", port)).is_ok() && has_loaded()
    });
    Some((server, port))
}

#[test]
fn keys_come_from_redis_and_go_back() {
    let (fixture, ports) = Fixture::with_listeners("");
    let _node = Guard::start(fixture.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    fixture.wait_until_served();
    assert_fails(&fixture.kvctl(&["import", OF_REDIS]), 1, "the cluster has keys");
    succeed(&fixture.kvctl(&["delete", "ready"]));

    assert_fails(&fixture.kvctl(&["import", OF_REDIS]), 1, "1 key in databases from 16 on; --skip-others");
    assert_eq!(redis(ports.resp, "DBSIZE"), ":0");
    let report = succeed(&fixture.kvctl(&["--json", "import", "--skip-others", OF_REDIS]));
    let completed = fixture.kvctl(&["import", OF_REDIS, "--keep-existing", "--skip-others"]);
    assert_fails(&completed, 0, "that the cluster has");
    assert!(report.contains("\"keys\":16") && report.contains("from 16 on\":1"), "{report}");
    assert_eq!(succeed(&fixture.kvctl(&["get", "int16"])), "-300\n");
    assert_eq!(redis(ports.resp, "STRLEN long"), ":2000");
    assert_eq!(redis(ports.resp, "PEXPIRETIME ends"), ":32503680000000");
    assert_eq!(redis(ports.resp, "FCALL f 0"), ":1");

    let export = |file: &str| {
        let output = fixture.kvctl(&["export", file]);
        let note = String::from_utf8_lossy(&output.stderr);
        assert_eq!(note, "kvctl: the file is for Redis 7.0 and later, and Valkey\n");
        String::from_utf8(output.stdout).unwrap()
    };
    let file = fixture.folder.path().join("out.rdb");
    let name = file.to_str().unwrap();
    assert_eq!(export(name), "16\n");
    assert_fails(&fixture.kvctl(&["export", name]), 1, "exists");
    let bytes = std::fs::read(&file).unwrap();
    let cut = fixture.folder.path().join("cut.rdb");
    std::fs::write(&cut, &bytes[..bytes.len() / 2]).unwrap();
    assert_fails(&fixture.kvctl(&["import", "--force", cut.to_str().unwrap()]), 1, "cut.rdb: it is cut");

    let Some((_redis, port)) = redis_server(&file, "") else { return };
    let url = format!("redis://:secret@127.0.0.1:{port}");
    let wrong = url.replace("secret", "guess");
    assert_fails(&fixture.kvctl(&["import", "--force", &wrong]), 1, "WRONGPASS");
    redis(ports.resp, "FLUSHALL");
    redis(ports.resp, "FUNCTION FLUSH");
    assert_eq!(succeed(&fixture.kvctl(&["import", "--no-users", &url])), "16\n");
    assert_eq!(redis(ports.resp, "FCALL f 0"), ":1");
    let again = fixture.folder.path().join("again.rdb");
    assert_eq!(export(again.to_str().unwrap()), "16\n");
    // The deadline has gone through a duration, and may differ by the time that took. Redis gives
    // the members of a set in any order.
    let without_deadline = |bytes: &[u8]| {
        let fixture = bytes.windows(4).position(|bytes| bytes == b"ends").unwrap();
        let mut rest = [&bytes[..fixture - 10], &bytes[fixture..bytes.len() - 8]].concat();
        rest.sort_unstable();
        rest
    };
    let again = std::fs::read(again).unwrap();
    assert_eq!(without_deadline(&again), without_deadline(&bytes));

    let mut client = BufReader::new(connect(port));
    write!(client.get_mut(), "AUTH secret\r\nRPUSH queue a\r\n").unwrap();
    let mut lines = (&mut client).lines();
    assert!(lines.next().unwrap().unwrap() == "+OK" && lines.next().unwrap().unwrap() == ":1");
    assert_eq!(succeed(&fixture.kvctl(&["import", "--force", "--no-users", &url])), "17\n");
    assert_eq!(redis(ports.resp, "LLEN queue"), ":1");

    // A backup has all types, too.
    let path = |name: &str| fixture.folder.path().join(name).to_str().unwrap().to_owned();
    export(&path("before.rdb"));
    succeed(&fixture.kvctl(&["backup", &path("all.backup")]));
    redis(ports.resp, "FLUSHALL");
    succeed(&fixture.kvctl(&["restore", &path("all.backup")]));
    assert_eq!(export(&path("after.rdb")), "17\n");
    assert_eq!(std::fs::read(path("after.rdb")).unwrap(), std::fs::read(path("before.rdb")).unwrap());
}

/// An RDB file without a checksum.
fn rdb(records: &[&[u8]]) -> Vec<u8> {
    [b"REDIS0014", &records.concat()[..], b"\xff\0\0\0\0\0\0\0\0"].concat()
}

/// A string as RDB files have it.
fn string(text: &str) -> Vec<u8> {
    [&[0x80], &(text.len() as u32).to_be_bytes()[..], text.as_bytes()].concat()
}

fn key(name: &str, value: &str) -> Vec<u8> {
    [vec![0], string(name), string(value)].concat()
}

/// Runs kvctl with a pipe as its standard input, and without the conf file.
fn piped(port: u16, arguments: &[&str], input: &[u8]) -> Output {
    let mut command = Command::new(kvctl_path());
    command.args(["-e", &format!("127.0.0.1:{port}")]).args(arguments);
    let mut kvctl =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    kvctl.stdin.take().unwrap().write_all(input).unwrap();
    kvctl.wait_with_output().unwrap()
}

#[test]
fn an_import_does_not_take_a_part_of_the_data_for_all_of_it() {
    let (fixture, ports) = Fixture::with_listeners("max_value_bytes=1KiB\nmax_memory=20KiB\n");
    let _node = Guard::start(fixture.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    fixture.wait_until_served();
    succeed(&fixture.kvctl(&["delete", "ready"]));
    let import = |file: &[u8]| piped(ports.rpc, &["import", "-"], file);
    let first = key("first", "1");
    let many: Vec<u8> = (0..30).flat_map(|number| key(&number.to_string(), &"v".repeat(1000))).collect();
    let broken = [vec![0xf5], string("#!lua name=broken\nnonsense")].concat();
    for (file, problem) in [
        (rdb(&[b"\xfa\x08aof-base\xc0\x01", &first]), "the base of an append-only file"),
        (b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n?".to_vec(), "it is damaged at offset 23"),
        (rdb(&[&first, &key("large", &"v".repeat(1025))]), "1 key with a value longer than 1024 bytes"),
        (rdb(&[&first, &many]), "max_memory is 20480"),
        (rdb(&[&first, &broken]), "the library \"#!lua name=broken\" is refused"),
    ] {
        assert_fails(&import(&file), 1, problem);
        assert_eq!(redis(ports.resp, "DBSIZE"), ":0", "{problem}");
    }

    let expired = [&b"\xfc\x01\0\0\0\0\0\0\0"[..], &key("old", "1")].concat();
    let of_one_master = rdb(&[b"\xf4\x01\x02\x01", &first, &expired]);
    assert_fails(&import(&of_one_master), 1, "--partial takes the keys that it has");
    let report = succeed(&piped(ports.rpc, &["import", "--partial", "-"], &of_one_master));
    assert!(report.starts_with("1\nkvctl: note: the source has a part of the keys"), "{report}");
    assert!(report.ends_with("left out: 1 key with an expired TTL\n  old\n"), "{report}");
}

#[test]
fn an_import_from_a_server_that_is_not_redis_fails_with_one_line() {
    let fixture = Fixture::new(1, "");
    let _node = Guard::start(fixture.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    fixture.wait_until_served();
    for (answer, expected) in [
        ("HTTP/1.1 400 Bad Request\r\n\r\n".to_owned(), "does not answer as Redis does"),
        ("$5\r\nab".to_owned(), "does not answer as Redis does"),
        ("*1\r\n".repeat(1000), "does not answer as Redis does"),
        (":1\r\n".to_owned(), "does not fit the command"),
        ("-NOAUTH Authentication required.\r\n".to_owned(), "Redis answers: NOAUTH Authentication required."),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("redis://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.read_exact(&mut [0; b"*1\r\n$4\r\nINFO\r\n".len()]).unwrap();
            stream.write_all(answer.as_bytes()).unwrap();
        });
        let output = fixture.kvctl(&["import", "--force", &url]);
        assert_fails(&output, 1, expected);
        assert_eq!(text(&output).lines().count(), 1, "{}", text(&output));
    }
}

#[test]
fn backups_go_through_pipes_and_functions_are_no_keys() {
    let (fixture, ports) = Fixture::with_listeners("");
    let _node = Guard::start(fixture.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    fixture.wait_until_served();
    let load = |function: &str| {
        let code = format!(
            "#!lua name=l\\nserver.register_function('{function}', function() return server.call('dbsize') end)"
        );
        assert_eq!(redis(ports.resp, &format!("FUNCTION LOAD REPLACE \"{code}\"")), "$1");
    };
    load("saved");
    assert!(http_get(ports.http, "/status").replace(' ', "").contains("\"keys\":1,"));
    let [backup, export] = ["backup", "export"].map(|command| piped(ports.rpc, &[command, "-"], b""));
    assert_eq!(String::from_utf8_lossy(&backup.stderr), "kvctl: 1 key written\n");
    assert_fails(&piped(ports.rpc, &["import", "--force", "-"], &backup.stdout), 1, "`kvctl restore` reads");
    for (arguments, file) in [(["restore", "-"], backup.stdout), (["import", "/dev/stdin"], export.stdout)] {
        redis(ports.resp, "FLUSHALL");
        load("replaced");
        assert_eq!(succeed(&piped(ports.rpc, &arguments, &file)), "1\n");
        assert_eq!(redis(ports.resp, "FCALL saved 0"), ":1");
        assert_eq!(redis(ports.resp, "FCALL replaced 0"), "-ERR Function not found");
    }
}

#[test]
fn a_server_that_demands_a_client_certificate_is_imported_by_a_user_that_only_reads() {
    let (fixture, _) = Fixture::with_listeners("");
    let _node = Guard::start(fixture.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    let path = |name: &str| fixture.folder.path().join(name).to_str().unwrap().to_owned();
    let certificate = path("cert.pem");
    let private = path("key.pem");
    let file = path("dump.rdb");
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(&certificate, made.cert.pem()).unwrap();
    std::fs::write(&private, made.signing_key.serialize_pem()).unwrap();
    let library = string("#!lua name=l\nredis.register_function('f', function() end)");
    let mut data = rdb(&[&[0xf5], &library, &key("a", "1")]);
    data[..9].copy_from_slice(b"REDIS0010");
    std::fs::write(&file, data).unwrap();
    let port = free_ports(1)[0];
    let settings = format!(
        "--tls-port {port} --tls-cert-file {certificate} --tls-key-file {private} --tls-ca-cert-file {certificate} \
         --user reader on >secret ~* +@read +@connection +info"
    );
    let Some(_redis) = redis_server(Path::new(&file), &settings) else { return };
    fixture.wait_until_served();

    let url = format!("rediss://reader:secret@127.0.0.1:{port}");
    let mut arguments = vec!["import", "--force", &url, "--redis-ca", &certificate];
    assert_fails(&fixture.kvctl(&arguments), 1, "--redis-cert");
    arguments.extend(["--redis-cert", &certificate, "--redis-key", &private]);
    assert_fails(&fixture.kvctl(&arguments), 1, "it needs +function|list");
    arguments.push("--skip-others");
    assert_fails(&fixture.kvctl(&arguments), 1, "the user needs +acl|list. --no-users");
    arguments.push("--no-users");
    assert!(succeed(&fixture.kvctl(&arguments)).starts_with("1\nkvctl: note: functions are left out"));
}

#[test]
fn an_import_brings_the_users_and_outlasts_its_own_login() {
    let (fixture, ports) = Fixture::with_listeners("");
    let _node = Guard::start(fixture.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    let file = fixture.folder.path().join("source.rdb");
    let mut data = rdb(&[&key("app:1", "1"), &key("salary", "100")]);
    data[..9].copy_from_slice(b"REDIS0010");
    std::fs::write(&file, data).unwrap();
    let Some((_redis, port)) = redis_server(&file, "--user app on >own ~app:* +get") else { return };
    fixture.wait_until_served();

    let output = piped(ports.rpc, &["import", "--force", &format!("redis://:secret@127.0.0.1:{port}")], b"");
    assert_eq!(succeed(&output), "2\nkvctl: imported 2 users\n");
    let ask = |commands| shards::ask(&format!("127.0.0.1:{}", ports.resp), commands);
    assert!(ask("GET salary").starts_with("-NOAUTH"));
    assert!(ask("AUTH app own\r\nGET app:1\r\nGET salary").starts_with("+OK\r\n$1\r\n1\r\n-NOPERM"));
    assert!(ask("AUTH secret\r\nACL USERS").starts_with("+OK\r\n*2\r\n"));
}

#[test]
fn one_node_of_a_redis_cluster_stands_for_all_its_masters() {
    let folders = [0, 1].map(|_| tempfile::tempdir().unwrap());
    let buses = free_ports(2);
    let start = |node: usize| {
        let settings = format!(
            "--cluster-enabled yes --cluster-port {} --cluster-require-full-coverage no",
            buses[node]
        );
        redis_server(&folders[node].path().join("dump.rdb"), &settings)
    };
    let (Some((_first, first)), Some((second_server, second))) = (start(0), start(1)) else { return };
    let ask = |port: u16, command: &str| {
        let replies = shards::ask(&format!("127.0.0.1:{port}"), &format!("AUTH secret\r\n{command}"));
        assert!(!replies.contains("\r\n-"), "{command}: {replies}");
        replies
    };
    let await_slots = |count: u16| {
        let knows = |port| {
            ["cluster_state:ok", &format!("slots_ok:{count}")]
                .map(|it| ask(port, "CLUSTER INFO").contains(it))
        };
        wait_until("both nodes know the slots", || [first, second].map(knows) == [[true; 2]; 2]);
    };
    ask(first, "CLUSTER ADDSLOTSRANGE 0 8191");
    ask(second, "CLUSTER ADDSLOTSRANGE 8192 16382");
    ask(first, &format!("CLUSTER MEET 127.0.0.1 {second} {}", buses[1]));
    await_slots(16383);
    // The slots of these tags are 3300 and 15495.
    ask(first, "SET {b}text 1\r\nHSET {b}hash field 2");
    ask(second, "SET {a}text 3 EX 1000\r\nRPUSH {a}list 4");

    let (fixture, ports) = Fixture::with_listeners("");
    let _node = Guard::start(fixture.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    fixture.wait_until_served();
    let url = format!("redis://:secret@127.0.0.1:{first}");
    let import = |more: &[&str]| fixture.kvctl(&[&["import", "--force", "--no-users", &url], more].concat());
    let report = succeed(&import(&["--one-node"]));
    assert!(report.starts_with("2\n") && report.contains("a part of the keys"), "{report}");
    assert_fails(&import(&[]), 1, "have no master. --partial");
    let report = succeed(&import(&["--partial"]));
    assert!(report.starts_with("4\n") && report.contains("have no master"), "{report}");
    assert_eq!(redis(ports.resp, "LLEN {a}list"), ":1");
    assert_eq!(redis(ports.resp, "PERSIST {a}text"), ":1");
    ask(first, "CLUSTER ADDSLOTS 16383");
    await_slots(16384);
    assert_eq!(succeed(&import(&[])), "4\n");

    drop(second_server);
    redis(ports.resp, "FLUSHALL");
    assert_fails(&import(&[]), 1, &format!("cannot connect to 127.0.0.1:{second}"));
    assert_eq!(redis(ports.resp, "DBSIZE"), ":0");
}
