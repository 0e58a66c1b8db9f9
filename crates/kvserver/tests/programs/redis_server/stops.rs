//! The last save, and the commands on whose effect a script depends.

use std::sync::atomic::{AtomicU64, Ordering};

use super::*;

/// Sends `INCR orders` until a reply is no number, and keeps the last number.
fn order(port: u16, acknowledged: &AtomicU64) {
    let mut stream = BufReader::new(connect(port));
    let mut line = String::new();
    while stream.get_mut().write_all(b"INCR orders\r\n").and_then(|()| stream.read_line(&mut line)).is_ok() {
        let Some(count) = line.strip_prefix(':') else { return };
        acknowledged.fetch_max(count.trim_end().parse().unwrap(), Ordering::SeqCst);
        line.clear();
    }
}

/// Sends commands at once, and returns all replies when the connection has ended.
pub(super) fn pipeline(port: u16, commands: &str) -> String {
    let mut stream = connect(port);
    stream.write_all(commands.as_bytes()).unwrap();
    let mut replies = String::new();
    stream.read_to_string(&mut replies).unwrap();
    replies
}

impl Volume {
    /// Returns what a command replies at a new node that has imported the present RDB file.
    fn ask_copy(&self, words: &str) -> String {
        let copy = Volume::new();
        std::fs::copy(self.path("dump.rdb"), copy.path("dump.rdb")).unwrap();
        let _server = copy.start(&[]);
        copy.ask(words)
    }
}

#[test]
fn the_file_has_every_acknowledged_write_when_shutdown_returns_or_the_port_is_closed() {
    for is_signal in [false, true] {
        let volume = Volume::new();
        volume.write("dump.rdb", dump("k", 5000));
        let mut server = volume.start(&["--pidfile", "pid", "--unixsocket", "socket"]);
        let port = volume.ports.resp;
        let acknowledged = AtomicU64::new(0);
        let at_the_end = std::thread::scope(|scope| {
            (0..4).for_each(|_| drop(scope.spawn(|| order(port, &acknowledged))));
            wait_until("the writers", || acknowledged.load(Ordering::SeqCst) > 20);
            if is_signal {
                server.process.signal("TERM");
                wait_until("a closed port", || TcpStream::connect(("127.0.0.1", port)).is_err());
            } else {
                assert_eq!(pipeline(port, "SHUTDOWN\r\n"), "");
                assert!(!volume.path("pid").exists());
            }
            assert!(!volume.path("socket").exists());
            // As the next server would.
            volume.write("pid", "1\n");
            volume.write("socket", "");
            std::fs::read(volume.path("dump.rdb")).unwrap()
        });
        assert!(server.process.wait_for_end().success());
        assert!(volume.path("pid").exists() && volume.path("socket").exists());
        assert!(std::fs::read(volume.path("dump.rdb")).unwrap() == at_the_end);
        assert!(volume.ask_copy("get orders").parse::<u64>().unwrap() >= acknowledged.into_inner());
    }
}

#[test]
fn writes_that_a_failed_shutdown_has_held_are_executed_once() {
    let volume = Volume::new();
    let _server = volume.start(&["--appendonly", "yes"]);
    std::fs::create_dir(volume.path("dump.rdb.part")).unwrap();
    let port = volume.ports.resp;
    std::thread::scope(|scope| {
        let writer = scope
            .spawn(|| (1..=100).for_each(|count| assert_eq!(redis(port, "INCR n"), format!(":{count}"))));
        while !writer.is_finished() {
            assert!(redis(port, "SHUTDOWN").starts_with("-ERR Errors trying"));
        }
    });
}

#[test]
fn a_save_has_the_writes_before_it_in_its_pipeline_and_those_of_its_transaction() {
    let volume = Volume::new();
    let mut server = volume.start(&[]);
    let cases = [
        "SET k first-value\r\nSAVE\r\nQUIT\r\n",
        "SET k second-value\r\nBGSAVE\r\nQUIT\r\n",
        "MULTI\r\nBGSAVE\r\nSET k third-value\r\nEXEC\r\nQUIT\r\n",
    ];
    let has = |value: &str| {
        String::from_utf8_lossy(&std::fs::read(volume.path("dump.rdb")).unwrap()).contains(value)
    };
    for (commands, value) in cases.into_iter().zip(["first-value", "second-value", "third-value"]) {
        assert!(!pipeline(volume.ports.resp, commands).contains("ERR"));
        wait_until("the save", || volume.ask("info persistence").contains("rdb_bgsave_in_progress:0"));
        assert!(has(value), "{value}");
    }
    assert_eq!(pipeline(volume.ports.resp, "SET k last-value\r\nSHUTDOWN\r\n"), "+OK\r\n");
    assert!(has("last-value"));
    assert!(server.process.wait_for_end().success());
}

#[test]
fn commands_that_would_write_no_file_are_refused() {
    for (append_only, other, enabled) in [("yes", "no", 1), ("no", "yes", 0)] {
        let volume = Volume::new();
        volume.write("users.acl", "");
        let _server = volume.start(&["--appendonly", append_only, "--aclfile", "users.acl"]);
        assert!(volume.ask("bgrewriteaof").contains("use BGSAVE"));
        assert_eq!(volume.ask("config get appendonly"), format!("appendonly\n{append_only}"));
        assert!(volume.ask("info persistence").contains(&format!("aof_enabled:{enabled}")));
        assert_eq!(volume.ask(&format!("config set appendonly {append_only} dbfilename dump.rdb")), "OK");
        for change in [&format!("appendonly {other}"), "dbfilename DUMP.rdb", "dir /"] {
            assert!(volume.ask(&format!("config set {change}")).contains("immutable"), "{change}");
        }
        assert!(volume.ask("acl save").starts_with("ERR"));
    }
}
