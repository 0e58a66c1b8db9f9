//! Settings that the charts and the units of Redis have.

use std::os::unix::net::UnixDatagram;

use super::*;

#[test]
fn commands_are_renamed_until_a_start_without_the_setting() {
    let volume = Volume::new();
    volume.write(
        "redis.conf",
        "rename-command FLUSHALL \"\"\nrename-command DEBUG ''\nrename-command CONFIG \"é'#$\\\"\"\n",
    );
    let server =
        volume.start(&["redis.conf", "--rename-command", "KEYS", "", "--rename-command", "FT.DROP", ""]);
    assert!(server.log.seen.contains("ignored: rename-command FT.DROP\n"), "{}", server.log.seen);
    for name in ["flushall", "Config", "KEYS"] {
        assert_eq!(volume.ask(name), format!("ERR unknown command '{name}'"));
    }
    assert_eq!(volume.ask("é'#$\" get timeout"), "timeout\n0");
    drop(server);
    let _server = volume.start(&[]);
    assert_eq!(volume.ask("flushall"), "OK");
}

#[test]
fn the_tls_port_demands_a_certificate_and_is_beside_the_plain_port_or_in_its_place() {
    let files = crate::certificates::Files::new();
    files.issue(|_| ());
    let folder = files.folder.path().display();
    std::fs::copy(format!("{folder}/ca"), format!("{folder}/0123abcd.0")).unwrap();
    let volume = Volume::new();
    volume.write("dump.rdb", dump("k", 1));
    let port = volume.with_other_ports().ports.resp;
    let start = |more: &str| {
        let flags =
            format!("--tls-port {port} --tls-cert-file {folder}/cert --tls-key-file {folder}/key {more}");
        volume.start(&Vec::from_iter(flags.split(' ')))
    };
    let tls = format!("-p {port} --tls --cacert {folder}/ca");
    let mutual = format!("{tls} --cert {folder}/cert --key {folder}/key");
    let served =
        || ["-e", &format!("-p {port}"), &tls, &mutual].map(|it| volume.ask(&format!("{it} get k0")) == "v");
    for (more, expected) in [
        (format!("--tls-ca-cert-file {folder}/ca"), [true, false, false, true]),
        (format!("--port 0 --tls-ca-cert-dir {folder}"), [false, false, false, true]),
        ("--port 0 --tls-auth-clients no".to_owned(), [false, false, true, true]),
    ] {
        let _server = start(&more);
        assert_eq!(served(), expected, "{more}");
    }
}

#[test]
fn tls_protocols_can_exclude_version_1_2() {
    let files = crate::certificates::Files::new();
    files.issue(|_| ());
    let folder = files.folder.path().display();
    let volume = Volume::new();
    let port = volume.with_other_ports().ports.resp;
    // The client trusts nobody, so a handshake that gets as far as the certificate fails there.
    let accepts = |version: &'static rustls::SupportedProtocolVersion| {
        #[expect(deprecated, reason = "ring has no post-quantum algorithms: see docs/internals/decisions.md")]
        let provider = std::sync::Arc::new(rustls::crypto::ring::default_provider());
        let config = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(rustls::RootCertStore::empty())
            .with_no_client_auth();
        let mut client =
            rustls::ClientConnection::new(config.into(), "localhost".try_into().unwrap()).unwrap();
        let mut stream = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
        client.complete_io(&mut stream).unwrap_err().to_string().contains("invalid peer certificate")
    };
    for (names, expected) in [("TLSv1.2 TLSv1.3", [true, true]), ("TLSv1.3", [false, true])] {
        let identity = format!("tls-cert-file {folder}/cert\ntls-key-file {folder}/key");
        volume.write(
            "redis.conf",
            format!("tls-port {port}\n{identity}\ntls-auth-clients no\ntls-protocols '{names}'\n"),
        );
        let _server = volume.start(&["redis.conf"]);
        assert_eq!([accepts(&rustls::version::TLS12), accepts(&rustls::version::TLS13)], expected, "{names}");
    }
}

#[test]
fn no_command_reaches_a_database_beyond_the_setting() {
    let volume = Volume::new();
    let server = volume.start(&["--databases", "3"]);
    assert_eq!([volume.ask("-n 2 set k v"), volume.ask("set k v")], ["OK"; 2]);
    assert_eq!(volume.ask("config get databases"), "databases\n3");
    for command in ["select 3", "move k 3", "copy k k db 3", "swapdb 0 3", "eval redis.call('select',3) 0"] {
        assert!(volume.ask(command).starts_with("ERR DB index is out of range"), "{command}");
    }
    server.stop();
    volume.assert_refused(&["--databases", "2"], "database 2 has keys, but databases is 2");
}

#[test]
fn only_the_use_of_a_database_from_16_on_fails() {
    let volume = Volume::new();
    let flags = ["--databases", "1025"];
    let mut file = dump("k", 1);
    file[10] = 16;
    volume.write("dump.rdb", file);
    volume.assert_refused(&flags, "1 key in databases from 16 on");
    volume.write("dump.rdb", dump("k", 1));
    let _server = volume.start(&flags);
    assert_eq!([volume.ask("select 15"), volume.ask("select 1025")], ["OK", "ERR DB index is out of range"]);
    for select in ["select 16", "select 1024", "eval redis.call('select',16) 0"] {
        assert!(volume.ask(select).contains("Moon has 16 databases"), "{select}");
    }
}

#[test]
fn a_full_cache_starts_and_evicts_and_a_full_store_names_what_it_needs() {
    let volume = Volume::new();
    volume.write("dump.rdb", dump("k", 5000));
    volume.assert_refused(&["--maxmemory", "50kb"], "bytes, and max_memory is 51200. Raise maxmemory");
    let _server = volume.start(&["--maxmemory", "50kb", "--maxmemory-policy", "allkeys-lru"]);
    assert_eq!(volume.ask("config get maxmemory"), "maxmemory\n51200");
    wait_until("evictions", || (1..4000).contains(&volume.ask("dbsize").parse::<u32>().unwrap()));
    assert_eq!(volume.ask("set new v"), "OK");
}

#[test]
fn systemd_is_asked_for_more_time_until_the_node_is_ready() {
    let volume = Volume::new();
    let manager = UnixDatagram::bind(volume.path("notify")).unwrap();
    manager.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let next = || {
        let mut message = [0; 100];
        let length = manager.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..length]).into_owned()
    };
    // The start waits for the lock of its directory.
    let directory = std::fs::File::open(volume.path("")).unwrap();
    directory.lock().unwrap();
    let _server =
        Guard::start(volume.server(&["--supervised", "systemd"]).env("NOTIFY_SOCKET", volume.path("notify")));
    assert_eq!([next(), next()], ["EXTEND_TIMEOUT_USEC=30000000"; 2]);
    directory.unlock().unwrap();
    assert_eq!(
        std::iter::repeat_with(next).take(60).find(|it| !it.starts_with("EXTEND")).unwrap(),
        "READY=1"
    );
}

#[test]
fn the_default_channels_apply_to_new_users_to_reset_and_to_selectors() {
    let volume = Volume::new();
    volume.write("redis.conf", "acl-pubsub-default allchannels\nuser declared reset +@all\n");
    let server = volume.start(&["redis.conf"]);
    let publishers = || {
        let names = ["declared", "new", "selector", "closed", "late"].into_iter();
        Vec::from_iter(names.filter(|name| volume.ask(&format!("acl dryrun {name} publish a b")) == "OK"))
    };
    for line in [
        "acl setuser new +@all",
        "acl setuser selector resetchannels (+publish)",
        "acl setuser closed resetchannels +@all (resetchannels +publish)",
        "config set acl-pubsub-default resetchannels",
        "acl setuser late +@all (+publish)",
    ] {
        assert_eq!(volume.ask(line), "OK", "{line}");
    }
    assert_eq!(publishers(), ["declared", "new", "selector"]);
    drop(server);
    let _server = volume.start(&["redis.conf"]);
    assert_eq!(volume.ask("config get acl-pubsub-default"), "acl-pubsub-default\nallchannels");
    assert_eq!(publishers(), ["declared", "new", "selector"]);
    assert_eq!(volume.ask("acl setuser late reset +@all"), "OK");
    assert_eq!(publishers(), ["declared", "new", "selector", "late"]);
}

#[test]
fn secrets_leave_the_list_of_processes() {
    let volume = Volume::new();
    let flags = "--requirepass|--hunter1|--masterauth=hunter2|--user|app|on|>hunter3|+@all|--dbfilename|kept|\
        --user other on >hunter4 +@all|--rename-command|keys|hunter5";
    let server = volume.start(&Vec::from_iter(flags.split('|')));
    let shown = shown_arguments(server.process.0.id());
    assert!(!shown.contains("hunter") && shown.contains("--masterauth=******* --user"), "{shown}");
    assert!(shown.contains(" --dbfilename kept "), "{shown}");
    for login in ["-a --hunter1", "--user app -a hunter3", "--user other -a hunter4"] {
        assert_eq!(volume.ask(&format!("{login} ping")), "PONG", "{login}");
    }
}
