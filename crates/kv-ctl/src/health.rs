//! `kvctl health`, and the first lines of `kvctl status`: the [verdict](kv_node::verdict) on what
//! the nodes have answered.

use std::time::{Duration, Instant};

use kv_node::verdict::{Facts, NodeFacts, Refusal, ShardFacts, State, Verdict, judge};
use kv_protocol::command::Health;
use kv_protocol::slots::FIRST_SHARD;
use kv_protocol::wire::shards::Listed;
use kv_transfer::say;

use crate::endpoints::Endpoint;
use crate::output::Output;
use crate::survey::{Look, Survey, Surveys};
use crate::{CtlError, FAILED, OK, Session, causes};

/// Exit status: the store serves requests, and has a problem.
const DEGRADED: u8 = 4;

/// Pause between two verdicts of `--wait`.
const PAUSE: Duration = Duration::from_millis(200);

/// Waits at most `wait` for a healthy store. Prints the last verdict, and gives its exit status.
pub(crate) fn run(session: &Session, wait: Duration) -> u8 {
    let start = Instant::now();
    let mut has_waited = false;
    loop {
        let surveys = Surveys::take(&session.clerk, &session.endpoints, None);
        let verdict = verdict(&surveys);
        let is_healthy = verdict.verdict == State::Healthy && surveys.given.split().is_none();
        if is_healthy || start.elapsed() >= wait {
            return show(&session.output, &surveys, &verdict);
        }
        if !has_waited && session.output.is_terminal() {
            say!("kvctl: waiting until the store is healthy. {}", verdict.summary);
        }
        has_waited = true;
        std::thread::sleep(PAUSE);
    }
}

/// Fails unless each node at the given addresses is ready.
pub(crate) fn ready(session: &Session) -> Result<u8, CtlError> {
    let ask = |endpoint: &Endpoint| endpoint.ready(&session.clerk, session.timeout);
    session.endpoints.iter().try_for_each(ask).map_err(CtlError::Start)?;
    Ok(OK)
}

fn show(output: &Output, surveys: &Surveys, verdict: &Verdict) -> u8 {
    // Nodes that refuse this program may well serve others.
    let errors: Option<Vec<_>> = surveys.nodes().map(|look| look.status.as_ref().err()).collect();
    let is_login = |error: &&String| matches!(causes::of_refusal(error), Some(Refusal::Login(_)));
    if let Some(refusal) = errors.into_iter().flatten().find(is_login) {
        output.error("login", &format!("the health is not known, because the nodes refuse kvctl: {refusal}"));
        return FAILED;
    }
    if output.is_json() {
        output.line(serde_json::json!(verdict).to_string().as_bytes());
    } else {
        lines(surveys, verdict).iter().for_each(|line| output.line(line.as_bytes()));
    }
    // The cause may be a wrong address or password.
    if surveys.nodes().all(|look| look.status.is_err()) {
        surveys.nodes().filter_map(Look::silence).for_each(|line| say!("{line}"));
    }
    match (surveys.given.split(), verdict.verdict) {
        (Some(split), _) => {
            say!("{split}");
            FAILED
        }
        (None, State::Healthy) => OK,
        (None, State::Degraded) => DEGRADED,
        (None, State::Starting | State::Unavailable) => FAILED,
    }
}

/// False if the nodes are those of one shard, and none of them has reported the others.
pub(crate) fn covers_all_shards(surveys: &Surveys) -> bool {
    let facts = Facts { shards: surveys.each().map(shard_facts).collect(), ..Facts::default() };
    surveys.report.is_some() || !facts.has_sharded_node()
}

pub(crate) fn verdict(surveys: &Surveys) -> Verdict {
    let mut facts = Facts { shards: surveys.each().map(shard_facts).collect(), ..Facts::default() };
    match &surveys.report {
        Some(report) => {
            facts.is_sharded = true;
            facts.breaches.clone_from(&report.breaches);
            if report.breaches.is_empty() {
                facts.move_problem.clone_from(&report.problem);
            }
        }
        // One shard must not pass for the whole store.
        None if facts.has_sharded_node() => {
            facts.starting_node = surveys.nodes().find_map(|look| Some(look.status.as_ref().ok()?.id));
        }
        None => {}
    }
    judge(&facts)
}

fn shard_facts((listed, survey): (Option<&Listed>, &Survey)) -> ShardFacts {
    let node = |(index, look): (u64, &Look)| NodeFacts {
        id: look.id.unwrap_or(index),
        status: look.status.clone().ok(),
        vitals: look.vitals.clone(),
        // If no node answers, the cause may be in the options of `kvctl`, and `show` prints it.
        refusal: look.id.and(look.status.as_ref().err()).and_then(|error| causes::of_refusal(error)),
    };
    let nodes = (0..).zip(survey.member_looks()).map(node).collect();
    ShardFacts {
        id: listed.map_or(FIRST_SHARD, |it| it.id),
        name: listed.map(|it| it.cluster.clone()).unwrap_or_default(),
        nodes,
        health: survey.health.clone(),
    }
}

/// The verdict, its problems and remarks, and the tolerance of each shard.
pub(crate) fn lines(surveys: &Surveys, verdict: &Verdict) -> Vec<String> {
    let mut lines = vec![format!("{}: {}", verdict.verdict.as_str(), verdict.summary)];
    lines.extend(verdict.problems.iter().map(|problem| format!("- {}", problem.message)));
    lines.extend(verdict.remarks.iter().map(|remark| format!("note: {remark}")));
    for (shard, (_, survey)) in verdict.shards.iter().zip(surveys.each()) {
        let tolerance = shard.spare_voters.map(|spare| tolerance(spare, &survey.health));
        if surveys.report.is_some() {
            let tolerance = tolerance.map(|it| format!(", {it}")).unwrap_or_default();
            lines.push(format!("shard {} ({}): {}{tolerance}", shard.id, shard.name, shard.verdict.as_str()));
        } else {
            lines.extend(tolerance);
        }
    }
    lines
}

/// Says how many nodes and which zones may fail.
pub(crate) fn tolerance(spare_voters: usize, health: &Health) -> String {
    let mut line = match spare_voters {
        0 => "no voter may fail".to_owned(),
        1 => "1 voter may fail".to_owned(),
        spare => format!("{spare} voters may fail"),
    };
    let (spare, needed) = health.spare_zones();
    for (title, zones) in
        [("; one of these zones may fail: ", spare), ("; these zones must not fail: ", needed)]
    {
        if !zones.is_empty() {
            line = line + title + &Vec::from_iter(zones.into_iter().map(String::as_str)).join(", ");
        }
    }
    line
}
