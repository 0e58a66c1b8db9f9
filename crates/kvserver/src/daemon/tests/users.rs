//! Users in a cluster: all nodes know them, after a restart as well, and scripts have their rights.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};

use fiber_runtime::net::TcpStream;
use kv_protocol::command::since::DATABASE_RULES_SINCE;

use super::*;

/// A client of one node that shows replies as text.
struct Redis(BufReader<TcpStream>);

impl Redis {
    fn connect(port: u16) -> Redis {
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        Redis(BufReader::new(stream))
    }

    fn call(&mut self, words: &[&str]) -> String {
        let mut request = format!("*{}\r\n", words.len());
        words.iter().for_each(|word| request += &format!("${}\r\n{word}\r\n", word.len()));
        self.0.get_mut().write_all(request.as_bytes()).unwrap();
        self.reply()
    }

    fn reply(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        let line = line.trim_end().to_owned();
        match line.split_at_checked(1) {
            Some(("*", count)) => {
                let replies: Vec<String> = (0..count.parse().unwrap()).map(|_| self.reply()).collect();
                format!("[{}]", replies.join(", "))
            }
            Some(("$", length)) if length != "-1" => {
                let mut value = vec![0; length.parse::<usize>().unwrap() + 2];
                self.0.read_exact(&mut value).unwrap();
                String::from_utf8(value).unwrap().trim_end().to_owned()
            }
            _ => line,
        }
    }
}

fn cluster(count: usize) -> (Cluster, Vec<u16>) {
    let ports: Vec<u16> = (0..count).map(|_| free_address().port()).collect();
    let keys: Vec<(String, String)> =
        ports.iter().enumerate().map(|(id, port)| (format!("node{id}resp"), port.to_string())).collect();
    let settings: Vec<(&str, &str)> = keys.iter().map(|(key, value)| (&key[..], &value[..])).collect();
    (Cluster::prepare(count, &settings), ports)
}

#[test]
fn all_nodes_know_the_users_also_after_a_restart() {
    in_simulation(|| {
        let (mut cluster, ports) = cluster(3);
        (0..3).for_each(|id| cluster.restart(id));
        cluster.leader();
        let mut admin = Redis::connect(ports[0]);
        let rules = ["ACL", "SETUSER", "app", "on", ">secret", "~app:*", "+@all", "-@dangerous"];
        assert_eq!(admin.call(&rules), "+OK");
        for port in &ports {
            let mut app = Redis::connect(*port);
            assert_eq!(app.call(&["AUTH", "app", "secret"]), "+OK", "another node has made the user");
            assert_eq!(app.call(&["SET", "app:k", "v"]), "+OK");
            assert!(app.call(&["SET", "other", "v"]).starts_with("-NOPERM "));
            // The leader runs it, with the rights of this client.
            let script = "return redis.call('set', ARGV[1], 'w')";
            assert_eq!(app.call(&["EVAL", script, "0", "app:k"]), "+OK");
            let error = app.call(&["EVAL", script, "0", "other"]);
            assert!(error.contains("No permissions to access a key"), "{error}");
            let error = app.call(&["EVAL", "return redis.call('flushall')", "0"]);
            assert!(error.contains("User app has no permissions to run"), "{error}");
            let error = app.call(&["EVAL", "return redis.call('revision', ARGV[1])", "0", "other"]);
            assert!(error.contains("Unknown Redis command"), "{error}");
            let allowed = "return redis.acl_check_cmd('get', ARGV[1]) and 1 or 0";
            assert_eq!(app.call(&["EVAL", allowed, "0", "app:k"]), ":1");
            assert_eq!(app.call(&["EVAL", allowed, "0", "other"]), ":0");
            assert_eq!(app.call(&["MULTI"]), "+OK");
            assert_eq!(app.call(&["EVAL", script, "0", "other"]), "+QUEUED");
            assert!(app.call(&["EXEC"]).contains("No permissions to access a key"));
        }
        cluster.assert_equal_states();
        let mut temporary = Redis::connect(ports[1]);
        assert_eq!(admin.call(&["ACL", "SETUSER", "guest", "on", "nopass"]), "+OK");
        assert_eq!(temporary.call(&["AUTH", "guest", "any"]), "+OK");
        assert_eq!(admin.call(&["ACL", "DELUSER", "guest"]), ":1");
        assert_eq!(temporary.0.read(&mut [0]).unwrap(), 0, "another node has ended the connection");
        assert_eq!(admin.call(&["ACL", "SETUSER", "default", "off"]), "+OK");
        let leader = cluster.leader();
        cluster.stop(leader);
        cluster.restart(leader);
        let mut stranger = Redis::connect(ports[leader]);
        assert_eq!(stranger.call(&["GET", "app:k"]), "-NOAUTH Authentication required.");
        assert_eq!(stranger.call(&["AUTH", "app", "secret"]), "+OK");
        assert_eq!(stranger.call(&["GET", "app:k"]), "w");
        cluster.assert_equal_states();
    });
}

#[test]
fn a_right_that_was_revoked_at_a_follower_is_not_used_there_any_more() {
    in_simulation(|| {
        let (mut cluster, ports) = cluster(3);
        (0..3).for_each(|id| cluster.restart(id));
        let port = ports[cluster.follower()];
        let mut admin = Redis::connect(port);
        let mut app = Redis::connect(port);
        assert_eq!(admin.call(&["ACL", "SETUSER", "app", "on", "nopass", "~*"]), "+OK");
        assert_eq!(app.call(&["AUTH", "app", "any"]), "+OK");
        for _ in 0..20 {
            assert_eq!(admin.call(&["ACL", "SETUSER", "app", "+set"]), "+OK");
            assert_eq!(app.call(&["SET", "k", "v"]), "+OK");
            assert_eq!(admin.call(&["ACL", "SETUSER", "app", "-set"]), "+OK");
            assert!(app.call(&["SET", "k", "v"]).starts_with("-NOPERM "));
        }
    });
}

/// A node of 0.6.0 cannot read such a user.
#[test]
fn no_user_is_limited_to_databases_while_a_member_does_not_know_such_rules() {
    in_simulation(|| {
        let (mut cluster, ports) = cluster(2);
        let older = Options { application: Some(DATABASE_RULES_SINCE - 1), ..Options::default() };
        cluster.nodes[0] = Some(start_with(cluster.config.clone(), NodeId(0), older).unwrap());
        cluster.restart(1);
        cluster.leader();
        let mut admin = Redis::connect(ports[1]);
        let error = admin.call(&["ACL", "SETUSER", "app", "(db=1)"]);
        assert!(error.contains("node 0 runs an older one"), "{error}");
        assert_eq!(admin.call(&["ACL", "USERS"]), "[default]");
        assert_eq!(admin.call(&["ACL", "SETUSER", "app", "alldbs"]), "+OK");
        cluster.stop(0);
        cluster.restart(0);
        wait("the version of the upgraded node", || {
            (admin.call(&["ACL", "SETUSER", "app", "db=1"]) == "+OK").then_some(())
        });
    });
}
