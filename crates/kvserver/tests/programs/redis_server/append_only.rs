//! The import of append-only files. `tests/migration` has those of real servers under load.

use super::*;

const FLAGS: [&str; 2] = ["--appendonly", "yes"];
const MANIFEST: &str = "appendonlydir/appendonly.aof.manifest";

/// Encodes commands that are separated by `; `.
fn commands(text: &str) -> Vec<u8> {
    let command = |line: &str| {
        let words = line.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len()));
        format!("*{}\r\n{}", line.split(' ').count(), String::from_iter(words))
    };
    String::from_iter(text.split("; ").map(command)).into()
}

impl Volume {
    /// Writes a base, its increments and their manifest.
    fn write_log(&self, files: &[&[u8]]) {
        std::fs::create_dir_all(self.path("appendonlydir")).unwrap();
        let mut manifest = String::new();
        for (index, bytes) in files.iter().enumerate() {
            let (sequence, kind) = if index == 0 { (1, "base") } else { (index, "incr") };
            let name = format!("appendonly.aof.{sequence}.{kind}.aof");
            self.write(&format!("appendonlydir/{name}"), bytes);
            manifest += &format!("file {name} seq {sequence} type {}\n", &kind[..1]);
        }
        self.write(MANIFEST, manifest);
    }

    fn import(&self, arguments: &[&str]) -> Output {
        self.command(kvctl_path(), &["-f", "kvserver.conf", "import"]).args(arguments).output().unwrap()
    }
}

#[test]
fn nothing_expires_before_the_last_command_and_a_restart_imports_nothing() {
    let volume = Volume::new();
    volume.write("dump.rdb", dump("stale", 1));
    let first = commands("PEXPIREAT k0 1000; PEXPIREAT k1 1000; SELECT 1; SET relative v EX 9000");
    let second = commands("APPEND k0 w; APPEND k1 w; PERSIST k0; MULTI; DEL k0");
    volume.write_log(&[&dump("k", 2), &first, &second]);
    volume.assert_refused(&[], "set appendonly yes");
    volume.assert_refused(
        &["--appendonly", "yes", "--aof-load-truncated", "no"],
        "incomplete write at offset 87",
    );
    let server = volume.start(&FLAGS);
    assert_eq!([volume.ask("keys *"), volume.ask("append k0 x")], ["k0", "3"]);
    assert_eq!(volume.ask("-n 1 persist relative"), "1");
    drop(server);
    volume.start(&FLAGS).stop();
    let _server = volume.start(&FLAGS);
    assert_eq!(volume.ask("get k0"), "vwx");
}

#[test]
fn files_that_would_lose_writes_are_refused_with_the_place_and_stay_as_they_are() {
    let volume = Volume::new();
    let set = commands("SET k v");
    let base = dump("k", 1);
    let cases: [(&[&[u8]], &str); 6] = [
        (&[&base, &[&set, &b"\0"[..], &set].concat()], "1.incr.aof: it is damaged at offset 27"),
        (&[&base, &set[..9], &set], "at offset 0, and is not the last file"),
        (&[&base[..15], &set], "base.aof: it is cut: it ends at byte 15"),
        (&[&base, &commands("SET k v; NOTHING k")], "at offset 27, `NOTHING k` fails"),
        (&[&base, &commands("SELECT 20; SET k v")], "in databases from 16 on"),
        (&[&base, &commands("JSON.SET k $ 1; SWAPDB 0 1; FLUSHDB")], "module JSON"),
    ];
    for (files, expected) in cases {
        volume.write_log(files);
        let manifest = std::fs::read(volume.path(MANIFEST)).unwrap();
        volume.assert_refused(&FLAGS, expected);
        assert_eq!(std::fs::read(volume.path(MANIFEST)).unwrap(), manifest);
    }
    std::fs::remove_file(volume.path("appendonlydir/appendonly.aof.1.incr.aof")).unwrap();
    volume.assert_refused(&FLAGS, "1.incr.aof: No such file");
    std::fs::remove_file(volume.path(MANIFEST)).unwrap();
    volume.assert_refused(&FLAGS, "manifest is missing");
    volume.write_log(&[&base, &commands("SELECT 20; SET k v; FLUSHDB")]);
    volume.write("appendonly.aof", &set);
    volume.assert_refused(&FLAGS, "may have the newer keys");
    std::fs::remove_file(volume.path("appendonly.aof")).unwrap();
    let _server = volume.start(&FLAGS);
    assert_eq!(volume.ask("keys *"), "k0");
}

#[test]
fn an_import_that_has_written_a_part_of_the_keys_begins_again() {
    let volume = Volume::new();
    volume.write_log(&[&commands("INCR n; SET part 1")]);
    drop(volume.start(&FLAGS));
    // As a crash before the end of the import leaves them.
    volume.write("node-0/redis-ledger", "version 1\nimporting\n");
    volume.write_log(&[&commands("INCR n")]);
    let _server = volume.start(&FLAGS);
    assert_eq!([volume.ask("keys *"), volume.ask("get n")], ["n", "1"]);
}

#[test]
fn a_new_node_does_not_take_the_files_of_a_crashed_one_for_complete() {
    let volume = Volume::new();
    volume.write("appendonly.aof", commands("SET k old"));
    let server = volume.start(&FLAGS);
    // This writes a new base, and the node goes on.
    std::fs::create_dir(volume.path("dump.rdb.part")).unwrap();
    assert!(volume.ask("shutdown").starts_with("ERR Errors trying"));
    assert_eq!(volume.ask("set k new"), "OK");
    drop(server);
    std::fs::remove_dir_all(volume.path("node-0")).unwrap();
    volume.assert_refused(&FLAGS, "To take the older keys instead, rename");
    std::fs::rename(volume.path("appendonly.aof.before-moon"), volume.path("appendonly.aof")).unwrap();
    let _server = volume.start(&FLAGS);
    assert_eq!(volume.ask("get k"), "old");
}

#[test]
fn a_new_node_does_not_take_the_rdb_file_of_a_crashed_one_for_complete() {
    // Without a stop there is no base. After one, the base is equal to the RDB file.
    for has_stopped in [false, true] {
        let volume = Volume::new();
        volume.write("dump.rdb", dump("k", 1));
        if has_stopped {
            volume.start(&FLAGS).stop();
        }
        let server = volume.start(&FLAGS);
        assert_eq!(volume.ask("set k0 new"), "OK");
        drop(server);
        std::fs::remove_dir_all(volume.path("node-0")).unwrap();
        volume.assert_refused(&FLAGS, "To take the older keys instead, remove");
        std::fs::remove_file(volume.path(MANIFEST)).unwrap();
        let _server = volume.start(&FLAGS);
        assert_eq!(volume.ask("get k0"), "v");
    }
}

#[test]
fn a_restored_rdb_file_is_not_passed_over_for_its_age() {
    let volume = Volume::new();
    volume.write("backup", dump("k", 1));
    volume.start(&FLAGS).stop();
    std::fs::rename(volume.path("backup"), volume.path("dump.rdb")).unwrap();
    std::fs::remove_dir_all(volume.path("node-0")).unwrap();
    volume.assert_refused(&FLAGS, "which Redis has never loaded");
    std::fs::remove_dir_all(volume.path("appendonlydir")).unwrap();
    let _server = volume.start(&FLAGS);
    assert_eq!(volume.ask("get k0"), "v");
}

#[test]
fn kvctl_takes_a_directory_a_manifest_or_a_single_file_but_no_part() {
    let volume = Volume::new();
    let _server = volume.start(&["--appendfilename", "own"]);
    let increment = commands("APPEND k0 w; BF.ADD filter x");
    volume.write_log(&[&dump("k", 1), &increment]);
    volume.write("single", [dump("k", 1), increment].concat());
    assert_fails(&volume.import(&["appendonlydir/appendonly.aof.1.incr.aof"]), 1, "name their directory");
    for source in [".", "appendonlydir", MANIFEST, "single"] {
        assert_fails(&volume.import(&[source]), 1, "--skip-others leaves them out");
        assert_fails(&volume.import(&["--skip-others", source]), 0, "module BF");
        assert_eq!(volume.ask("getdel k0"), "vw");
    }
}

#[test]
fn a_renamed_command_is_replayed_under_both_names() {
    let volume = Volume::new();
    volume.write_log(&[&commands("SET a 1; put b 2")]);
    let _server = volume.start(&["--appendonly", "yes", "--rename-command", "SET", "PUT"]);
    assert_eq!(volume.ask("mget a b"), "1\n2");
}

impl Volume {
    /// Gives a file the date of a day in January 2001.
    fn set_day(&self, name: &str, day: u64) {
        let date = std::time::UNIX_EPOCH + Duration::from_secs((11_322 + day) * 86_400);
        std::fs::File::open(self.path(name)).unwrap().set_modified(date).unwrap();
    }
}

#[test]
fn a_newer_rdb_file_with_other_keys_is_a_choice_and_an_older_one_is_moved_aside() {
    let volume = Volume::new();
    let target = Volume::new();
    let _target = target.start(&[]);
    let import = || target.import(&["--force", volume.path("").to_str().unwrap()]);
    volume.write_log(&[&commands("SET k0 old"), b""]);
    volume.set_day("appendonlydir/appendonly.aof.1.base.aof", 2);
    volume.write("dump.rdb", dump("k", 1));
    volume.set_day("dump.rdb", 3);
    for output in [volume.server(&[]).output().unwrap(), volume.server(&FLAGS).output().unwrap(), import()] {
        assert_fails(&output, 1, "dump.rdb of 2001-01-03T00:00:00Z and ");
        assert_fails(&output, 1, "appendonly.aof* of 2001-01-02T00:00:00Z");
    }
    assert_eq!(target.ask("dbsize"), "0");

    volume.set_day("dump.rdb", 1);
    assert_fails(&import(), 0, "the older RDB file is left out");
    volume.write("dump.rdb.not-imported-1", "earlier");
    volume.write("appendonlydir/appendonly.aof.9.incr.aof", "not in the manifest");
    let server = volume.start(&FLAGS);
    assert_eq!(volume.ask("get k0"), "old");
    server.stop();
    let read = |name| std::fs::read(volume.path(name)).unwrap();
    assert_eq!(read("dump.rdb.not-imported-1"), b"earlier");
    assert_eq!(read("dump.rdb.not-imported-2"), dump("k", 1));
    assert_eq!(read("appendonlydir/appendonly.aof.9.incr.aof.not-imported-1"), b"not in the manifest");
}

#[test]
fn a_newer_rdb_file_with_the_same_keys_is_no_choice() {
    let volume = Volume::new();
    volume.write_log(&[&commands("SET k1 v; SET k0 v; SET gone v PXAT 1000"), b""]);
    volume.set_day("appendonlydir/appendonly.aof.1.base.aof", 1);
    volume.write("dump.rdb", dump("k", 2));
    let _server = volume.start(&FLAGS);
    assert_eq!(std::fs::read(volume.path("dump.rdb")).unwrap(), dump("k", 2));
}

#[test]
fn files_to_which_a_process_appends_are_neither_imported_nor_replaced() {
    let volume = Volume::new();
    volume.write_log(&[&commands("SET k v"), b""]);
    let increment = volume.path("appendonlydir/appendonly.aof.1.incr.aof");
    let append = || std::fs::File::options().append(true).open(&increment).unwrap();
    let writer = append();
    volume.assert_refused(&FLAGS, "still appends to");
    drop(writer);
    let _reader = std::fs::File::open(&increment).unwrap();
    let _server = volume.start(&FLAGS);
    let _writer = append();
    assert!(volume.ask("shutdown").starts_with("ERR Errors trying"));
    assert!(increment.exists());
}

#[test]
fn a_damaged_tail_is_left_out_if_it_is_shorter_than_the_setting() {
    let volume = Volume::new();
    let tail = [commands("MULTI; SET k lost"), vec![0; 8]].concat();
    volume.write_log(&[&dump("k", 1), &[commands("SET k v"), tail].concat()]);
    let flags = |bytes| {
        ["--appendonly", "yes", "--aof-load-truncated", "no", "--aof-load-corrupt-tail-max-size", bytes]
    };
    volume.assert_refused(&flags("8"), "`aof-load-corrupt-tail-max-size 9`");
    let _server = volume.start(&flags("9"));
    assert_eq!(volume.ask("mget k0 k"), "v\nv");
}
