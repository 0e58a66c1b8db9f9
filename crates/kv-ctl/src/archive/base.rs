//! `kvctl archive base`: orders a base from the writer of each shard, and waits for it.

use std::time::{Duration, Instant};

use kv_archive::calls::Order;
use kv_protocol::slots::{FIRST_SHARD, ShardId};
use serde_json::json;

use crate::endpoints::Endpoint;
use crate::survey::{Look, Survey, Surveys};
use crate::{CtlError, OK, Session};

/// Pause between two questions to a writer.
const PAUSE: Duration = Duration::from_millis(200);

pub(super) fn run(session: &Session) -> Result<u8, CtlError> {
    let surveys = Surveys::take(&session.clerk, &session.endpoints, None);
    let is_sharded = surveys.nodes().any(|look| look.vitals.as_ref().is_some_and(|it| it.is_sharded));
    if is_sharded && surveys.report.is_none() {
        return Err(CtlError::Start("no node reports the shards: see `kvctl status`".to_owned()));
    }
    let shards =
        Vec::from_iter(surveys.each().map(|(listed, it)| (listed.map_or(FIRST_SHARD, |it| it.id), it)));
    let failure =
        |id: ShardId, problem: &str| CtlError::Start(format!("shard {id} gets no new base: {problem}"));
    for (id, survey) in &shards {
        let mut answers = survey.nodes.iter().filter_map(|look| look.status.as_ref().ok()).peekable();
        if answers.peek().is_none() {
            return Err(failure(*id, "no node answers"));
        } else if answers.all(|status| status.archive.is_none()) {
            return Err(failure(*id, "its nodes lack the setting `archive`"));
        }
    }
    let mut bases = Vec::new();
    for (id, survey) in shards {
        let revision = await_base(session, survey).map_err(|problem| failure(id, &problem))?;
        if !session.output.is_json() {
            session.output.line(format!("shard {id}: a new base has revision {revision}").as_bytes());
        }
        bases.push(json!({ "shard": id, "revision": revision }));
    }
    if session.output.is_json() {
        session.output.line(json!({ "bases": bases }).to_string().as_bytes());
    }
    Ok(OK)
}

/// Returns the revision of the new base. The timeout does not count while a writer is at work.
fn await_base(session: &Session, shard: &Survey) -> Result<u64, String> {
    let nodes = Endpoint::all(shard.nodes.iter().map(|look| look.address.clone()));
    let mut end = Instant::now() + session.timeout;
    loop {
        let mut problem = "no node writes the archive: see `kvctl status`".to_owned();
        let survey = Survey::take(&session.clerk, &nodes);
        let is_writer = |look: &&Look| {
            look.status.as_ref().is_ok_and(|status| status.archive.as_ref().is_some_and(|it| it.is_writer))
        };
        if let Some(writer) = survey.nodes.iter().find(is_writer) {
            let endpoint = Endpoint::new(writer.address.clone());
            let mut number = None;
            loop {
                match endpoint.order_base(&session.clerk, number, session.timeout) {
                    Ok(Order::Done(revision)) => return Ok(revision),
                    Ok(Order::Failed(problem)) => return Err(problem),
                    Ok(Order::Open(open)) => {
                        end = if number.is_some() { Instant::now() + session.timeout } else { end };
                        number = Some(open);
                    }
                    Ok(Order::Redirect) => break,
                    Err(error) => {
                        problem = error;
                        break;
                    }
                }
                std::thread::sleep(PAUSE);
            }
        }
        if Instant::now() >= end {
            return Err(problem);
        }
        std::thread::sleep(PAUSE);
    }
}
