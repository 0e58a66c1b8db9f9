//! The requests of the Rust client as operations of the executor.

use kv_protocol::command::backend::answer_bytes;
use kv_protocol::command::{Error, Read, Request, Response};
use kv_store::keyspace::WriteBatch;
use kv_store::redis::{Needs, Route};
use kv_store::requests;

use super::operation::{Answer, Operation};
use super::scripts::Context;
use super::{Group, RequestOptions};

impl Operation for Request {
    type Output = Response;

    fn needs(&self) -> Needs {
        Needs { writes: matches!(self, Request::Write(_)), lua: false }
    }

    fn route(&self) -> Route {
        Route::of_request(self)
    }

    fn payload_bytes(&self) -> usize {
        Request::payload_bytes(self)
    }

    fn answer_bytes(answer: &Answer<Request>) -> usize {
        answer_bytes(answer)
    }

    fn execute(&self, write_batch: &mut WriteBatch<'_>, _: &mut Context<'_>) -> Answer<Request> {
        requests::execute(write_batch, self)
    }

    fn read(
        group: &Group,
        batch: &[Request],
        _: bool,
        options: RequestOptions,
    ) -> Result<Option<Vec<Answer<Request>>>, Error> {
        let reads = reads(batch);
        group.prepare_reads(&reads, options)?;
        Ok(Some(group.read_requests(&group.keys()?, &reads, options)))
    }

    fn read_applied(
        group: &Group,
        batch: &[Request],
        now: u64,
        options: RequestOptions,
    ) -> Option<Vec<Answer<Request>>> {
        let reads = reads(batch);
        let view = group.store.keys()?;
        (!reads.iter().any(|read| view.has_expiring(read, now)))
            .then(|| group.read_requests(&view, &reads, options))
    }

    /// A page of keys in ascending order is read from the applied state only.
    fn together(batch: &[Request], _: Needs) -> usize {
        let first_write =
            batch.iter().position(|request| matches!(request, Request::Write(_))).unwrap_or(batch.len());
        match batch.iter().position(|request| matches!(request, Request::Read(Read::Scan { .. }))) {
            Some(page) => page.max(first_write),
            None => batch.len(),
        }
    }
}

fn reads(batch: &[Request]) -> Vec<&Read> {
    batch
        .iter()
        .filter_map(|request| if let Request::Read(read) = request { Some(read) } else { None })
        .collect()
}
