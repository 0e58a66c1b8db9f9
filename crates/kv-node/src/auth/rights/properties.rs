//! For users with random rules, the peer port and [`Sight`] allow nothing that a Redis client of
//! the user could not do.

use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::sim::SplitMix64;
use kv_protocol::command::change::Scope;
use kv_protocol::command::load::{Content, Entry, Expiry};
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::{Call, Choice, Compare, Program, Read, Request, Test, Watched};
use kv_protocol::password::Password;

use super::Rights;
use kv_store::acl::{DefaultChannels, Directory, User, hash};
use kv_store::redis::renames::Renames;

const RULES: &str = "+@all +@all +@read +@write -@dangerous +get -get +set +scan -scan +keys -keys +dump \
    +select -select +select|1 +select|2 +acl|list +changes +get|a:1 ~* ~* ~a:* %R~b:* %W~b:* ~a:1 db=0 db=1 \
    db=0,2 db=1,2 resetdbs";
const RENAMES: [&str; 8] = ["", "", "", "", "scan ''", "scan '' keys x", "select ''", "get '' set y"];
const KEYS: [&str; 4] = ["a:1", "a:2", "b:1", "c"];

fn pick<'a>(random: &mut SplitMix64, all: &[&'a str]) -> &'a str {
    all[random.below(all.len() as u64) as usize]
}

/// Returns users of which `u` has random rules and selectors.
fn random_users(random: &mut SplitMix64) -> Directory {
    let rules = Vec::from_iter(RULES.split(' '));
    let change = |users: &Directory, rule: &str| {
        users.change(b"u", &[rule.into()], DefaultChannels::None, Duration::ZERO)
    };
    let mut users = kv_store::acl::record::parse(None, &Password::default()).unwrap();
    let mut all = vec!["on".to_owned(), ">pw".to_owned()];
    all.extend((0..6).map(|_| pick(random, &rules).to_owned()));
    for _ in 0..random.below(3) {
        all.push(format!("({})", [(); 3].map(|()| pick(random, &rules)).join(" ")));
    }
    for rule in all {
        // A pattern after `~*` is refused.
        users = change(&users, &rule).unwrap_or(users);
    }
    users
}

/// A Redis client that knows no new names of commands.
struct RedisClient<'a>(&'a User, &'a Renames);

impl RedisClient<'_> {
    /// Whether a new connection can select a database and run a command there.
    fn runs(&self, database: u8, line: &str) -> bool {
        let is_allowed = |database, line: &str| {
            let words = Vec::from_iter(line.split(' '));
            !self.1.hides(words[0]) && self.0.check(database, &&words[..]).is_ok()
        };
        (database == 0 || is_allowed(0, &format!("select {database}"))) && is_allowed(database, line)
    }

    fn lists(&self, database: u8) -> bool {
        self.runs(database, "scan 0") || self.runs(database, "keys *")
    }
}

#[test]
fn the_peer_port_and_listings_never_allow_more_than_the_redis_commands() {
    // How often a name was shown, a prefix watched, a backup allowed, and a command allowed.
    let mut granted = [0; 4];
    for seed in 0..400 {
        let mut random = SplitMix64::new(seed);
        let users = random_users(&mut random);
        let renames: Renames = pick(&mut random, &RENAMES).parse().unwrap();
        let user = users.user(b"u").unwrap();
        let redis = RedisClient(user, &renames);
        let rights = Rights::of(&users, &"u".into(), &hash(b"pw")).unwrap().without(renames.clone());
        let case = format!("seed {seed}: {}, {renames:?}", user.describe(b"u").escape_ascii());
        let sight = rights.sight();
        let backs_up = rights.check_backup().is_ok();
        granted[2] += u32::from(backs_up);
        for (database, name) in [0, 1, 2, DATABASES - 1].into_iter().flat_map(|it| KEYS.map(|key| (it, key)))
        {
            let case = format!("{case}, {name} in {database}");
            let key = Bytes::from(name);
            let runs = |command: &str| redis.runs(database, &command.replace('#', name));
            let allows = |program| rights.limit(program).is_ok();
            let call = |line: &str| Call {
                database,
                words: line.replace('#', name).split(' ').map(|word| word.to_owned().into()).collect(),
            };
            granted[0] += u32::from(sight.shows(database, &key));
            assert!(!sight.shows(database, &key) || redis.lists(database), "{case}");
            let reads_all = redis.lists(database) && runs("get #") && runs("dump #");
            assert!(!backs_up || reads_all, "{case}");
            for line in ["get #", "set # v", "del #", "scan 0", "move # 2", "copy # b:2 db 1", "flushall"] {
                granted[3] += u32::from(runs(line));
                assert_eq!(allows(Program::Single(call(line))), runs(line), "{case}: {line}");
            }
            let compare = Compare { database, key: key.clone(), test: Test::Exists };
            let choice = Choice::new(vec![compare], Vec::new(), Vec::new());
            assert_eq!(allows(Program::Choice(choice)), runs("get #"), "{case}");
            let watched = vec![Watched { database, key: key.clone(), revision: 1 }];
            assert_eq!(
                allows(Program::Transaction { watched, calls: Vec::new() }),
                runs("watch #"),
                "{case}"
            );
            let mut entry = Vec::new();
            Entry { database, key: &key, expiry: Expiry::Never, content: Content::String(b"v") }
                .put(&mut entry);
            for (line, same) in [("load 0 #", "set # v"), ("loadcheck # 1 0", "dump #")] {
                // The entry names its database, whichever the command has.
                let mut load = Call { database: 0, ..call(line) };
                load.words.push(entry.clone().into());
                assert_eq!(allows(Program::Single(load)), runs(same), "{case}: {line}");
            }
            for prefix in (0..=key.len()).map(|length| key.slice(..length)).filter(|_| database == 0) {
                let watches = rights.check_watch(&Scope { key: prefix.clone(), is_prefix: true }).is_ok();
                let scan = Read::Scan { prefix, after: None, limit: 1, values: true };
                let scans = rights.check_request(&Request::Read(scan)).is_ok();
                granted[1] += u32::from(watches);
                assert!(!(watches || scans) || (redis.lists(0) && runs("get #")), "{case}");
            }
        }
    }
    assert!(granted.iter().all(|count| *count > 0), "{granted:?}");
}

#[test]
fn a_name_is_shown_by_one_selector_with_its_database_its_pattern_and_a_command_that_reads() {
    let rules =
        ["+scan", "+select", "~public:*", "(+set ~secret:*)", "(db=1 +get %R~one:*)", "(+get %W~drop:*)"];
    let users = kv_store::acl::record::parse(None, &Password::default()).unwrap();
    let users = users.change(b"u", &rules.map(Vec::from), DefaultChannels::None, Duration::ZERO).unwrap();
    let sight = kv_store::acl::Sight::of(users.user(b"u").unwrap(), &Renames::default());
    let shown =
        |database| ["public:a", "secret:a", "one:a", "drop:a"].map(|it| sight.shows(database, it.as_bytes()));
    assert_eq!([shown(0), shown(1)], [[true, false, false, false], [true, false, true, false]]);
}
