//! Traces of commands through the nodes of a cluster, taken by a small collector.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use fiber_rpc::trace::TraceContext;
use kv_node::traces::otlp::Span;
use kv_node::traces::testing::{Collector, text};

use super::*;

fn free_ports<const COUNT: usize>() -> [u16; COUNT] {
    [(); COUNT].map(|()| free_address().port())
}

/// The spans of a cluster, each with the id of its node.
struct Trace(Vec<(String, Span)>);

impl Trace {
    /// The way from the beginning of the trace to a span, as `node name`.
    fn way_to(&self, span: &Span) -> Vec<String> {
        let parent = self.0.iter().find(|(_, parent)| parent.span_id == span.parent_span_id);
        let mut way = parent.map_or_else(Vec::new, |(_, parent)| self.way_to(parent));
        let (node, _) = self.0.iter().find(|(_, known)| known.span_id == span.span_id).unwrap();
        way.push(format!("{node} {}", span.name));
        way
    }

    /// The ways to all spans with this name.
    fn ways(&self, name: &str) -> Vec<Vec<String>> {
        self.0.iter().filter(|(_, span)| span.name == name).map(|(_, span)| self.way_to(span)).collect()
    }
}

/// The spans of calls between nodes may fail, too.
fn is_failed_command(span: &Span) -> bool {
    span.status.is_some() && text(&span.attributes, "client.address").is_some()
}

#[test]
fn a_command_through_a_follower_is_one_trace_over_three_nodes() {
    in_runtime(|| {
        let collector = Collector::start();
        let ports = free_ports::<3>();
        let mut settings = vec![("traces_endpoint".to_owned(), collector.url())];
        settings.extend((0..3).map(|node| (format!("node{node}resp"), ports[node].to_string())));
        let settings: Vec<(&str, &str)> = settings.iter().map(|(key, value)| (&**key, &**value)).collect();
        let cluster = Cluster::start(3, &settings);
        cluster.assert_equal_states();
        let leader = cluster.leader();
        let follower = cluster.follower();
        let other = 3 - leader - follower;
        // A follower that the leader still probes may get the entry after its trace has ended.
        wait("the leader has the acknowledgements of all", || {
            let members = cluster.running().nth(leader)?.api().health().members;
            members.iter().all(|member| member.lag == 0).then_some(())
        });

        let mut client = TcpStream::connect(("127.0.0.1", ports[follower])).unwrap();
        client.write_all(b"SET my-key my-value\r\n").unwrap();
        let mut reply = [0; 5];
        client.read_exact(&mut reply).unwrap();
        assert_eq!(&reply, b"+OK\r\n");
        client.write_all(b"INCR my-key\r\nmy-password\r\n").unwrap();
        client.read_exact(&mut reply).unwrap();
        assert_eq!(&reply, b"-ERR ");
        // A clerk, in a trace of the program that uses it.
        let context = TraceContext::root(true);
        let one_attempt =
            ClerkConfig { timeout: TIMEOUT, attempt_timeout: TIMEOUT, ..ClerkConfig::default() };
        let clerk = Clerk::new(vec![cluster.endpoints()[leader]], one_attempt).unwrap();
        context.in_scope(|| clerk.get("my-key")).unwrap();
        cluster.assert_equal_states();
        // A node that stops has only a second for its last spans.
        wait("spans of all nodes", || {
            let spans = collector.spans();
            let has = |node: usize, is_it: fn(&Span) -> bool| {
                spans.iter().any(|(id, span)| *id == node.to_string() && is_it(span))
            };
            let has_all = has(follower, is_failed_command)
                && has(leader, |span| span.name == "moon.kv.Kv/Execute")
                && has(other, |span| span.name == "raft append");
            has_all.then_some(())
        });
        drop(cluster);

        let spans = collector.spans();
        let set =
            spans.iter().find(|(_, span)| span.name == "SET").expect("the command has a span").1.clone();
        let in_trace =
            |id: &[u8]| Trace(spans.iter().filter(|(_, span)| span.trace_id == id).cloned().collect());
        let trace = in_trace(&set.trace_id);
        let call = "moon.kv.KvProgram/Run";
        let propose = [
            format!("{follower} SET"),
            format!("{follower} {call}"),
            format!("{leader} {call}"),
            format!("{leader} raft propose"),
        ];
        let below = |steps: &[String]| [&propose, steps].concat();
        assert_eq!(trace.ways("raft sync"), [below(&[format!("{leader} raft sync")])]);
        assert_eq!(trace.ways("raft apply"), [below(&[format!("{leader} raft apply")])]);
        let replicate = format!("{leader} raft replicate");
        for node in [follower, other] {
            let way = below(&[replicate.clone(), format!("{node} raft append")]);
            assert!(trace.ways("raft append").contains(&way), "{way:?} in {:#?}", trace.ways("raft append"));
        }
        assert!(set.parent_span_id.is_empty());
        assert_eq!(text(&set.attributes, "db.system.name").as_deref(), Some("redis"));
        assert_eq!(text(&set.attributes, "db.operation.name").as_deref(), Some("SET"));
        assert_eq!(set.status, None);

        let failed = spans.iter().find(|(_, span)| is_failed_command(span)).expect("INCR fails").1.clone();
        assert_eq!(text(&failed.attributes, "db.response.status_code").as_deref(), Some("ERR"));
        let of_clerk = in_trace(&context.trace_id().get().to_be_bytes());
        assert_eq!(
            of_clerk.ways("raft read"),
            [[
                format!("{leader} moon.kv.Kv/Execute"),
                format!("{leader} GET"),
                format!("{leader} raft read")
            ]]
        );
        for secret in ["my-key", "my-value", "my-password"] {
            let has_it = |body: &Vec<u8>| body.windows(secret.len()).any(|part| part == secret.as_bytes());
            assert!(!collector.bodies().iter().any(has_it), "spans contain {secret}");
        }
    });
}
