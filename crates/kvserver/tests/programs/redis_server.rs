//! The program under the names `redis-server` and `redis-cli`.

mod append_only;
mod persistence;
mod settings;
mod stops;

use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::rc::Rc;

use super::*;

/// A directory for the data, with the links to the program beside it.
struct Volume {
    folder: Rc<TempDir>,
    ports: Ports,
}

struct Server {
    process: Guard,
    log: Lines,
}

impl Volume {
    fn new() -> Volume {
        let folder = tempfile::tempdir().unwrap();
        for name in ["redis-server", "redis-cli"] {
            symlink(server_path(), folder.path().join(name)).unwrap();
        }
        std::fs::create_dir(folder.path().join("data")).unwrap();
        Volume::in_folder(Rc::new(folder))
    }

    /// Returns a volume that shares this directory and has other ports, for a second instance.
    fn with_other_ports(&self) -> Volume {
        Volume::in_folder(Rc::clone(&self.folder))
    }

    fn in_folder(folder: Rc<TempDir>) -> Volume {
        let free = free_ports(3);
        Volume { folder, ports: Ports { rpc: free[0], resp: free[1], http: free[2] } }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join("data").join(name)
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        std::fs::write(self.path(name), bytes).unwrap();
    }

    fn command(&self, program: impl AsRef<Path>, arguments: &[&str]) -> Command {
        let mut command = Command::new(program.as_ref());
        command.args(arguments).current_dir(self.path("")).env_remove("REDISCLI_AUTH");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    fn server(&self, arguments: &[&str]) -> Command {
        let mut command = self.command(self.folder.path().join("redis-server"), arguments);
        if !arguments.contains(&"--port") {
            command.args(["--port", &self.ports.resp.to_string()]);
        }
        command.env("KVSERVER_NODE0PORT", self.ports.rpc.to_string());
        command.env("KVSERVER_NODE0HTTP", self.ports.http.to_string());
        command
    }

    fn spawn(&self, arguments: &[&str]) -> Server {
        Server::of(Guard::start(self.server(arguments).stderr(Stdio::inherit())))
    }

    #[track_caller]
    fn start(&self, arguments: &[&str]) -> Server {
        let mut server = self.spawn(arguments);
        server.log.wait_for("Ready to accept connections");
        server
    }

    /// The real Redis in the same directory. `None` if it is not installed.
    fn start_redis(&self, arguments: &[&str]) -> Option<Server> {
        let mut command = self.command("redis-server", arguments);
        let Ok(process) =
            command.args(["--bind", "127.0.0.1", "--port", &self.ports.resp.to_string()]).spawn()
        else {
            println!("skipped: redis-server is not installed");
            return None;
        };
        let mut server = Server::of(Guard(process));
        server.log.wait_for("Ready to accept connections");
        Some(server)
    }

    fn client(&self, words: &str) -> Command {
        let mut command =
            self.command(self.folder.path().join("redis-cli"), &["-p", &self.ports.resp.to_string()]);
        command.args(words.split(' '));
        command
    }

    /// What `redis-cli` prints.
    fn ask(&self, words: &str) -> String {
        text(&self.client(words).output().unwrap()).trim_end().to_owned()
    }

    #[track_caller]
    fn assert_refused(&self, arguments: &[&str], expected: &str) {
        assert_fails(&self.server(arguments).output().unwrap(), 1, expected);
    }
}

impl Server {
    fn of(mut process: Guard) -> Server {
        Server { log: Lines::of(process.0.stdout.take().unwrap()), process }
    }

    fn stop(mut self) {
        self.process.signal("TERM");
        assert!(self.process.wait_for_end().success());
    }
}

/// An RDB file without a checksum, with the keys `PREFIX0`, `PREFIX1` and so on.
fn dump(prefix: &str, keys: usize) -> Vec<u8> {
    let mut bytes = b"REDIS0009\xfe\x00".to_vec();
    for key in (0..keys).map(|number| format!("{prefix}{number}")) {
        bytes.extend([&[0, key.len() as u8], key.as_bytes(), b"\x01v"].concat());
    }
    [&bytes[..], b"\xff", &[0; 8]].concat()
}

#[test]
fn the_flags_of_compose_files_work_and_a_write_survives_a_crash() {
    let volume = Volume::new();
    let flags = "--appendonly no --save 60 1 --requirepass a#b$c --loglevel notice --maxmemory-policy allkeys-lru \
        --maxmemory 1g --proto-max-bulk-len 512mb --hz 20 --tcp-backlog 511";
    let server = volume.start(&Vec::from_iter(flags.split(' ')));
    assert!(server.log.seen.lines().next().unwrap().contains("durable but not replicated"));
    assert_eq!(server.log.seen.matches("ignored: hz, tcp-backlog\n").count(), 1, "{}", server.log.seen);
    assert_fails(&volume.client("ping").output().unwrap(), 0, "NOAUTH");
    assert_fails(&volume.client("-e ping").output().unwrap(), 1, "NOAUTH");
    assert_eq!(volume.client("set k v").env("REDISCLI_AUTH", "a#b$c").output().unwrap().stdout, b"OK\n");
    assert_eq!(
        volume.ask("-a a#b$c config get save maxmemory maxmemory-policy"),
        "save\n60 1\nmaxmemory\n1000000000\nmaxmemory-policy\nallkeys-lru"
    );
    drop(server);
    assert_fails(&volume.client("ping").output().unwrap(), 1, "Could not connect");

    let server = volume.start(&[]);
    assert!(volume.ask("get k").starts_with("NOAUTH"), "a forgotten password opens nothing");
    drop(server);
    let server =
        volume.start(&["--appendonly", "yes", "--save", "", "--user", "default on nopass ~* &* +@all"]);
    assert_eq!(volume.ask("get k"), "v");
    assert_eq!(
        volume.ask("config get maxmemory maxmemory-policy"),
        "maxmemory\n0\nmaxmemory-policy\nnoeviction"
    );
    server.stop();
    assert!(volume.path("appendonlydir/appendonly.aof.manifest").exists());
    // Nothing would keep these files up to date.
    volume.start(&[]).stop();
    assert_eq!(volume.path("appendonlydir").read_dir().unwrap().count(), 0);
}

#[test]
fn declared_users_are_those_of_the_last_start() {
    let volume = Volume::new();
    volume.write("redis.conf", "\u{feff}# users\r\ninclude users.conf\r\nuser default off\r\n");
    volume.write("users.conf", "user app on \">p#w\" ~app:* +@all\n");
    let server = volume.start(&["redis.conf"]);
    assert!(volume.ask("ping").starts_with("NOAUTH"));
    assert!(volume.ask("--user app -a p#w set other 1").starts_with("NOPERM"));
    assert_eq!(volume.ask("--user app -a p#w acl setuser made on nopass"), "OK");
    assert!(volume.ask("--user app -a p#w acl save").starts_with("ERR each start applies"));
    drop(server);
    volume.write("users.acl", "user reader on >r ~* +@read\n");
    let _server = volume.start(&["--aclfile", "users.acl", "--requirepass", "new"]);
    assert_eq!(volume.ask("-a new acl users"), "default\nmade\nreader");
    assert!(volume.ask("ping").starts_with("NOAUTH"));
}

#[test]
fn a_store_opens_by_a_declared_user_and_not_by_a_missing_line() {
    for closing in [["--requirepass", "pw"], ["--user", "default on >pw ~* +@all"]] {
        let volume = Volume::new();
        drop(volume.start(&closing));
        let server = volume.start(&[]);
        assert!(volume.ask("ping").starts_with("NOAUTH"));
        assert_eq!(volume.ask("-a pw ping"), "PONG");
        drop(server);
        let _server = volume.start(&["--user", "default on nopass ~* +@all"]);
        assert_eq!(volume.ask("ping"), "PONG");
    }
}

#[test]
fn redis_and_moon_load_each_others_files_and_two_truths_are_refused() {
    let volume = Volume::new();
    let Some(redis) = volume.start_redis(&[]) else { return };
    assert_eq!(volume.ask("-n 3 rpush list a b"), "2");
    redis.stop();

    let server = volume.start(&[]);
    assert_eq!(volume.ask("-n 3 rpush list c"), "3");
    assert_eq!(volume.ask("bgsave"), "Background saving started");
    wait_until("the save", || volume.ask("info persistence").contains("rdb_saves:1"));
    drop(server);
    // Neither the imported file nor its own one is another truth.
    drop(volume.start(&[]));

    let redis = volume.start_redis(&[]).unwrap();
    assert_eq!(volume.ask("-n 3 lrange list 0 -1"), "a\nb\nc");
    assert_eq!(volume.ask("set later 1"), "OK");
    redis.stop();
    let of_redis = std::fs::read(volume.path("dump.rdb")).unwrap();
    volume.assert_refused(&[], "another program has written");
    assert_eq!(std::fs::read(volume.path("dump.rdb")).unwrap(), of_redis);

    std::fs::remove_dir_all(volume.path("node-0")).unwrap();
    let server = volume.start(&[]);
    assert_eq!(volume.ask("incr later"), "2");
    server.stop();
    let _redis = volume.start_redis(&[]).unwrap();
    assert_eq!(volume.ask("get later"), "2");
}

#[test]
fn a_file_of_another_program_never_replaces_the_keys_of_a_stopped_node() {
    let volume = Volume::new();
    let server = volume.start(&[]);
    assert_eq!(volume.ask("set key-of-the-node 1"), "OK");
    server.stop();
    volume.write("dump.rdb", dump("k", 3));
    volume.assert_refused(&[], "another program has written");
    std::fs::remove_file(volume.path("dump.rdb")).unwrap();
    let _server = volume.start(&[]);
    assert_eq!(volume.ask("keys *"), "key-of-the-node");
}

#[test]
fn a_new_instance_that_starts_first_does_not_take_a_node_without_a_record() {
    let queue = Volume::new();
    let server = queue.start(&[]);
    assert_eq!(queue.ask("rpush jobs 1"), "1");
    server.stop();
    // As 0.4.0 has left it.
    std::fs::remove_file(queue.path("node-0/redis-instance")).unwrap();
    let cache = queue.with_other_ports();
    let _cache = cache.start(&["--save", ""]);
    assert_eq!(cache.ask("dbsize"), "0");
    let _queue = queue.start(&[]);
    assert_eq!(queue.ask("llen jobs"), "1");
}

#[test]
fn redis_starts_with_unchanged_flags_after_each_kind_of_stop() {
    let volume = Volume::new();
    let flags =
        ["--appendonly", "yes", "--save", "", "--appendfilename", "it's é.aof", "--appenddirname", "log"];
    for (count, stop) in ["", "shutdown", "shutdown nosave"].into_iter().enumerate() {
        let mut server = volume.start(&flags);
        assert_eq!(volume.ask("-n 2 rpush list x"), (count + 1).to_string());
        if stop.is_empty() {
            server.process.signal("TERM");
        } else {
            assert_eq!(volume.ask(stop), "");
        }
        assert!(server.process.wait_for_end().success());
        let Some(redis) = volume.start_redis(&flags) else { return };
        assert_eq!(volume.ask("-n 2 llen list"), (count + 1).to_string());
        redis.stop();
    }
    volume.start(&flags).stop();

    let redis = volume.start_redis(&flags).unwrap();
    assert_eq!(volume.ask("-n 2 rpush list y"), "4");
    redis.stop();
    let _server = volume.start(&flags);
    assert_eq!(volume.ask("-n 2 llen list"), "4");
}

#[test]
fn a_signal_saves_without_save_points_if_the_configuration_says_so() {
    let volume = Volume::new();
    volume.start(&["--save", "", "--shutdown-on-sigterm", "nosave now"]).stop();
    assert!(!volume.path("dump.rdb").exists());
    let flags = ["--save", "", "--shutdown-on-sigterm", "save", "now", "--shutdown-on-sigint", "default"];
    let server = volume.start(&flags);
    assert_eq!(volume.ask("set k v"), "OK");
    server.stop();
    let Some(_redis) = volume.start_redis(&flags) else { return };
    assert_eq!(volume.ask("get k"), "v");
}

#[test]
fn a_stop_that_cannot_write_the_append_only_files_fails() {
    let volume = Volume::new();
    let mut server = volume.start(&["--appendonly", "yes"]);
    std::fs::remove_dir_all(volume.path("appendonlydir")).unwrap();
    volume.write("appendonlydir", "not a directory");
    assert!(volume.ask("shutdown nosave").starts_with("ERR Errors trying"));
    assert_eq!(volume.ask("shutdown force"), "");
    assert_eq!(server.process.wait_for_end().code(), Some(1));
}

#[test]
fn instances_in_one_directory_have_their_own_keys_whichever_starts_first() {
    let kinds: [[&[&str]; 2]; 3] = [
        [&["--dbfilename", "a.rdb"], &["--dbfilename", "a"]],
        [&["--appendonly", "yes"], &["--appendonly", "yes", "--appendfilename", "b.aof"]],
        [&["--save", ""], &["--save", ""]],
    ];
    for [first, second] in kinds {
        let volume = Volume::new();
        let other = volume.with_other_ports();
        let servers = [volume.start(first), other.start(second)];
        assert_eq!([volume.ask("set k first"), other.ask("set k second")], ["OK"; 2]);
        drop(servers);
        let servers = [other.start(second), volume.start(first)];
        let expected = if first[0] == "--save" { ["", ""] } else { ["first", "second"] };
        assert_eq!([volume.ask("get k"), other.ask("get k")], expected);
        servers.into_iter().for_each(Server::stop);
    }
}

#[test]
fn an_instance_keeps_its_keys_at_a_new_port_unless_both_ports_were_started_at_once() {
    let volume = Volume::new();
    let other = volume.with_other_ports();
    let server = volume.start(&[]);
    assert_eq!(volume.ask("set k v"), "OK");
    other.assert_refused(&[], "Give this instance its own dbfilename");
    drop(server);
    other.assert_refused(&[], "node-0/redis-twins");
    std::fs::remove_file(volume.path("node-0/redis-twins")).unwrap();
    let _server = other.start(&[]);
    assert_eq!(other.ask("get k"), "v");
}

#[test]
fn a_node_without_a_record_belongs_to_the_name_in_its_conf_file_or_of_its_rdb_file() {
    for has_conf in [true, false] {
        let volume = Volume::new();
        let server = volume.start(&["--dbfilename", "queue.rdb"]);
        assert_eq!([volume.ask("save"), volume.ask("set k v")], ["OK"; 2]);
        drop(server);
        // As 0.4.0 has left it.
        std::fs::remove_file(volume.path("node-0/redis-instance")).unwrap();
        std::fs::remove_file(volume.path(if has_conf { "queue.rdb" } else { "kvserver.conf" })).unwrap();
        let server = volume.start(&[]);
        assert_eq!(volume.ask("dbsize"), "0");
        drop(server);
        let other = volume.with_other_ports();
        let _server = other.start(&["--dbfilename", "queue.rdb"]);
        assert_eq!(other.ask("get k"), "v");
    }
}

#[test]
fn a_save_keeps_the_mode_of_its_file_and_never_replaces_that_of_another_program() {
    let volume = Volume::new();
    volume.write("dump.rdb", dump("k", 1));
    std::fs::set_permissions(volume.path("dump.rdb"), std::fs::Permissions::from_mode(0o640)).unwrap();
    let mut server = volume.start(&[]);
    assert_eq!(volume.ask("save"), "OK");
    assert_eq!(volume.path("dump.rdb").metadata().unwrap().permissions().mode() & 0o777, 0o640);
    volume.write("dump.rdb", dump("k", 3));
    assert_eq!(volume.ask("set k0 new"), "OK");
    assert!(volume.ask("save").contains("another program has written it"));
    server.process.signal("TERM");
    assert_eq!(server.process.wait_for_end().code(), Some(1));
    assert_eq!(std::fs::read(volume.path("dump.rdb")).unwrap(), dump("k", 3));
}

#[test]
fn an_empty_variable_leaves_the_password_and_a_backup_job_gets_its_file() {
    let volume = Volume::new();
    let mut server =
        Server::of(Guard::start(volume.server(&["--requirepass", "s@3"]).env("KVSERVER_PASSWORD", "")));
    server.log.wait_for("Ready to accept connections");
    assert!(volume.ask("set key-of-the-test 1").starts_with("NOAUTH"));
    let login = format!("-t 5 -u redis://:s%403@127.0.0.1:{}/2", volume.ports.resp);
    assert_eq!(volume.ask(&format!("{login} set key-of-the-test 1")), "OK");
    assert_eq!(volume.ask(&format!("{login} --rdb copy.rdb")), "Transfer finished with success.");
    assert_eq!(volume.ask(&format!("{login} save")), "OK");
    assert_eq!(
        std::fs::read(volume.path("copy.rdb")).unwrap(),
        std::fs::read(volume.path("dump.rdb")).unwrap()
    );
}

#[test]
fn clients_wait_for_an_import_and_an_interrupted_one_begins_again() {
    let volume = Volume::new();
    volume.write("dump.rdb", dump("old", 300_000));
    let mut server = volume.spawn(&[]);
    server.log.wait_for("importing");
    assert!(redis(volume.ports.resp, "GET old0").starts_with("-LOADING"));
    assert!(redis(volume.ports.resp, "PING").starts_with("-LOADING"));
    assert!(http_get(volume.ports.http, "/readyz").contains("not ready: loading: it imports"));
    wait_until("the first keys", || volume.ask("info keyspace").contains("db0"));
    drop(server);
    std::fs::remove_file(volume.path("dump.rdb")).unwrap();
    volume.assert_refused(&[], "was interrupted, and the file is gone");
    volume.write("dump.rdb", dump("new", 3));
    let _server = volume.start(&[]);
    assert_eq!(volume.ask("dbsize"), "3");
}

#[test]
fn save_points_write_the_file_and_config_set_changes_them() {
    let volume = Volume::new();
    let _server = volume.start(&["--save", ""]);
    assert!(redis(volume.ports.resp, "CONFIG SET save 1").contains("Invalid save parameters"));
    assert_eq!(redis(volume.ports.resp, "CONFIG SET save \"1 1\""), "+OK");
    assert_eq!(volume.ask("set key-of-the-test v"), "OK");
    let has_key = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains("key-of-the-test");
    wait_until("a save", || std::fs::read(volume.path("dump.rdb")).is_ok_and(has_key));
}

#[test]
fn a_save_that_fails_keeps_the_file_and_refuses_the_shutdown() {
    let volume = Volume::new();
    volume.write("dump.rdb", dump("k", 1));
    let mut server = volume.start(&[]);
    std::fs::create_dir(volume.path("dump.rdb.part")).unwrap();
    assert!(volume.ask("save").starts_with("ERR cannot write"));
    let info = volume.ask("info persistence");
    assert!(info.contains("rdb_last_bgsave_status:err") && info.contains("rdb_saves:0"), "{info}");
    assert!(volume.ask("shutdown").starts_with("ERR Errors trying"));
    std::fs::remove_dir(volume.path("dump.rdb.part")).unwrap();
    assert_eq!(volume.ask("shutdown nosave"), "");
    assert!(server.process.wait_for_end().success());
    assert_eq!(std::fs::read(volume.path("dump.rdb")).unwrap(), dump("k", 1));
}

#[test]
fn a_daemon_serves_a_unix_socket_without_a_port_and_leaves_no_files() {
    /// Ends the daemon of a test that fails.
    struct Daemon<'a>(&'a Volume);
    impl Drop for Daemon<'_> {
        fn drop(&mut self) {
            self.0.ask("-s socket shutdown nosave");
        }
    }
    let volume = Volume::new();
    let flags =
        "--port 0 --unixsocket socket --unixsocketperm 770 --daemonize yes --pidfile pid --logfile log";
    let flags = Vec::from_iter(flags.split(' '));
    // As after a crash.
    drop(std::os::unix::net::UnixListener::bind(volume.path("socket")).unwrap());
    let _daemon = Daemon(&volume);
    assert_fails(&volume.server(&flags).output().unwrap(), 0, "");
    assert_eq!(volume.path("socket").metadata().unwrap().permissions().mode() & 0o777, 0o770);
    volume.assert_refused(&flags, "cannot listen");
    let pid = std::fs::read_to_string(volume.path("pid")).unwrap();
    assert!(volume.ask("-s socket info server").contains(&format!("process_id:{}\r", pid.trim())));
    assert_eq!(volume.ask("-s socket set k v"), "OK");
    assert_eq!(volume.ask("-s socket shutdown"), "");
    assert!(volume.path("dump.rdb").exists());
    wait_until("the end", || !volume.path("pid").exists());
    assert!(!volume.path("socket").exists());
    assert!(std::fs::read_to_string(volume.path("log")).unwrap().contains("Ready to accept connections"));
}

#[test]
fn every_address_of_bind_has_a_listener() {
    let volume = Volume::new();
    let _server = volume.start(&["--bind", "127.0.0.2", "127.0.0.3", "-192.0.2.99"]);
    assert_eq!([volume.ask("-h 127.0.0.2 ping"), volume.ask("-h 127.0.0.3 ping")], ["PONG"; 2]);
    assert!(volume.ask("ping").starts_with("Could not connect"));
}

#[test]
fn the_node_grows_to_three_without_a_copy() {
    let volume = Volume::new();
    volume.write("dump.rdb", dump("k", 10));
    let server = volume.start(&["--requirepass", "p"]);
    let written = std::fs::read_to_string(volume.path("kvserver.conf")).unwrap();
    let mut conf = written.split("# Of this node only").next().unwrap().to_owned();
    let free = free_ports(4);
    for (id, ports) in [(1, &free[..2]), (2, &free[2..])] {
        conf += &format!("node{id}ip=127.0.0.1\nnode{id}port={}\nnode{id}resp={}\n", ports[0], ports[1]);
    }
    volume.write("kv.conf", conf);
    let _others = [("1", free[0]), ("2", free[2])].map(|(id, port)| {
        let mut node = volume.command(server_path(), &["--id", id, "--join", "-f", "kv.conf"]);
        let mut node = Guard::start(&mut node);
        Lines::of(node.0.stderr.take().unwrap()).wait_for("listening");
        let add =
            ["-f", "kv.conf", "--timeout-ms", "30000", "member", "add", id, &format!("127.0.0.1:{port}")];
        assert_fails(&volume.command(kvctl_path(), &add).output().unwrap(), 0, "OK");
        node
    });
    server.stop();
    assert_eq!(volume.ask(&format!("-p {} -a p append k9 w", free[1])), "2");
    let _server = volume.start(&["--requirepass", "p"]);
    assert_eq!(volume.ask("-a p get k9"), "vw");
}

#[test]
fn kvserver_does_not_bootstrap_beside_files_of_redis_and_only_redis_server_shuts_down() {
    let (fixture, ports) = Fixture::with_listeners("");
    std::fs::create_dir(fixture.data()).unwrap();
    for name in ["dump.rdb", "appendonly.aof"] {
        std::fs::write(fixture.data().join(name), dump("k", 1)).unwrap();
        let output = fixture.kvserver(&[]).output().unwrap();
        assert_fails(&output, 1, &format!("{name} has data of Redis"));
        assert_fails(&output, 1, "kvctl import");
        std::fs::remove_file(fixture.data().join(name)).unwrap();
    }
    let rdb_file = format!("rdb_file={}", fixture.data().join("dump.rdb").display());
    // The second start finds the node's own file.
    for _ in 0..2 {
        let _node = Guard::start(&mut fixture.kvserver(&["--set", &rdb_file]));
        fixture.wait_until_served();
        assert_eq!(redis(ports.resp, "SAVE"), "+OK");
        assert!(std::fs::read(fixture.data().join("dump.rdb")).unwrap().starts_with(b"REDIS"));
        assert!(redis(ports.resp, "SHUTDOWN").starts_with("-ERR SHUTDOWN is not supported"));
    }
}

#[test]
fn check_prints_the_conf_file_that_is_equal_to_a_redis_conf() {
    let volume = Volume::new();
    volume.write("redis.conf", "port 7000\nrequirepass hunter2\nmaxmemory 1mb\n");
    let check = |file| volume.command(server_path(), &["check", file]).output().unwrap();
    let output = check("redis.conf");
    assert!(!text(&output).contains("hunter2"), "{}", text(&output));
    volume.write("kv.conf", output.stdout);
    volume.write("password", "hunter2");
    assert_fails(&check("kv.conf"), 0, "resp 0.0.0.0:7000");
    assert_fails(&check("kv.conf"), 0, "\nmax_memory=1MiB\n");
}

#[test]
fn probes_for_a_cluster_or_a_sentinel_are_refused_unless_strict_ports_are_off() {
    let volume = Volume::new();
    let refusals = || ["cluster info", "sentinel masters"].map(|probe| volume.ask(probe).contains("ERR"));
    let settings = || text(&volume.command(server_path(), &["check", "kvserver.conf"]).output().unwrap());
    let server = volume.start(&[]);
    assert_eq!(refusals(), [true; 2]);
    assert_eq!(settings().matches("_port_offset=0\n").count(), 3);
    server.stop();

    let mut server = Server::of(Guard::start(volume.server(&[]).env("KVSERVER_STRICT_PORTS", "off")));
    server.log.wait_for("Ready to accept connections");
    assert_eq!(refusals(), [false; 2]);
    assert!(settings().contains("\ncluster_port_offset=10000\n"));
}
