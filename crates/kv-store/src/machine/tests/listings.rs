//! Commands that list or combine the elements of collections, or the registers of sketches.

use std::collections::BTreeSet;

use kv_protocol::command::{Program, Reply};

use super::Driver;
use super::effects::read;
use super::programs::{START, single};
use super::received::received;
use super::work::{commit, each};

#[test]
fn a_connection_gets_as_resp_what_others_get_as_objects_unless_it_is_long() {
    for (length, is_written) in [(0, true), (1, true), (600, true), (30_000, false)] {
        let mut driver = Driver::new();
        for (start, element) in [
            ("HSET h", "field# value#"),
            ("RPUSH l", "element#"),
            ("SADD s", "member#"),
            ("ZADD z", "#.25 member#"),
        ] {
            commit(&mut driver, format!("{start} {}", each(length, element)).trim_end());
        }
        let view = driver.machine.store().view();
        let lines = "HGETALL h,HKEYS h,HVALS h,LRANGE l 0 -1,SMEMBERS s,SINTER s s,SUNION s none,ZRANGE z 0 -1,\
            ZREVRANGE z 0 -1 WITHSCORES,ZRANGEBYSCORE z -inf +inf WITHSCORES";
        for line in lines.split(',') {
            let reply = read(&view, &Program::Received(received(line)), START).unwrap();
            assert_eq!(matches!(reply, Reply::Strings(..)), is_written, "{line} of {length}");
            let objects =
                if let Reply::Strings(shape, own) = reply { Reply::objects(shape, &own) } else { reply };
            assert!(Some(objects) == read(&view, &single(line), START), "{line} of {length}");
        }
    }
}

/// The lengths make sets that are packed, that are merged, and that are too long for a merge.
#[test]
fn an_intersection_has_the_members_of_all_its_sets() {
    let mut driver = Driver::new();
    let members = |step: usize| (0..6000).step_by(step).map(|number| format!("m{number}"));
    let steps = [1, 2, 3, 7, 30, 100];
    for step in steps {
        commit(&mut driver, &format!("SADD s{step} {}", Vec::from_iter(members(step)).join(" ")));
    }
    for [one, other, third] in steps.into_iter().flat_map(|one| steps.map(|other| [one, other, 2])) {
        let sets = [one, other, third].map(|step| BTreeSet::from_iter(members(step)));
        let expected = &(&sets[0] & &sets[1]) & &sets[2];
        let line = format!("SINTER s{one} s{other} s{third}");
        let Reply::Set(found) = commit(&mut driver, &line) else { panic!("{line}") };
        assert_eq!(found.len(), expected.len(), "{line}");
        assert!(expected.iter().all(|member| found.contains(&Reply::text(member))), "{line}");
    }
}

/// The sketches become dense on the way, and `PFCOUNT` remembers each estimate.
#[test]
fn a_sketch_is_the_same_however_many_elements_each_command_adds() {
    let mut driver = Driver::new();
    for first in (0..4000).step_by(200) {
        let elements = Vec::from_iter((first..first + 200).map(|number| format!("e{number}")));
        for (key, step) in [("one", 1), ("few", 5), ("all", 200)] {
            for some in elements.chunks(step) {
                commit(&mut driver, &format!("PFADD {key} {}", some.join(" ")));
            }
        }
        let [one, few, all] = ["one", "few", "all"].map(|key| commit(&mut driver, &format!("GET {key}")));
        assert!(one == few && few == all, "after {first} elements");
        let counts = ["PFCOUNT one", "PFCOUNT one", "PFCOUNT one none"].map(|line| commit(&mut driver, line));
        let Reply::Integer(count) = counts[2] else { panic!("{counts:?}") };
        assert!(counts.iter().all(|it| *it == counts[2]), "{counts:?}");
        assert!((count - first - 200).abs() <= (first + 200) / 30, "{count} of {}", first + 200);
    }
    assert_eq!(commit(&mut driver, "STRLEN one"), Reply::Integer(12304));
}
