//! The way back to an earlier state: from a stopped node's log, from an archive in a directory, and
//! for some keys only. And the settings that a restore brings back.

use std::os::unix::fs::PermissionsExt as _;
use std::time::UNIX_EPOCH;

use serde_json::Value;

use super::shards::{ask, fixture_at, own_host, printed, reported, start_node};
use super::*;

/// A running cluster of one node.
struct Store {
    node: Option<Guard>,
    fixture: Fixture,
    host: String,
}

impl Store {
    fn start(conf: &str) -> Store {
        let host = own_host();
        let fixture = fixture_at(&host, 1, conf);
        Store { node: Some(start_node(&fixture)), fixture, host }
    }

    fn archiving(archive: &str, name: &str) -> Store {
        Store::start(&format!("archive={archive}\ncluster={name}\n"))
    }

    /// The replies to commands that `;` separates, without their types and lengths.
    fn ask(&self, commands: &str) -> String {
        let replies = ask(&format!("{}:11010", self.host), &commands.replace(';', "\r\n"));
        let lines = replies.lines().filter(|line| *line == "$-1" || !line.starts_with(['$', '*']));
        Vec::from_iter(lines.map(|line| line.trim_start_matches(['+', ':']).replace("$-1", "nil"))).join(" ")
    }

    fn kvctl(&self, arguments: &str) -> Output {
        self.fixture.kvctl(&Vec::from_iter(arguments.split(' ')))
    }

    /// Runs a `kvctl restore` that must succeed, and returns all that it has printed.
    #[track_caller]
    fn restore(&self, arguments: &str) -> String {
        let output = self.kvctl(&format!("restore {arguments}"));
        assert!(output.status.success(), "{arguments}: {}", text(&output));
        text(&output)
    }

    /// Returns a time after all writes so far and before all later ones, by the cluster's clock.
    fn moment(&self) -> u64 {
        let now = || {
            let time = Vec::from_iter(self.ask("TIME").split(' ').map(|part| part.parse::<u64>().unwrap()));
            time[0] * 1000 + time[1] / 1000
        };
        let moment = now() + 20;
        wait_until("the moment has passed", || now() > moment + 20);
        moment
    }

    fn path(&self, name: &str) -> String {
        self.fixture.folder.path().join(name).to_str().unwrap().to_owned()
    }
}

/// The files below a directory whose paths contain `part`, sorted.
fn objects(directory: &Path, part: &str) -> Vec<PathBuf> {
    let paths = directory.read_dir().into_iter().flatten().map(|entry| entry.unwrap().path());
    let mut all: Vec<PathBuf> =
        paths.flat_map(|path| if path.is_dir() { objects(&path, part) } else { vec![path] }).collect();
    all.retain(|path| path.to_str().unwrap().contains(part));
    all.sort();
    all
}

/// Waits until all writes so far are archived. `shards` is the number of shards.
fn await_archive(store: &Store, archive: &str, shards: usize) {
    let moment = jiff::Timestamp::from_millisecond(store.moment() as i64).unwrap();
    // An idle shard confirms the time only every 30 seconds.
    moon_testkit::wait::wait_until("the archive has the moment", 2 * TIMEOUT, || {
        let output = store.kvctl(&format!("archive list {archive} --json"));
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let all = report["clusters"].as_array().into_iter().flatten();
        let ranges = all
            .flat_map(|it| it["shards"].as_array().unwrap())
            .flat_map(|it| it["ranges"].as_array().unwrap());
        let ends = ranges.map(|range| range["until"].as_str().unwrap().parse::<jiff::Timestamp>().unwrap());
        ends.filter(|until| *until >= moment).count() >= shards
    });
}

/// The objects of an archive with their bytes. A writer may replace a marker after the listing.
fn contents(archive: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let read = |path: PathBuf| std::fs::read(&path).ok().map(|bytes| (path, bytes));
    let attempts = std::iter::repeat_with(|| objects(archive, "").into_iter().map(read).collect());
    attempts.take(100).find_map(|all| all).unwrap()
}

fn flip_a_bit(path: &Path) {
    let mut bytes = std::fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

#[test]
fn a_restore_brings_the_settings_back_unless_they_could_harm_the_cluster() {
    let old = Store::start("");
    let file = old.path("backup");
    let get = "CONFIG GET maxmemory;CONFIG GET maxmemory-policy;CONFIG GET slowlog-max-len";
    old.ask("SET a 1;CONFIG SET maxmemory 100mb maxmemory-policy allkeys-lru slowlog-max-len 5");
    printed(&old.fixture, &format!("backup {file}"));

    let new = Store::start("");
    let defaults = new.ask(get);
    new.restore(&format!("{file} --no-settings"));
    for flags in ["--force --dry-run", "--force"] {
        assert_fails(&new.kvctl(&format!("restore {file} {flags}")), 4, "is left out: the cluster had keys");
    }
    new.restore(&format!("{file} --force --no-settings"));
    new.ask("FLUSHALL");
    new.restore(&format!("{file} --match *"));
    assert_eq!(new.ask(get), defaults);

    new.ask("FLUSHALL;CONFIG SET slowlog-max-len 9");
    assert_fails(&new.kvctl(&format!("restore {file}")), 1, "another value. --no-settings");
    assert_eq!(new.ask("DBSIZE"), "0");
    let said = new.restore(&format!("{file} --force --accept-warnings"));
    assert!(said.contains("restored the setting maxmemory-policy \"allkeys-lru\""), "{said}");
    assert!(said.contains("slowlog-max-len \"5\" is left out"), "{said}");
    assert_eq!(new.ask(get), "maxmemory 104857600 maxmemory-policy allkeys-lru slowlog-max-len 9");
}

#[test]
fn a_restore_that_completes_an_interrupted_one_brings_the_settings_back() {
    let old = Store::start("");
    let file = old.path("backup");
    old.ask("MSET a 1 b 2 c 3;CONFIG SET slowlog-max-len 5");
    printed(&old.fixture, &format!("backup {file}"));
    for flag in ["--force", "--keep-existing"] {
        let new = Store::start("");
        new.ask("MSET a 1 own 1");
        let said = text(&new.kvctl(&format!("restore {file} {flag} --dry-run")));
        assert!(said.contains("is left out: the cluster had keys"), "{said}");
        new.ask("DEL own");
        new.restore(&format!("{file} {flag}"));
        assert_eq!(new.ask("DBSIZE;CONFIG GET slowlog-max-len"), "3 slowlog-max-len 5");
    }
}

#[test]
fn keep_existing_keeps_a_library_that_a_client_has_loaded() {
    let store = Store::start("");
    let file = store.path("backup");
    let load = |name: &str, result: u8| {
        let function = format!("redis.register_function('{name}', function() return {result} end)");
        assert_eq!(store.ask(&format!(r##"FUNCTION LOAD "#!lua name={name}\n{function}""##)), name);
    };
    load("kept", 1);
    load("lost", 1);
    printed(&store.fixture, &format!("backup {file}"));
    store.ask("FUNCTION FLUSH");
    load("kept", 2);
    assert!(store.restore(&format!("{file} --keep-existing")).contains("name=kept\" is left out"));
    assert_eq!(store.ask("FCALL kept 0;FCALL lost 0"), "2 1");
    store.restore(&format!("{file} --force"));
    assert_eq!(store.ask("FCALL kept 0"), "1");
}

#[test]
fn a_hash_that_comes_back_without_its_expired_fields_is_named() {
    let store = Store::start("");
    let file = store.path("backup");
    wait_until("a backup has the field", || {
        let _ = std::fs::remove_file(&file);
        store.ask("HSET hash a 1 b 2;HPEXPIRE hash 1500 FIELDS 1 a");
        printed(&store.fixture, &format!("backup {file}"));
        store.ask("HEXISTS hash a") == "1"
    });
    let said = wait_for("the name of the hash", TIMEOUT, || {
        let said = store.restore(&format!("{file} --force"));
        said.contains("the expired fields of 1 key\n  hash\n").then_some(said)
    });
    assert!(said.contains("--resume-ttls"), "{said}");
    assert_eq!(store.ask("HKEYS hash"), "b");
}

#[test]
fn config_set_lasts_through_restarts_until_its_key_is_edited_in_the_file() {
    let mut store =
        Store::start("maxmemory_policy=allkeys-lru\nnotify_keyspace_events=Ex\nslowlog_max_len=7\n");
    let restart_with = |store: &mut Store, from: &str, to: &str| {
        store.node = None;
        let conf = std::fs::read_to_string(store.fixture.conf()).unwrap();
        std::fs::write(store.fixture.conf(), conf.replace(from, to)).unwrap();
        store.node = Some(start_node(&store.fixture));
        store.ask("PERSIST nothing;CONFIG GET maxmemory-policy")
    };
    let others = "CONFIG GET notify-keyspace-events;CONFIG GET slowlog-max-len";
    assert_eq!(store.ask(others), "notify-keyspace-events xE slowlog-max-len 7");
    let writes = (0..50).map(|key| format!(";SET {key} {}", "v".repeat(4000)));
    let replies = store.ask(&format!("CONFIG SET maxmemory 100kb{}", String::from_iter(writes)));
    assert!(!replies.contains("OOM") && store.ask("DBSIZE") != "50", "keys are evicted: {replies}");

    store.ask("CONFIG SET maxmemory-policy noeviction");
    assert_eq!(restart_with(&mut store, "max_len=7", "max_len=8"), "0 maxmemory-policy noeviction");
    restart_with(&mut store, "allkeys-lru", "allkeys-lfu");
    wait_until("the edit applies", || store.ask("CONFIG GET maxmemory-policy").ends_with("allkeys-lfu"));
    assert_eq!(store.ask("CONFIG GET maxmemory"), "maxmemory 102400");
    // A change to the value of the file removes the override. The present value is no change.
    store.ask("CONFIG SET maxmemory-policy noeviction;CONFIG SET maxmemory-policy allkeys-lfu");
    assert_eq!(restart_with(&mut store, "allkeys-lfu", "volatile-ttl"), "0 maxmemory-policy volatile-ttl");
    for (setting, error) in
        [("maxmemory_policy=lru", "is not a policy"), ("slowlog_max_len=10001", "more than")]
    {
        let output = store.fixture.kvserver(&["--id", "0", "--set", setting]).output().unwrap();
        assert!(!output.status.success() && text(&output).contains(error), "{}", text(&output));
    }
}

#[test]
fn match_brings_missing_keys_back_and_replaces_others_only_by_force() {
    let store = Store::start("");
    let file = store.path("backup");
    store.ask("MSET user:1 a user:2 b other c;RPUSH user:3 d;RPUSH user:4 e;SELECT 3;SET user:5 f");
    printed(&store.fixture, &format!("backup {file}"));
    store.ask("FLUSHALL;SET user:1 new;RPUSH user:3 new");
    let all = "MGET user:1 user:2 other;LRANGE user:3 0 -1;LRANGE user:4 0 -1;SELECT 3;GET user:5";
    assert_fails(
        &store.kvctl(&format!("restore {file} --match user:*")),
        4,
        "2 keys that the cluster has\n  user:",
    );
    assert!(
        store
            .restore(&format!("{file} --match user:* --keep-existing"))
            .contains("3 keys that the cluster has with")
    );
    assert_eq!(store.ask(all), "new b nil new e OK f");
    store.restore(&format!("{file} --match user:[13] --match o* --force"));
    assert_eq!(store.ask(all), "a b c d e OK f");
    printed(&store.fixture, &format!("backup file://{file}.object"));
    assert_fails(&store.kvctl(&format!("backup file://{file}.object")), 1, "it exists");
    let missing = text(&store.kvctl(&format!("restore file://{file}.missing --force")));
    assert_eq!(missing.matches("cannot read").count(), 1, "{missing}");
    assert_fails(&store.kvctl(&format!("restore file://{file}.object --match nobody")), 1, "no key matches");
    assert_fails(&store.kvctl(&format!("restore {file} --match * --users")), 2, "cannot be used with");
    assert_fails(&store.kvctl(&format!("restore {file} --match * --at latest")), 1, "is no archive");
}

#[test]
fn keys_that_clients_have_written_again_are_named_and_come_back_beside_the_new_ones() {
    let store = Store::start("");
    let file = store.path("backup");
    let names = store.path("names");
    let counters = |value| String::from_iter((0..25).map(|number| format!(";SET counter:{number} {value}")));
    store.ask(&format!("RPUSH queue a b;SET idle 1{}", counters(500)));
    printed(&store.fixture, &format!("backup {file}"));
    store.ask(&format!("FLUSHALL;RPUSH queue new{}", counters(1)));

    let report = reported(
        &store.fixture,
        &format!("restore {file} --match * --keep-existing --dry-run --left-out {names}"),
    );
    assert_eq!([&report["keys"], &report["left_out"]["that the cluster has"]], [1, 26]);
    assert_eq!(report["left_out_names"]["that the cluster has"].as_array().unwrap().len(), 20);
    let names = std::fs::read_to_string(names).unwrap();
    assert!(names.lines().count() == 26 && names.contains("0\texists\tqueue\n"), "{names}");
    let said = store.restore(&format!("{file} --match queue --force --dry-run"));
    assert!(said.contains("would replace 1 key that the cluster has\n  queue\n"), "{said}");
    assert_eq!(store.ask("DBSIZE;LRANGE queue 0 -1"), "26 new");

    assert_fails(&store.kvctl(&format!("restore {file} --match *")), 4, "and 6 more: --left-out");
    store.restore(&format!("{file} --match queue --prefix old:"));
    store.restore(&format!("{file} --database 5"));
    assert_eq!(store.ask("GET idle;LRANGE queue 0 -1;LRANGE old:queue 0 -1"), "1 new a b");
    assert_eq!(store.ask("SELECT 5;DBSIZE;GET counter:0"), "OK 27 500");
}

#[test]
fn keys_and_fields_that_have_expired_since_come_back_with_the_ttls_that_they_had() {
    let store = Store::start("");
    let file = store.path("backup");
    let (moment, deadline) = (store.moment(), 4_000_000_000_000_u64);
    store.ask(&format!("SET key 1 PXAT {deadline};HSET hash a 1 b 2;HPEXPIREAT hash {deadline} FIELDS 1 a"));
    printed(&store.fixture, &format!("backup {file}"));
    assert_fails(&store.kvctl(&format!("restore {file} --force --resume-ttls")), 2, "--resume-ttls=TIME");
    let tomorrow = moment + 86_400_000;
    assert_fails(&store.kvctl(&format!("restore {file} --force --resume-ttls={tomorrow}")), 2, "the future");
    // A day ago, both had a day more left than they have now.
    store.restore(&format!("{file} --prefix old: --resume-ttls={}", moment - 86_400_000));
    let times = store.ask("PEXPIRETIME old:key;HPEXPIRETIME old:hash FIELDS 2 a b");
    let times = Vec::from_iter(times.split(' ').map(|time| time.parse::<i64>().unwrap()));
    let hours_later = |time: i64| (time - deadline as i64 + 1_800_000) / 3_600_000;
    assert_eq!([hours_later(times[0]), hours_later(times[1]), times[2]], [24, 24, -1]);

    assert_fails(&store.kvctl(&format!("export {file}.rdb --for redis-7.0")), 1, "no TTLs of fields");
    assert!(store.kvctl(&format!("export {file}.rdb --for redis-7.0 --skip-others")).status.success());
    store.ask("ACL SETUSER app on >secret;FLUSHALL");
    assert_fails(&store.kvctl(&format!("restore {file} --users")), 1, "the source has no users");
}

#[test]
fn restored_users_never_remove_the_password_of_a_cluster() {
    let old = Store::start("");
    let [follows_conf, nopass] = ["follows-conf", "nopass"].map(|name| old.path(name));
    old.ask("SET k v;ACL SETUSER app on >secret +ping");
    printed(&old.fixture, &format!("backup {follows_conf}"));
    old.ask("ACL SETUSER default on nopass");
    printed(&old.fixture, &format!("backup {nopass}"));

    let refusal = "nothing is written, because the cluster has a password";
    let configured = Store::start("password=adminpw\n");
    for flags in ["--users", "--users --force", "--users --dry-run"] {
        assert_fails(&configured.kvctl(&format!("restore {nopass} {flags}")), 1, refusal);
    }
    assert_eq!(configured.ask("AUTH adminpw;DBSIZE;ACL USERS"), "OK 0 default");
    configured.restore(&format!("{follows_conf} --users"));
    assert!(configured.ask("GET k").starts_with("-NOAUTH"));
    assert_eq!(configured.ask("AUTH adminpw;GET k;AUTH app secret"), "OK v OK");

    old.ask("ACL SETUSER default >commanded");
    for file in [&follows_conf, &nopass] {
        let mut restore = Command::new(kvctl_path());
        restore
            .arg("-f")
            .arg(old.fixture.conf())
            .args(["restore", file, "--users", "--force", "--user", "default"]);
        assert_fails(&restore.env("KVCTL_PASSWORD", "commanded").output().unwrap(), 1, refusal);
    }
    assert!(old.ask("GET k").starts_with("-NOAUTH"));
}

#[test]
fn a_restore_closes_the_cluster_as_its_source_was_and_outlasts_its_own_login() {
    let old = Store::start("cluster_secret=the secret of the old cluster\n");
    let file = old.path("backup");
    old.ask("SET salary 100;ACL SETUSER admin on >own ~* +@all;ACL SETUSER default off");
    printed(&old.fixture, &format!("backup {file}"));

    for login in [&[][..], &["--user", "default"]] {
        let new = Store::start(if login.is_empty() { "" } else { "password=configured\n" });
        if login.is_empty() {
            assert_fails(&new.kvctl(&format!("restore {file} --match *")), 1, "--no-users");
        }
        new.restore(&format!("{file} --dry-run"));
        let mut stranger = BufReader::new(TcpStream::connect(format!("{}:11010", new.host)).unwrap());
        let mut ask_stranger = |command: &str| {
            let mut reply = String::new();
            // The restore may close the connection.
            drop(write!(stranger.get_mut(), "{command}\r\n").and_then(|()| stranger.read_line(&mut reply)));
            reply
        };
        ask_stranger("PING");
        let mut restore = Command::new(kvctl_path());
        restore.args(["-e", &format!("{}:11000", new.host), "restore", &file]).args(login);
        restore.envs(login.first().map(|_| ("KVCTL_PASSWORD", "configured")));
        assert_fails(&restore.output().unwrap(), 0, "restored 2 users");
        assert!(new.ask("GET salary").starts_with("-NOAUTH"));
        assert!(!ask_stranger("GET salary").starts_with('$'));
        assert_eq!(new.ask("AUTH admin own;GET salary;ACL USERS"), "OK 100 admin default");
    }

    let open = Store::start("");
    open.restore(&format!("{file} --no-users"));
    assert_eq!(open.ask("GET salary;ACL USERS"), "100 default");
}

#[test]
fn a_dry_run_exits_as_the_restore_does() {
    let store = Store::start("");
    let file = store.path("backup");
    store.ask("SET key old");
    printed(&store.fixture, &format!("backup {file}"));
    store.ask("SET key new");
    for flags in [" --dry-run", ""] {
        assert_fails(&store.kvctl(&format!("restore {file} --match *{flags}")), 4, "keeps its own value");
    }
}

#[test]
fn verify_fails_after_the_loss_of_a_base_until_that_is_accepted() {
    let folder = tempfile::tempdir().unwrap();
    let archive = folder.path().to_str().unwrap();
    let mut store = Store::archiving(archive, "old");
    store.ask("SET a 1");
    await_archive(&store, archive, 1);
    store.ask("SET a 2");
    printed(&store.fixture, "archive base");
    store.ask("SET a 3");
    await_archive(&store, archive, 1);
    store.node = None;
    printed(&store.fixture, &format!("archive verify {archive}"));
    std::fs::remove_file(&objects(folder.path(), "/base/")[0]).unwrap();
    assert_fails(&store.kvctl(&format!("archive verify {archive}")), 1, "is missing, and was not pruned");
    printed(&store.fixture, &format!("archive accept {archive}"));
    printed(&store.fixture, &format!("archive verify {archive}"));
}

#[test]
fn a_value_in_a_pipe_cannot_pass_for_another_key() {
    let store = Store::start("");
    store.ask(r#"SET users kept;SET draft:1 "a\nusers\tb";SET "draft:\\\n" "(no such key)""#);
    let stdout = |arguments: &str| String::from_utf8(store.kvctl(arguments).stdout).unwrap();
    assert_eq!(stdout("scan draft:"), "draft:1\ta\\nusers\\tb\ndraft:\\\\\\n\t(no such key)\n");
    assert_eq!(stdout("get draft:1"), "a\nusers\tb\n");
    let batch = store.path("batch");
    std::fs::write(&batch, "get draft:1\nget \"draft:\\\\\\n\"\nget missing\n").unwrap();
    assert_eq!(stdout(&format!("batch {batch}")), "a\\nusers\\tb\n\\x28no such key)\n(no such key)\n");
    let keys = stdout("scan draft: --keys-only");
    assert_eq!(stdout(&format!("delete --escaped {}", keys.trim().replace('\n', " "))), "2\n");
    assert_eq!(store.ask("KEYS *"), "users");
}

#[test]
fn a_file_that_is_too_long_for_a_cursor_is_not_sent() {
    let store = Store::start("");
    let file = store.path("cursor");
    std::fs::write(&file, vec![b'1'; 2 << 20]).unwrap();
    assert_fails(&store.kvctl(&format!("changes --cursor-file {file}")), 1, "too long for a cursor");
}

#[test]
fn match_evicts_no_key() {
    let store = Store::start("");
    let file = store.path("backup");
    store.ask("SETRANGE old 600000 x");
    printed(&store.fixture, &format!("backup {file}"));
    store.ask("FLUSHALL;SETRANGE new 600000 x;CONFIG SET maxmemory 1mb maxmemory-policy allkeys-lru");
    for flags in ["", " --force"] {
        assert_fails(&store.kvctl(&format!("restore {file} --match *{flags}")), 1, "keys could be evicted");
    }
    let whole = format!("{file} --force --no-settings");
    assert_fails(&store.kvctl(&format!("restore {whole}")), 1, "do not fit into max_memory");
    assert_eq!(store.ask("EXISTS old;EXISTS new"), "0 1");
    store.restore(&format!("{whole} --evict"));
    assert_eq!(store.ask("EXISTS old;EXISTS new"), "1 0");
    store.ask("FLUSHALL;SETRANGE new 600000 x;CONFIG SET maxmemory 2mb");
    store.restore(&format!("{file} --match *"));
    assert_eq!(store.ask("EXISTS old new"), "2");
}

#[test]
fn the_log_of_a_stopped_node_gives_the_state_before_a_flush() {
    let mut store = Store::start("snapshot_log_bytes=64KiB\n");
    store.ask("SET a 1");
    let too_early = store.moment();
    assert!(store.fixture.kvctl(&["put", "large", &"v".repeat(70_000)]).status.success());
    // The log names the snapshot with the first write after it.
    wait_until("a snapshot is taken", || {
        store.ask("DEL large");
        reported(&store.fixture, "status")["nodes"][0]["snapshot_index"].as_u64().unwrap() > 0
    });
    store.ask("SET a 2");
    let moment = store.moment();
    store.ask("SET a 3;FLUSHALL;SET b 4");
    store.node = None;
    let backup = |arguments: &[&str]| {
        let mut command = Command::new(server_path());
        command.args(["backup", "--data"]).arg(store.fixture.data()).args(arguments).output().unwrap()
    };
    let value_of_a = |arguments: &[&str]| {
        let output = backup(&[arguments, &["-"]].concat());
        assert!(output.status.success(), "{}", text(&output));
        let file = String::from_utf8(output.stdout).unwrap();
        file.split_once("\r\na\r\n$1\r\n").map(|(_, rest)| rest[..1].to_owned())
    };
    let listed = text(&backup(&[]));
    let flush = listed.lines().find(|line| line.starts_with("flush:    FLUSHALL at ")).expect(&listed);
    let revision = flush.split(' ').skip_while(|word| *word != "--at-revision").nth(1).unwrap();
    assert_eq!(value_of_a(&["--at-revision", revision]).as_deref(), Some("3"));
    assert_eq!(value_of_a(&["--before", &moment.to_string()]).as_deref(), Some("2"));
    assert_eq!(value_of_a(&["--before", "latest"]), None);

    let refused = backup(&["--before", &too_early.to_string(), "-"]);
    assert_fails(&refused, 1, "a snapshot has replaced");
    assert!(value_of_a(&["--before", text(&refused).split_whitespace().last().unwrap()]).is_some());
    assert_fails(&backup(&["--at-revision", "1", "-"]), 1, "the log has the revisions");
    assert_fails(&backup(&["--before", "2026-12-29 14:30", "-"]), 2, "it has no time zone");
}

#[test]
fn an_archive_gives_its_moments_back_and_damage_is_refused_before_the_first_write() {
    let folder = tempfile::tempdir().unwrap();
    let archive = folder.path().to_str().unwrap();
    let mut old = Store::archiving(archive, "old");
    old.ask("SET a 1");
    await_archive(&old, archive, 1);
    old.ask("RPUSH list x y;CONFIG SET slowlog-max-len 5");
    // The moment is the time of this very write, so the key has its whole TTL then.
    let replies = old.ask("MULTI;SET short 1 PX 1500;PEXPIRETIME short;EXEC");
    let deadline: u64 = replies.rsplit(' ').next().unwrap().parse().unwrap();
    let moment = deadline - 1500;
    wait_until("the key has expired", || old.ask("EXISTS short") == "0");
    old.ask("SET a 2;FLUSHALL;SET b 3");
    await_archive(&old, archive, 1);
    old.node = None;
    let flush = &reported(&old.fixture, &format!("archive list {archive}"))["clusters"][0]["flushes"][0];
    let revision = flush["revision"].as_u64().unwrap() - 1;
    let listed = printed(&old.fixture, &format!("archive list {archive}"));
    assert!(listed.contains("FLUSHALL") && listed.contains(&format!("--at-revision {revision}")), "{listed}");
    assert!(printed(&old.fixture, &format!("archive verify {archive}")).contains("problems: 0"));

    let new = Store::start("");
    let all = "MGET a b;LRANGE list 0 -1;CONFIG GET slowlog-max-len;FLUSHALL";
    wait_until("all clocks are past the expiry", || {
        new.moment().min(UNIX_EPOCH.elapsed().unwrap().as_millis() as u64) > deadline
    });
    assert!(new.restore(&format!("{archive} --at {moment}")).contains("1 key with an expired TTL"));
    assert_eq!(new.ask(all), "1 nil x y slowlog-max-len 5 OK");
    assert_fails(&new.kvctl(&format!("restore {archive} --at {moment} --match short")), 1, "have expired");
    let resumed =
        reported(&new.fixture, &format!("restore {archive} --at {moment} --match short --resume-ttls"));
    assert_eq!(resumed["keys"], 1);
    new.ask("FLUSHALL");
    new.restore(&format!("{archive} --at-revision {revision}"));
    assert_eq!(new.ask(all), "2 nil x y slowlog-max-len 5 OK");
    new.restore(&format!("{archive} --at latest"));
    assert_eq!(new.ask(all), "nil 3 slowlog-max-len 5 OK");
    for (flags, error) in [
        ("", "An archive needs --at"),
        (" --at 2020-01-01T00:00Z", "is before the archive. Its first moment is"),
        (" --at 2200-01-01T00:00Z", "is after the end of the archive. Its last moment is"),
        (" --at-revision 99999", "has no revision 99999"),
        (" --at-revision 3,4", "several revisions of shard 0"),
        (" --at latest --cluster 7", "has no cluster 0000000000000007"),
    ] {
        assert_fails(&new.kvctl(&format!("restore {archive}{flags}")), 1, error);
    }

    for part in [".flush", "/base/"] {
        let object = objects(folder.path(), part).remove(0);
        flip_a_bit(&object);
        let name = object.file_name().unwrap().to_str().unwrap();
        assert_fails(&new.kvctl(&format!("restore {archive} --at latest")), 1, name);
        assert_fails(&new.kvctl(&format!("archive verify {archive}")), 1, name);
        assert_eq!(new.kvctl(&format!("archive list {archive}")).status.success(), part != ".flush");
        assert_eq!(new.ask("DBSIZE"), "0");
        flip_a_bit(&object);
    }

    // The writes after a missing object are not dropped in silence.
    let flushing = objects(folder.path(), ".flush").remove(0);
    let stranded = flushing.with_file_name(format!("{0:020}-{0:020}-{1}", revision + 100, moment + 600_000));
    std::fs::write(&stranded, "only its name is read").unwrap();
    assert_fails(&new.kvctl(&format!("restore {archive} --at latest")), 1, "To accept their loss");
    assert!(printed(&old.fixture, &format!("archive list {archive}")).contains("no base"));
    std::fs::remove_file(&stranded).unwrap();

    // A newer base that is damaged leaves the older one and the log.
    let base = objects(folder.path(), "/base/").pop().unwrap();
    std::fs::write(base.with_file_name(format!("{revision:020}-{moment}")), "no snapshot").unwrap();
    assert!(new.restore(&format!("{archive} --at latest")).contains("The base before it is used"));
    assert_eq!(new.ask(all), "nil 3 slowlog-max-len 5 OK");

    let other = Store::archiving(archive, "other");
    other.ask("SET c 1");
    await_archive(&other, archive, 1);
    let asked = new.kvctl(&format!("restore {archive} --at latest"));
    assert_fails(&asked, 1, "has several clusters");
    let first =
        text(&asked).split_whitespace().skip_while(|word| *word != "--cluster").nth(1).unwrap().to_owned();
    new.restore(&format!("{archive} --at latest --cluster {first}"));
    assert_eq!(new.ask("MGET b c"), "3 nil");
}

#[test]
fn each_slot_comes_from_one_shard_wherever_their_archives_end() {
    let folder = tempfile::tempdir().unwrap();
    let archive = folder.path().to_str().unwrap();
    let mut first = Store::archiving(archive, "first");
    let mut second = Store::archiving(archive, "second");
    // `b` and `f` are in the lower half of the slots, and `a` and `d` in the upper one.
    let fill = |store: &Store, value| {
        store.ask(&["a", "b", "d", "f"].map(|key| format!("SET {key} {value}")).join(";"))
    };
    fill(&first, 1);
    await_archive(&first, archive, 2);
    let alone = first.moment();
    await_archive(&first, archive, 2);
    printed(&first.fixture, "shard enable");
    printed(&first.fixture, &format!("shard add {}:11000", second.host));
    fill(&first, 2);
    await_archive(&first, archive, 2);
    let before_the_move = contents(folder.path());
    printed(&first.fixture, "shard rebalance");
    fill(&first, 3);
    let moved = first.moment();
    await_archive(&first, archive, 2);
    first.node = None;
    second.node = None;

    let new = Store::start("");
    let restored = |moment: &str| {
        new.restore(&format!("{archive} --at {moment}"));
        new.ask("MGET a b d f;DBSIZE;FLUSHALL")
    };
    assert_eq!(restored(&alone.to_string()), "1 1 1 1 4 OK");
    assert_eq!(restored(&moved.to_string()), "3 3 3 3 4 OK");
    let at_the_end = contents(folder.path());
    for (shard, expected) in [("/0/", "3 2 3 2 4 OK"), ("/1/", "2 3 2 3 4 OK")] {
        objects(folder.path(), "").iter().for_each(|path| std::fs::remove_file(path).unwrap());
        let is_early = |(path, _): &&(PathBuf, Vec<u8>)| path.to_str().unwrap().contains(shard);
        let mixed =
            before_the_move.iter().filter(is_early).chain(at_the_end.iter().filter(|it| !is_early(it)));
        mixed.for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap());
        assert_eq!(restored("latest"), expected, "the archive of {shard} ends before the move");
        let refused = new.kvctl(&format!("restore {archive} --at {moved}"));
        assert_fails(&refused, 1, &format!("after the end of the archive of shard {}", &shard[1..2]));
    }
}

#[test]
fn an_operator_orders_a_base_prunes_before_it_and_removes_a_timeline() {
    let folder = tempfile::tempdir().unwrap();
    let archive = folder.path().to_str().unwrap();
    let mut old = Store::archiving(archive, "old");
    await_archive(&old, archive, 1);
    old.ask("SET a 1");
    let revision = &reported(&old.fixture, "archive base")["bases"][0]["revision"];
    old.node = None;
    let bases = || objects(folder.path(), "/base/");
    assert!(bases()[1].to_str().unwrap().contains(&format!("/base/{:020}-", revision.as_u64().unwrap())));
    assert_eq!(reported(&old.fixture, "archive prune")["objects"], 0);
    flip_a_bit(&bases()[1]);
    assert_fails(
        &old.kvctl("archive prune --retention 1ms --dry-run"),
        1,
        "not all objects would be removed",
    );
    flip_a_bit(&bases()[1]);
    printed(&old.fixture, "archive prune --retention 1ms --dry-run");
    assert_eq!(bases().len(), 2);
    printed(&old.fixture, "archive prune --retention 1ms");
    assert_eq!(bases().len(), 1);

    let listed = reported(&old.fixture, &format!("archive list {archive}"));
    let own = listed["clusters"][0]["shards"][0]["ranges"][0]["timeline"].as_str().unwrap();
    let other = format!("1000000000000{}", &own[13..]);
    let stray = PathBuf::from(bases()[0].to_str().unwrap().replace(own, &other));
    std::fs::create_dir_all(stray.parent().unwrap()).unwrap();
    std::fs::write(&stray, "").unwrap();
    assert_eq!(old.kvctl(&format!("archive prune --timeline {own}")).status.code(), Some(1));
    assert_fails(&old.kvctl(&format!("archive prune --resolve {own}")), 1, "has no fork");
    assert_eq!(reported(&old.fixture, &format!("archive prune --timeline {other}"))["objects"], 1);

    let new = Store::start("");
    assert_fails(&new.kvctl(&format!("archive prune {archive}")), 2, "--retention");
    assert_fails(&new.kvctl("archive base"), 1, "lack the setting `archive`");
    assert_fails(
        &new.kvctl(&format!("restore {archive} --at latest --timeline {other}")),
        1,
        "has no timeline",
    );
    new.restore(&format!("{archive} --at latest --timeline {own}"));
    assert_eq!(new.ask("GET a"), "1");
}

#[test]
fn latest_needs_a_timeline_after_an_older_copy_has_run_in_place_of_the_original() {
    let folder = tempfile::tempdir().unwrap();
    let archive = folder.path().to_str().unwrap();
    let mut store = Store::archiving(archive, "old");
    await_archive(&store, archive, 1);
    store.node = None;
    let image = store.path("image");
    assert!(Command::new("cp").arg("-a").arg(store.fixture.data()).arg(&image).status().unwrap().success());
    let run_as = |store: &mut Store, owner: &str| {
        store.node = Some(start_node(&store.fixture));
        store.ask(&format!("SET owner {owner}"));
        await_archive(store, archive, 1);
        store.node = None;
    };
    run_as(&mut store, "production");
    std::fs::remove_dir_all(store.fixture.data()).unwrap();
    std::fs::rename(image, store.fixture.data()).unwrap();
    run_as(&mut store, "staging");

    let new = Store::start("");
    let refused = new.kvctl(&format!("restore {archive} --at latest"));
    assert_fails(&refused, 1, "several timelines");
    let refusal = text(&refused);
    let ids = refusal.lines().filter_map(|line| line.strip_prefix("  --timeline ")?.split(' ').next());
    let owner = |id: &str| {
        new.restore(&format!("{archive} --at latest --timeline {id} --force"));
        new.ask("GET owner")
    };
    assert_eq!(Vec::from_iter(ids.map(owner)), ["production", "staging"]);
}

/// Release 0.4.0 has written the objects. They stay as they are when the format changes.
#[test]
fn an_archive_of_format_1_is_restored() {
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/programs/archive-1");
    let store = Store::start("");
    printed(&store.fixture, &format!("archive verify {archive}"));
    store.restore(&format!("{archive} --at 1798525879694"));
    assert_eq!(store.ask("GET name;STRLEN long;HMGET hash a b c;LRANGE list 0 -1"), "log 400 1 2 3 x y z");
    assert_eq!(store.ask("ZSCORE sorted m;SMEMBERS set;XRANGE stream - +"), "1.5 e 1-1 f v");
    assert_eq!(store.ask("PEXPIRETIME expiring;SELECT 3;GET other"), "32503680000000 OK three");
    assert_eq!(store.ask("CONFIG GET maxmemory-policy"), "maxmemory-policy allkeys-lru");
    store.ask("FLUSHALL");
    store.restore(&format!("{archive} --at latest"));
    assert_eq!(store.ask("DBSIZE;GET name"), "1 after");
}

#[test]
fn prune_keeps_the_last_moments_of_an_archive_that_ended_long_ago() {
    let store = Store::start("");
    let archive = store.path("archive");
    let original = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/programs/archive-1");
    assert!(Command::new("cp").args(["-r", original, &archive]).status().unwrap().success());
    let base = objects(Path::new(&archive), "/base/").remove(0);
    std::fs::copy(&base, base.with_file_name("00000000000000000016-1798525883000")).unwrap();
    let before = contents(Path::new(&archive));
    assert_eq!(reported(&store.fixture, &format!("archive prune {archive} --retention 1h"))["objects"], 0);
    assert_eq!(contents(Path::new(&archive)), before);
}

#[test]
fn the_files_of_one_shard_are_not_taken_for_the_whole_store() {
    let folder = tempfile::tempdir().unwrap();
    let [rdb, backup, names] =
        ["dump.rdb", "backup", "names"].map(|name| folder.path().join(name).to_str().unwrap().to_owned());
    let mut first = Store::start(&format!("rdb_file={rdb}\nrdb_save=3600 1\n"));
    let second = Store::start("cluster=second\n");
    // The slot of `a` is 15495.
    for command in ["shard enable", &format!("shard add {}:11000", second.host), "shard move 15495 --to 1"] {
        printed(&first.fixture, command);
    }
    assert_eq!(first.ask("SET a 1;SET b 2"), "OK OK");
    let mut node = first.node.take().unwrap();
    node.signal("TERM");
    assert!(node.0.wait().unwrap().success());
    let mut command = Command::new(server_path());
    assert!(
        command
            .args(["backup", &backup, "--data"])
            .arg(first.fixture.data())
            .output()
            .unwrap()
            .status
            .success()
    );

    let new = Store::start("");
    for (load, reason) in
        [(format!("restore {backup}"), "lacks slots 15495"), (format!("import {rdb}"), "a part of the keys")]
    {
        assert_fails(&new.kvctl(&load), 1, reason);
        assert_eq!(new.ask("DBSIZE"), "0");
        printed(&new.fixture, &format!("{load} --partial"));
        assert_eq!(new.ask("MGET a b;FLUSHALL"), "nil 2 OK");
    }
    printed(&new.fixture, &format!("restore {backup} --partial --left-out {names}"));
    assert_eq!(std::fs::metadata(&names).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn a_save_for_an_older_server_keeps_functions_and_the_ttls_of_fields() {
    for format in ["redis-6.2", "redis-7.0", "valkey-8.0"] {
        let folder = tempfile::tempdir().unwrap();
        let rdb = folder.path().join("dump.rdb").display().to_string();
        let store = Store::start(&format!("rdb_file={rdb}\nrdb_format={format}\n"));
        assert_eq!(store.ask("HSET hash field 1;SAVE"), "1 OK");
        assert!(std::fs::read(&rdb).unwrap().starts_with(b"REDIS0009"), "{format} can load the file");
        store.ask("FUNCTION LOAD \"#!lua name=l\\nredis.register_function('f', function() return 7 end)\"");
        assert_eq!(store.ask("HEXPIREAT hash 32503680000 FIELDS 1 field;SAVE"), "1 OK");
        assert_eq!(store.ask("FLUSHALL;FUNCTION FLUSH"), "OK OK");
        printed(&store.fixture, &format!("import {rdb}"));
        assert_eq!(store.ask("HEXPIRETIME hash FIELDS 1 field;FCALL f 0"), "32503680000 7", "{format}");
    }
}
