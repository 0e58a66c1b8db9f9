//! Rules and what they come to. `tests/tests/system/redis.rs` compares the replies with those of
//! Redis.

use std::time::Duration;

use kv_protocol::command::{Program, Reply};

use super::*;
use crate::machine::tests::turns::turns_during;

const NOW: Duration = Duration::from_secs(1_700_000_000);
const NONE: DefaultChannels = DefaultChannels::None;

fn rules(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(|rule| rule.as_bytes().to_vec()).collect()
}

fn initial() -> Directory {
    Directory::read(None, &Password::default(), None).unwrap()
}

fn shown(users: &Directory, name: &str) -> String {
    String::from_utf8(users.user(name.as_bytes()).unwrap().describe(name.as_bytes())).unwrap()
}

/// What `ACL LIST` shows after some rules.
fn after(line: &str) -> String {
    let users =
        initial().change(b"u", &rules(line), NONE, NOW).unwrap_or_else(|error| panic!("{line}: {error}"));
    let again = Directory::read(Some(&users.record()), &Password::default(), None).unwrap();
    assert_eq!(shown(&users, "u"), shown(&again, "u"), "the log has another user");
    shown(&users, "u")
}

fn may(users: &Directory, line: &str) -> bool {
    may_in(users, 0, line)
}

fn may_in(users: &Directory, database: u8, line: &str) -> bool {
    users.user(b"u").unwrap().check(database, &&rules(line)[..]).is_ok()
}

#[test]
fn rules_are_shown_as_redis_shows_them() {
    for (line, expected) in [
        ("", "user u off sanitize-payload resetchannels -@all"),
        ("on nopass allkeys allchannels allcommands", "user u on nopass sanitize-payload ~* &* +@all"),
        (
            "~k* %R~r* %RW~b &c* +get +@read",
            "user u off sanitize-payload ~k* %R~r* ~b resetchannels &c* -@all +get +@read",
        ),
        ("%R~a %W~a", "user u off sanitize-payload ~a resetchannels -@all"),
        ("%RW~*", "user u off sanitize-payload ~* resetchannels -@all"),
        ("+GET -get +get", "user u off sanitize-payload resetchannels -@all +get"),
        ("+config|get -config", "user u off sanitize-payload resetchannels -@all -config"),
        ("+get +@all -@dangerous +keys", "user u off sanitize-payload resetchannels +@all -@dangerous +keys"),
        ("+lpush +select|0", "user u off sanitize-payload resetchannels -@all +lpush +select|0"),
        (
            "(+get ~x) (~y %R~z +set )",
            "user u off sanitize-payload resetchannels -@all (~x resetchannels -@all +get) (~y %R~z resetchannels -@all +set)",
        ),
        ("(+get ~x) clearselectors", "user u off sanitize-payload resetchannels -@all"),
        ("on ~a +get >p reset", "user u off sanitize-payload resetchannels -@all"),
        (">p >p nopass", "user u off nopass sanitize-payload resetchannels -@all"),
    ] {
        assert_eq!(after(line), expected, "{line}");
    }
    let hash = "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881";
    assert_eq!(after("nopass >x"), format!("user u off sanitize-payload #{hash} resetchannels -@all"));
    assert_eq!(after(&format!("#{hash} <x")), "user u off sanitize-payload resetchannels -@all");
}

#[test]
fn rules_of_redis_8_and_valkey_9_are_taken() {
    assert_eq!(after("alldbs +@all"), "user u off sanitize-payload resetchannels +@all");
    let newer = "+@all -hgetdel -vadd -commandlog|get -cluster|slot-stats -@json";
    assert_eq!(after(newer), format!("user u off sanitize-payload resetchannels {newer}"));
    let users = initial().change(b"u", &rules(&format!("~* {newer}")), NONE, NOW).unwrap();
    assert!(may(&users, "HGETEX h FIELDS 1 f") && !may(&users, "HGETDEL h FIELDS 1 f"));
}

#[test]
fn rules_for_databases_are_shown_as_valkey_shows_them() {
    for (line, expected) in [
        ("DB=3,1,01", "db=1,3 -@all"),
        ("db=1 db=2,99", "db=2,99 -@all"),
        ("resetdbs", "resetdbs -@all"),
        ("db=1 (resetdbs)", "db=1 -@all (resetchannels resetdbs -@all)"),
        ("(db=1 +get ~*)", "alldbs -@all (~* resetchannels db=1 -@all +get)"),
        // Without a limit, the user has the form that Redis shows and that 0.6.0 stores.
        ("db=1 alldbs (alldbs)", "-@all (resetchannels -@all)"),
        ("db=1 reset", "-@all"),
    ] {
        assert_eq!(after(line), format!("user u off sanitize-payload resetchannels {expected}"), "{line}");
    }
}

#[test]
fn wrong_rules_get_the_errors_of_redis_and_valkey() {
    for (line, expected) in [
        ("db= db=, db=1, db=,1 db=a db=1.0 db +get| +config|", "Syntax error"),
        ("db=-1 db=2147483648 db=99999999999999999999", "The provided database ID is out of range"),
        ("+get|a|b +get|| +|get -get| (+select|1|2)", "Unknown command or category name in ACL"),
        ("+config|get|a +config|get|", "Allowing first-arg of a subcommand is not supported"),
    ] {
        for rule in line.split(' ') {
            let error = initial().change(b"u", &rules(rule), NONE, NOW).unwrap_err();
            assert_eq!(error, format!("Error in ACL SETUSER modifier '{rule}': {expected}"));
        }
    }
}

#[test]
fn a_stored_user_with_a_first_argument_that_is_refused_can_be_read_and_changed() {
    let record = initial().change(b"u", &rules("+get|aab +echo"), NONE, NOW).unwrap().record();
    let record = replaced(&replaced(&record, "+get|aab", "+get|a|b"), "+echo", "+set|");
    let users = Directory::read(Some(&record), &Password::default(), None).unwrap();
    let users = users.change(b"u", &rules("on"), NONE, NOW).unwrap();
    assert_eq!(shown(&users, "u"), "user u on sanitize-payload resetchannels -@all +get|a|b +set|");
}

#[test]
fn a_command_needs_each_database_that_it_uses() {
    let users = initial().change(b"u", &rules("~* &* +@all db=1,2 (db=3 +get ~a)"), NONE, NOW).unwrap();
    let anywhere = "PING;SELECT 2;SELECT 99;SELECT x;SWAPDB 1 2;PUBLISH a b;CHANGES $;MULTI;SCRIPT FLUSH";
    let inside = "GET b;DBSIZE;SCAN 0;FLUSHDB;WATCH a;EVAL x 0;MOVE a 2;COPY a b;COPY a 0 DB 2 REPLACE;\
                  ONCE r 1 SET a 1;CLUSTER GETKEYSINSLOT 1 1;FUNCTION FLUSH";
    let nowhere = "SELECT 0;SELECT 3;FLUSHALL;SWAPDB 1 0;SWAPDB 0 1;MOVE a 0;COPY a b REPLACE DB 0;\
                   COPY a b DB 2 DB 0;ONCE r 1 MOVE a 0;ONCE r 1 FLUSHALL";
    for (lines, expected) in [(anywhere, [true; 3]), (inside, [false, true, false]), (nowhere, [false; 3])] {
        for line in lines.split(';') {
            assert_eq!([0, 1, 3].map(|database| may_in(&users, database, line)), expected, "{line}");
        }
    }
    assert!(may_in(&users, 3, "GET a") && !may_in(&users, 4, "GET a"));
}

#[test]
fn rules_for_databases_are_written_only_if_all_nodes_can_read_them() {
    let is_written = |line: &str, answer: Reply| {
        let is_written = std::cell::Cell::new(false);
        let run = |program: Program| {
            Ok(match (&program, program.calls().len()) {
                (Program::Single(_), _) => answer.clone(),
                (_, 2) => Reply::Array(vec![Reply::Array(vec![Reply::Integer(1)]), Reply::Null]),
                _ => {
                    is_written.set(true);
                    Reply::Array(vec![Reply::OK])
                }
            })
        };
        let others = initial().change(b"u", &rules(line), NONE, NOW).unwrap().record();
        assert_eq!(record::replace(run, &others, NOW).is_ok(), is_written.get());
        is_written.get()
    };
    let unknown = || Reply::Error("ERR unknown command".into());
    assert!(is_written("alldbs", unknown()) && is_written("(db=1)", Reply::OK));
    assert!(!is_written("(db=1)", unknown()) && !is_written("resetdbs", unknown()));
}

#[test]
fn errors_do_not_show_passwords() {
    let error = initial().change(b"u", &rules("<secret"), NONE, NOW).unwrap_err();
    assert!(!error.contains("secret") && error.contains("does not exist"), "{error}");
    assert!(
        initial().change(b"u", &rules("(+get"), NONE, NOW).unwrap_err().starts_with("Unmatched parenthesis")
    );
    assert!(initial().change(b"a b", &[], NONE, NOW).is_err());
}

#[test]
fn a_request_is_allowed_by_the_rules_of_one_set() {
    let users = initial()
        .change(b"u", &rules("+get +select|1 ~a* %R~r* (+set %W~w*) (+client|id)"), NONE, NOW)
        .unwrap();
    for (line, expected) in [
        ("GET a1", true),
        ("GET r1", true),
        ("GET w1", false),
        ("SET w1 x", true),
        ("SET w1 x GET", false),
        ("SET a1 x", false),
        ("SELECT 1", true),
        ("SELECT 2", false),
        ("CLIENT ID", true),
        ("CLIENT LIST", false),
        ("AUTH u x", true),
        ("DEL a1", false),
    ] {
        assert_eq!(may(&users, line), expected, "{line}");
    }
}

#[test]
fn the_default_user_has_the_password_of_the_conf_file_until_it_gets_another_one() {
    let read =
        |record: Option<&Bytes>, conf: &str| Directory::read(record, &Password::new(conf), None).unwrap();
    let users = read(None, "one");
    assert!(users.log_in(DEFAULT, b"one").is_some() && users.log_in(DEFAULT, b"two").is_none());
    let record = users.change(DEFAULT, &rules("-flushall"), NONE, NOW).unwrap().record();
    let changed = read(Some(&record), "two");
    assert!(changed.log_in(DEFAULT, b"two").is_some() && changed.log_in(DEFAULT, b"one").is_none());
    assert!(read(Some(&record), "").default_user().is_open());
    let record = changed.change(DEFAULT, &rules(">three"), NONE, NOW).unwrap().record();
    let own = read(Some(&record), "four");
    assert!(own.log_in(DEFAULT, b"three").is_some() && own.log_in(DEFAULT, b"two").is_some());
    assert!(own.log_in(DEFAULT, b"four").is_none());
    let record = own.change(DEFAULT, &rules("reset"), NONE, NOW).unwrap().unlock(NOW).unwrap().record();
    let unlocked = read(Some(&record), "four");
    assert!(unlocked.log_in(DEFAULT, b"two").is_some() && unlocked.default_user().is_free());
}

/// The users of a cluster whose configuration has had these passwords.
fn configured(passwords: &[&str]) -> Directory {
    let next = |users: Directory, it: &&str| users.configure(&hash(it.as_bytes()), None, true, NOW).unwrap();
    passwords.iter().fold(initial(), next)
}

/// The passwords among `a` to `d` with which `default` logs in at a node that has `conf`.
fn admitted(users: &Directory, conf: &str) -> String {
    let users = Directory::read(Some(&users.record()), &Password::new(conf), None).unwrap();
    "abcd".chars().filter(|it| users.log_in(DEFAULT, &[*it as u8]).is_some()).collect()
}

#[test]
fn a_recorded_password_counts_whatever_the_configuration_of_a_node_has() {
    let users = configured(&["a", "b"]);
    assert_eq!(["", "a", "b", "d"].map(|conf| admitted(&users, conf)), ["b"; 4]);
    assert!(!record::has_own_users(Some(&users.record())) && users.users().len() == 1);

    let commanded = users.change(DEFAULT, &rules("resetpass >c"), NONE, NOW).unwrap();
    assert!(record::has_own_users(Some(&commanded.record())));
    assert_eq!([admitted(&commanded, "b"), admitted(&commanded.unlock(NOW).unwrap(), "a")], ["c", "b"]);

    let opened = users.change(DEFAULT, &rules("nopass"), NONE, NOW).unwrap();
    assert_eq!(["", "a", "b"].map(|conf| admitted(&opened, conf)), ["abcd", "", "b"]);
}

#[test]
fn a_restore_keeps_the_configured_password_and_brings_no_replaced_one() {
    let commanded = |users: Directory, line| users.change(DEFAULT, &rules(line), NONE, NOW).unwrap();
    let restore = |own: Directory, backup: Directory| admitted(&own.replaced_by(&backup, NOW).unwrap(), "");
    assert_eq!(restore(configured(&["a", "b"]), configured(&["a"])), "b");
    assert_eq!(restore(configured(&["d"]), commanded(configured(&["a"]), ">b")), "d");
    assert_eq!(restore(configured(&["d"]), initial()), "d");
    assert_eq!(restore(configured(&["a"]), commanded(configured(&["a"]), "resetpass >c")), "c");
    assert_eq!(restore(initial(), configured(&["a"])), "a");
    let former = commanded(initial(), ">a >b");
    assert_eq!(restore(commanded(former.clone(), "<b"), former), "a");
}

#[test]
fn the_history_has_the_layout_of_a_user_that_cannot_log_in() {
    let record = configured(&["a", "b"]).record();
    let mut rest = &record[..];
    take_generation(&mut rest).unwrap();
    assert_eq!(take_count(&mut rest, MAX_USERS).unwrap(), 2);
    let Entry { name, user, .. } = Entry::take(&mut rest).unwrap();
    assert!(user.passwords().len() == 2 && !user.admits(&hash(b"b")));
    assert!(initial().change(&name, &[], NONE, NOW).is_err());
}

#[test]
fn a_user_that_is_off_or_deleted_cannot_log_in() {
    let users = initial().change(b"u", &rules("on >p"), NONE, NOW).unwrap();
    assert!(users.log_in(b"u", b"p").is_some() && users.log_in(b"u", b"q").is_none());
    assert!(users.change(b"u", &rules("off"), NONE, NOW).unwrap().log_in(b"u", b"p").is_none());
    let (without, count) = users.remove(&rules("u nobody"), NOW).unwrap();
    assert_eq!((count, without.log_in(b"u", b"p").is_none()), (1, true));
    assert!(users.remove(&rules("u default"), NOW).is_err());
    let another = without.change(b"u", &rules("on >p"), NONE, NOW).unwrap();
    assert!(!another.user(b"u").unwrap().is(users.user(b"u").unwrap()), "connections of the first one end");
}

#[test]
fn users_that_cannot_be_read_leave_no_rights() {
    let cache = Cache::default();
    let users = cache.directory(Some(Bytes::from_static(&[9, 9])), &Password::default());
    assert!(!users.default_user().is_open() && !users.default_user().is_free());
}

#[test]
fn rules_of_a_newer_release_are_kept() {
    let mut record = initial().change(b"u", &rules("+get"), NONE, NOW).unwrap().record().to_vec();
    let index = record.windows(4).position(|part| part == b"+get").unwrap();
    record[index + 1..index + 4].copy_from_slice(b"new");
    let users = Directory::read(Some(&record.into()), &Password::default(), None).unwrap();
    assert_eq!(shown(&users, "u"), "user u off sanitize-payload resetchannels -@all +new");
}

/// `record` with other rules in place of one, which are as long.
fn replaced(record: &Bytes, rule: &str, other: &str) -> Bytes {
    assert_eq!(rule.len(), other.len());
    let mut record = record.to_vec();
    let index = record.windows(rule.len()).position(|part| part == rule.as_bytes()).unwrap();
    record[index..index + rule.len()].copy_from_slice(other.as_bytes());
    record.into()
}

/// A command that has come meanwhile may have no subcommands.
#[test]
fn rules_of_an_older_release_can_be_read() {
    for line in ["-hset|x", "-get|x", "(-hset|x)"] {
        assert!(initial().change(b"u", &rules(line), NONE, NOW).is_err(), "{line}");
    }
    assert_eq!(
        after("+hset|x -xgroup|destroy"),
        "user u off sanitize-payload resetchannels -@all +hset|x -xgroup|destroy"
    );
    let record = initial().change(b"u", &rules("+@all -getdel"), NONE, NOW).unwrap().record();
    let record = replaced(&record, "-getdel", "-get|ab");
    let users = Directory::read(Some(&record), &Password::default(), None).unwrap();
    assert_eq!(shown(&users, "u"), "user u off sanitize-payload resetchannels +@all -get|ab");
}

#[test]
fn users_that_could_not_be_read_again_are_refused() {
    // The rule that is kept is longer than the one of the request.
    let selector = [&b"(~"[..], &vec![b'k'; MAX_RULE_BYTES - 8][..], b")"].concat();
    assert!(initial().change(b"u", &[selector], NONE, NOW).unwrap_err().starts_with("too many rules"));
}

#[test]
fn users_that_cannot_be_read_are_not_replaced() {
    let written = std::cell::RefCell::new(Vec::new());
    let run = |program: Program| {
        Ok(match program.calls() {
            [_, _] => {
                let record = Reply::Bulk(Bytes::from_static(&[9, 9]));
                Reply::Array(vec![Reply::Array(vec![Reply::Integer(1)]), record])
            }
            calls => {
                written.borrow_mut().push(calls[0].words[2].clone());
                Reply::Array(vec![Reply::OK])
            }
        })
    };
    let edit = |users: &Directory| Ok((Some(users.unlock(NOW)?), ()));
    let error = record::change(run, &Password::default(), None, edit).unwrap_err().to_string();
    assert!(error.starts_with("the users cannot be read"), "{error}");
    let error = record::unlock(run, false, NOW).unwrap_err().to_string();
    assert!(error.contains("--delete-unreadable"), "{error}");
    assert!(written.borrow().is_empty());
    record::unlock(run, true, NOW).unwrap();
    let users = Directory::read(written.borrow().first(), &Password::default(), None).unwrap();
    assert!(users.default_user().is_free() && users.default_user().is_open());
}

#[test]
fn a_category_takes_the_place_of_earlier_rules() {
    let users = initial().change(b"u", &rules("+select|0 +echo -@connection"), NONE, NOW).unwrap();
    assert!(!may(&users, "SELECT 0") && !may(&users, "ECHO x"));
}

#[test]
fn the_command_behind_once_needs_its_own_rights() {
    let users = initial().change(b"u", &rules("on +once +incr ~request:* ~n"), NONE, NOW).unwrap();
    assert!(may(&users, "ONCE request:1 10 INCR n"));
    assert!(!may(&users, "ONCE request:1 10 DEL n"), "another command");
    assert!(!may(&users, "ONCE request:1 10 INCR m"), "another key");
    assert!(!may(&users, "ONCE m 10 INCR n"), "a reply in another key");
    may(&users, &("ONCE request:1 10 ".repeat(40_000) + "INCR n"));
}

#[test]
fn the_check_of_many_keys_against_many_rules_yields() {
    let numbered =
        |prefix: &str, count| (0..count).map(|number| format!(" {prefix}{number}")).collect::<String>();
    let users =
        initial().change(b"u", &rules(&format!("+@all{} ~k*", numbered("~other", 1000))), NONE, NOW).unwrap();
    let line = format!("MGET{}", numbered("k", 500));
    let turns = turns_during(move || assert!(may(&users, &line)));
    assert!(turns >= 4, "{turns} turns");
}

#[test]
fn only_the_users_that_have_changed_are_parsed_again() {
    let add =
        |users: Directory, name: &str| users.change(name.as_bytes(), &rules("on +get"), NONE, NOW).unwrap();
    let cache = Cache::default();
    let before = ["a", "b", "c", "e", "f", "g", "h"].into_iter().fold(initial(), add);
    let before = cache.directory(Some(before.record()), &Password::new("one"));
    let changed = add(before.change(b"b", &rules("+set"), NONE, NOW).unwrap(), "ee");
    let changed = changed.remove(&rules("f"), NOW).unwrap().0;
    let after = cache.directory(Some(changed.record()), &Password::new("two"));
    let is_kept = |name: &&str| {
        Arc::ptr_eq(before.user(name.as_bytes()).unwrap(), after.user(name.as_bytes()).unwrap())
    };
    assert_eq!(
        Vec::from_iter(["a", "b", "c", "e", "g", "h"].into_iter().filter(is_kept)),
        ["a", "c", "e", "g", "h"]
    );
    assert_eq!(after.record(), changed.record());
    assert!(shown(&after, "b").ends_with("+get +set") && after.user(b"f").is_none());
    assert!(after.log_in(DEFAULT, b"two").is_some() && after.log_in(DEFAULT, b"one").is_none());
}

#[test]
fn the_leader_sends_all_users_only_if_they_have_changed() {
    let known = Arc::new(initial().change(b"u", &rules("on"), NONE, NOW).unwrap());
    let newest = |record: Bytes| {
        let whole_reads = std::cell::Cell::new(0);
        let run = |program: Program| {
            let is_whole = program.calls()[0].words.len() == 2;
            whole_reads.set(whole_reads.get() + u32::from(is_whole));
            Ok(Reply::Bulk(if is_whole { record.clone() } else { record.slice(..11) }))
        };
        let users = record::newest(run, &Password::default(), &known).unwrap();
        (users.users().len(), whole_reads.get())
    };
    assert_eq!(newest(known.record()), (2, 0));
    assert_eq!(newest(known.change(b"v", &[], NONE, NOW).unwrap().record()), (3, 1));
}
