//! `HOTKEYS`: the node of the client has all nodes [count](crate::resp::hot_keys), and adds up
//! their reports.

use std::collections::BTreeMap;

use bytes::Bytes;
use fiber_runtime::time;
use kv_process::runtime::date::unix_time;
use kv_protocol::command::Reply;
use kv_protocol::slots::{self, SLOTS, Slots};
use kv_protocol::wire::hot_keys::heaviest;
use kv_protocol::wire::proto::ClientsResponse;
use kv_store::acl::{Sight, User};
use kv_store::redis::{HotKeys as Subcommand, parse_integer};
use serde::{Deserialize, Serialize};

use super::cluster::NO_SLOT_MAP;
use super::{Context, lower};
use crate::resp::decode::Arguments;
use crate::resp::error_line::ErrorLine;
use crate::resp::hot_keys::{Metric, Plan, Report};
use crate::resp::other_nodes::Silence;
use crate::resp::state::ServerState;

/// The name of the question to other nodes. An [`Order`] follows it.
pub(in crate::resp) const QUESTION: &str = "hotkeys";

/// Each node carries it out, and answers with its report.
#[derive(Clone, Serialize, Deserialize)]
enum Order {
    Report,
    /// Begins a session, or removes the last one.
    Plan(Option<Plan>),
    Stop,
}

pub(super) fn execute(context: &mut Context<'_>, subcommand: Subcommand, words: Arguments<'_>) {
    match reply(context.server, subcommand, words, &context.session.login.rights()) {
        Ok(reply) => context.out.reply(&reply, context.session.version),
        Err(line) => context.reply_error(&line),
    }
}

pub(in crate::resp) fn answer_node(server: &ServerState, order: &[u8]) -> Result<ClientsResponse, String> {
    let report = carry_out(server, slots::decode(order)?);
    Ok(ClientsResponse { count: 0, lines: serde_json::json!(report).to_string() })
}

fn carry_out(server: &ServerState, order: Order) -> Option<Report> {
    match order {
        Order::Report => return server.hot_keys.report(),
        Order::Plan(plan) => server.hot_keys.set_plan(plan, server.node.store()),
        Order::Stop => drop(server.hot_keys.stop()),
    }
    None
}

fn reply(
    server: &ServerState,
    subcommand: Subcommand,
    words: Arguments<'_>,
    user: &User,
) -> Result<Reply, ErrorLine> {
    let plan = (subcommand == Subcommand::Start).then(|| parse(server, words)).transpose()?;
    if server.node.lacks_slot_map() {
        return Err(NO_SLOT_MAP);
    }
    let mut reports = order_all(server, Order::Report)?;
    // A node that was down may have an earlier session.
    let newest = reports.iter().map(|report| report.plan.start_ms).max();
    reports.retain(|report| Some(report.plan.start_ms) == newest);
    let is_active = reports.iter().any(|report| report.is_active);
    let order = match (subcommand, is_active) {
        (Subcommand::Get, _) if reports.is_empty() => return Ok(Reply::Null),
        (Subcommand::Get, _) => {
            let sight = Sight::of(user, &server.renames);
            sight.check_listing().map_err(|reason| format!("NOPERM {reason}"))?;
            return Ok(Reply::Array(vec![describe(&reports, &sight)]));
        }
        (Subcommand::Stop, false) => return Ok(Reply::Null),
        (Subcommand::Stop, true) => Order::Stop,
        (Subcommand::Start, true) => return Err("ERR hotkey tracking session already in progress".into()),
        (Subcommand::Reset, true) => {
            return Err("ERR hotkey tracking session in progress, stop tracking first".into());
        }
        (Subcommand::Start | Subcommand::Reset, false) => {
            let start_ms = (unix_time().as_millis() as u64).max(newest.map_or(0, |newest| newest + 1));
            Order::Plan(plan.map(|plan| Plan { start_ms, ..plan }))
        }
    };
    order_all(server, order)?;
    Ok(Reply::OK)
}

/// Nodes that are down or do not answer are left out: hot keys are wanted most in an incident.
fn order_all(server: &ServerState, order: Order) -> Result<Vec<Report>, String> {
    let words = [Bytes::from(QUESTION), slots::encode(&order)];
    let mut reports = Vec::from_iter(carry_out(server, order));
    for (node, answer) in
        server.other_nodes.ask_all(|_| true, &words, time::now() + server.timeouts.request())
    {
        match answer {
            Ok(answer) => {
                reports.extend(serde_json::from_str::<Option<Report>>(&answer.lines).ok().flatten())
            }
            Err(Silence::Refused) => return Err(node.error(Silence::Refused)),
            Err(Silence::Down | Silence::Unreachable) => {}
        }
    }
    Ok(reports)
}

fn parse(server: &ServerState, words: Arguments<'_>) -> Result<Plan, String> {
    let number = |index: usize, most: i64, error: &str| {
        let number = words.tail(index).next().and_then(parse_integer).filter(|it| (1..=most).contains(it));
        number.map(|number| number as usize).ok_or_else(|| format!("ERR {error}"))
    };
    if words.len() < 4 || lower(words, 2) != "metrics" {
        return Err("ERR METRICS parameter is required".to_owned());
    }
    let mut index = 4 + number(3, 2, "METRICS count must be > 0 and <= 2")?;
    if index > words.len() {
        return Err("ERR METRICS count does not match number of metric types provided".to_owned());
    }
    let has = |metric: &str| match (4..index).filter(|it| lower(words, *it) == metric).count() {
        2.. => Err(format!("ERR METRICS {} defined more than once!", metric.to_uppercase())),
        count => Ok(count == 1),
    };
    let mut plan =
        Plan { has_cpu: has("cpu")?, has_net: has("net")?, count: 10, sample: 1, ..Plan::default() };
    if !plan.has_cpu && !plan.has_net {
        return Err("ERR METRICS no valid metrics passed. Supported: CPU|NET".to_owned());
    }
    while index < words.len() {
        let value = index + 1;
        index += 2;
        match &*lower(words, value - 1) {
            _ if value == words.len() => return Err("ERR syntax error".to_owned()),
            "count" => plan.count = number(value, 64, "COUNT must be between 1 and 64")?,
            "duration" => {
                plan.seconds =
                    Some(number(value, 1_000_000, "DURATION must be between 1 and 1000000")? as u64)
            }
            "sample" => plan.sample = number(value, i32::MAX.into(), "SAMPLE ratio must be positive")?,
            "slots" if server.node.routes().is_none() => {
                return Err("ERR SLOTS parameter cannot be used in non-cluster mode".to_owned());
            }
            "slots" => {
                let count = number(value, SLOTS.into(), "SLOTS count must be between 1 and 16384")?;
                if index + count > words.len() {
                    return Err("ERR not enough slot numbers provided".to_owned());
                }
                let slot = |word| u16::try_from(parse_integer(word)?).ok().filter(|slot| *slot < SLOTS);
                let slots: Option<Slots> = words.tail(index).take(count).map(slot).collect();
                let slots = slots.ok_or("ERR Invalid or out of range slot")?;
                plan.slots =
                    Some(Some(slots).filter(|it| it.len() == count).ok_or("ERR duplicate slot number")?);
                index += count;
            }
            _ => return Err("ERR syntax error".to_owned()),
        }
    }
    Ok(plan)
}

/// The reply to `HOTKEYS GET`.
fn describe(reports: &[Report], sight: &Sight<'_>) -> Reply {
    let plan = &reports[0].plan;
    let sum = |figure: &dyn Fn(&Report) -> u64| reports.iter().map(figure).sum::<u64>();
    let in_us = |nanos: u64| nanos.div_ceil(1000);
    let number = |number: u64| Reply::Integer(number as i64);
    let hottest = |metric: Metric, figure: &dyn Fn(u64) -> u64| {
        let mut totals = BTreeMap::new();
        reports.iter().for_each(|report| report.add_visible(metric, sight, &mut totals));
        let pairs = heaviest(totals, plan.count).into_iter();
        Reply::Array(
            pairs.flat_map(|(key, total)| [Reply::Bulk(key.into()), number(figure(total))]).collect(),
        )
    };
    let range = |range: std::ops::RangeInclusive<u16>| {
        let ends = [*range.start(), *range.end()].map(|slot| number(slot.into()));
        Reply::Array(ends[..range.len().min(2)].to_vec())
    };
    let ranges = plan.slots.clone().unwrap_or_else(Slots::all).ranges();
    let has_slots = plan.slots.is_some();
    let is_sampled = has_slots && plan.sample > 1;
    let time_of = |share: usize| number(in_us(sum(&|it| it.nanos[share])));
    let bytes_of = |share: usize| number(sum(&|it| it.bytes[share]));
    let fields = [
        ("tracking-active", true, number(reports.iter().any(|it| it.is_active).into())),
        ("sample-ratio", true, number(plan.sample as u64)),
        ("selected-slots", true, Reply::Array(ranges.into_iter().map(range).collect())),
        ("sampled-commands-selected-slots-us", is_sampled, time_of(2)),
        ("all-commands-selected-slots-us", has_slots, time_of(1)),
        ("all-commands-all-slots-us", true, time_of(0)),
        ("net-bytes-sampled-commands-selected-slots", is_sampled, bytes_of(2)),
        ("net-bytes-all-commands-selected-slots", has_slots, bytes_of(1)),
        ("net-bytes-all-commands-all-slots", true, bytes_of(0)),
        ("collection-start-time-unix-ms", true, number(plan.start_ms)),
        ("collection-duration-ms", true, number(reports.iter().map(|it| it.duration_ms).max().unwrap_or(0))),
        ("total-cpu-time-user-ms", plan.has_cpu, number(sum(&|it| it.user_us) / 1000)),
        ("total-cpu-time-sys-ms", plan.has_cpu, number(sum(&|it| it.system_us) / 1000)),
        ("total-net-bytes", plan.has_net, bytes_of(2)),
        ("by-cpu-time-us", plan.has_cpu, hottest(Metric::Nanos, &in_us)),
        ("by-net-bytes", plan.has_net, hottest(Metric::Bytes, &|bytes| bytes)),
    ];
    Reply::fields(
        fields.into_iter().filter(|(_, is_shown, _)| *is_shown).map(|(name, _, value)| (name, value)),
    )
}
