//! Names of commands for spans: those of Redis, where it has the command. They never contain words
//! of a client.

use fiber_rpc::trace::OpenSpan;
use kv_protocol::command::{Read, Request, Write};

/// The name of a request.
pub fn of_request(request: &Request) -> &'static str {
    match request {
        Request::Read(Read::Get { .. }) => "get",
        Request::Read(Read::MultiGet { .. }) => "mget",
        Request::Read(Read::Exists { .. }) => "exists",
        Request::Read(Read::Length { .. }) => "strlen",
        Request::Read(Read::Count) => "dbsize",
        Request::Read(Read::Scan { .. }) => "scan",
        Request::Write(command) => match &command.write {
            Write::Put { .. } | Write::PutIf { .. } => "set",
            Write::Append { .. } => "append",
            Write::Delete { .. } => "del",
            Write::CompareAndSwap { .. } => "compare_and_swap",
            Write::Increment { .. } => "incrby",
            Write::PutMany { .. } => "mset",
            Write::Take { .. } => "getdel",
            Write::OpenSession => "open_session",
            Write::Choose(_) => "transaction",
        },
    }
}

/// Describes commands that are executed together, by the conventions for Redis clients.
pub fn describe(span: &mut OpenSpan, names: impl IntoIterator<Item = &'static str>, database: u8) {
    let mut names = names.into_iter();
    let first = names.next().unwrap_or("unknown");
    let mut count = 1;
    let mut is_same = true;
    for name in names {
        is_same &= name == first;
        count += 1;
    }
    let name = match (count, is_same) {
        (1, _) => first.to_ascii_uppercase(),
        (_, true) => format!("PIPELINE {}", first.to_ascii_uppercase()),
        (_, false) => "PIPELINE".to_owned(),
    };
    span.set("db.system.name", "redis");
    span.set("db.operation.name", name.clone());
    span.set("db.namespace", database.to_string());
    if count > 1 {
        span.set("db.operation.batch.size", count);
    }
    span.rename(name);
}
