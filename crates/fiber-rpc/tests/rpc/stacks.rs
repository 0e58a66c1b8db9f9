//! A default server has enough stack for the deepest request, and refuses work without stacks.

#[path = "../../../fiber-runtime/tests/common/older_kernel.rs"]
mod older_kernel;

use std::collections::HashMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use fiber_rpc::{CallContext, Code, Dispatch, Server, Service, Status, typed};
use fiber_runtime::{FiberBuilder, Runtime, park, stacks, yield_now};
use prost::Message;

use crate::support::*;

/// A recursive message whose levels are large.
#[derive(Clone, PartialEq, Message)]
struct Expression {
    #[prost(oneof = "Operator", tags = "1, 2")]
    operator: Option<Operator>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
#[allow(clippy::large_enum_variant, reason = "generated code has such variants")]
enum Operator {
    #[prost(message, tag = "1")]
    Negation(Box<Expression>),
    #[prost(message, tag = "2")]
    Join(Join),
}

#[derive(Clone, PartialEq, Message)]
struct Join {
    #[prost(message, optional, tag = "1")]
    left: Option<Table>,
    #[prost(message, optional, tag = "2")]
    right: Option<Table>,
}

#[derive(Clone, PartialEq, Message)]
struct Table {
    #[prost(string, tag = "1")]
    schema: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, repeated, tag = "3")]
    columns: Vec<String>,
    #[prost(map = "string, string", tag = "4")]
    aliases: HashMap<String, String>,
    #[prost(map = "string, string", tag = "5")]
    hints: HashMap<String, String>,
}

/// Returns each expression that it gets.
struct Mirror;

impl Service for Mirror {
    fn name(&self) -> &str {
        "test.Mirror"
    }

    fn dispatch(&self, method: &str) -> Dispatch {
        if method == "inline" { Dispatch::Inline } else { Dispatch::Fiber }
    }

    fn call(&self, _: &CallContext, _: &str, payload: Bytes) -> Result<Bytes, Status> {
        typed::serve(payload, |expression: Expression| Ok(expression))
    }
}

fn nested(levels: usize) -> Bytes {
    let negate = |inner, _| Expression { operator: Some(Operator::Negation(Box::new(inner))) };
    (0..levels).fold(Expression::default(), negate).encode_to_vec().into()
}

#[test]
fn the_deepest_request_takes_at_most_half_of_the_default_stack() {
    let runtime = start(Runtime::builder().workers(1).stack_probe(true)).unwrap();
    runtime.block_on(|| {
        let server = Server::builder().service(Mirror).bind(any_address()).unwrap().spawn();
        let channel = channel(&server);
        for method in ["inline", "fiber"] {
            assert_eq!(channel.call("test.Mirror", method, nested(100), soon()).unwrap(), nested(100));
            let error = channel.call("test.Mirror", method, nested(101), soon()).unwrap_err();
            assert_eq!(error.status().unwrap().code(), Code::InvalidArgument);
        }
        channel.close();
        server.shutdown(soon());
    });
    let table = runtime.stack_usage();
    println!("{table}");
    assert!(table.get("rpc call").unwrap().used > 32 << 10, "{table}");
    assert!(table.rows.iter().all(|row| row.used <= row.size / 2), "{table}");
}

#[test]
fn without_stacks_to_spare_calls_and_connections_are_refused_until_fibers_end() {
    if !alone() || !older_kernel::imitate(4000) {
        return;
    }
    run(1, || {
        let service = Any::default();
        let started = service.started.clone();
        let server = Server::builder().service(service);
        let server = server.bind(any_address()).unwrap().spawn();
        let channel = channel(&server);
        let echo = || channel.call(ANY, "echo", Bytes::new(), soon());
        echo().unwrap();
        let mut others = Vec::new();
        while stacks::check_reserve(1).is_ok() {
            others.push(FiberBuilder::new().spawn_local(park));
            yield_now();
        }
        assert_eq!(echo().unwrap_err().status().unwrap().code(), Code::Overloaded);
        assert_eq!(started.load(Ordering::SeqCst), 1, "the refused call has not run");
        let _refused = connect(&server);
        eventually("the connection is refused", || server.stats().refused == 1);
        for fiber in others {
            fiber.fiber().unpark();
            fiber.join().unwrap();
        }
        echo().unwrap();
        answers(&server);
    });
}
