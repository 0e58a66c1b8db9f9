//! The section about three nodes: rates and waits by clients and by the size of values, beside
//! redis-server, and a run that reads every acknowledged write back.

use std::collections::BTreeMap;

use serde_json::Value;

use super::chart::{Line, Plot, Scale, median_and_range};
use super::html::table;
use super::results::{Results, middle, numbers};
use super::{Section, cell, millis};
use crate::contest::table::{Figure, median};

/// Reports of `kv_bench` by a number and the operation.
type Groups = BTreeMap<(u64, String), Vec<Value>>;

pub(super) fn section(results: &Results) -> Section {
    let servers = ["kvserver", "redis"].map(|server| group(results.reports("cluster", server), "clients"));
    let values = group(results.reports("cluster", "values"), "value_bytes");
    let clients: Vec<u64> = positions(servers.iter().flat_map(BTreeMap::keys));
    let mut body = String::new();
    if !clients.is_empty() {
        body += &by_clients(&servers, &clients);
    }
    if !values.is_empty() {
        body += &by_size(&values);
    }
    if let Some(report) = results.reports("cluster", "verified").pop() {
        body += &verified(&report);
    }
    let nodes = results.reports("cluster", "node");
    if !nodes.is_empty() {
        body += &resources(&nodes);
    }
    let headline = |operation: &str, what: &str| {
        let reports = servers[0].get(&(100, operation.to_owned()))?;
        let rate = middle(reports, "/operations_per_second")?;
        let wait = millis(middle(reports, "/latency/p99_us"));
        let meaning = format!("{what} per second by 100 clients, 99\u{a0}% of them within {wait}\u{a0}ms");
        Some((Figure(rate).to_string(), meaning))
    };
    Section {
        name: "cluster",
        title: "Cluster",
        method: "Three nodes on this machine, with the load beside them. A write is on the disks of two nodes before \
                 its reply, and a read returns the newest value. Each client waits for its reply before it asks \
                 again, and the clients share at most 50 connections. redis-server, if it is installed, is one \
                 process that syncs every write. The servers take turns. Medians, with the lowest and the highest \
                 round.",
        headlines: [headline("put", "writes"), headline("get", "reads")].into_iter().flatten().collect(),
        body,
    }
}

fn group(reports: Vec<Value>, by: &str) -> Groups {
    let mut groups = Groups::new();
    for report in reports {
        if let (Some(number), Some(operation)) = (report[by].as_u64(), report["operation"].as_str()) {
            groups.entry((number, operation.to_owned())).or_default().push(report);
        }
    }
    groups
}

/// Returns the different numbers in ascending order.
fn positions<'a>(keys: impl Iterator<Item = &'a (u64, String)>) -> Vec<u64> {
    let mut numbers: Vec<u64> = keys.map(|(number, _)| *number).collect();
    numbers.sort_unstable();
    numbers.dedup();
    numbers
}

/// Returns the place of a number on a horizontal axis that has a column of the same width for each.
fn place(numbers: &[u64], number: u64) -> f64 {
    let index = numbers.iter().position(|known| *known == number).unwrap_or(0);
    (index as f64 + 0.5) / numbers.len().max(1) as f64
}

/// Returns the line of an operation: the medians of a figure, with a factor for its unit.
fn line(
    groups: &Groups,
    numbers: &[u64],
    name: &str,
    operation: &str,
    series: usize,
    figure: impl Fn(&Value) -> Option<f64>,
) -> Line {
    let points =
        groups.iter().filter(|((_, known), _)| known == operation).filter_map(|((number, _), reports)| {
            let runs: Vec<f64> = reports.iter().filter_map(&figure).collect();
            Some((place(numbers, *number), median(&runs)?))
        });
    Line { name: name.to_owned(), series, points: points.collect(), has_marks: true }
}

fn plot(title: &str, ticks: Vec<(f64, String)>, mut lines: Vec<Line>) -> String {
    lines.retain(|line| !line.points.is_empty());
    let (title, scale) = (title.to_owned(), Scale::Logarithmic);
    Plot { title, scale, ticks, bands: Vec::new(), lines }.draw()
}

fn by_clients(servers: &[Groups; 2], clients: &[u64]) -> String {
    let ticks: Vec<(f64, String)> =
        clients.iter().map(|count| (place(clients, *count), Figure(*count as f64).to_string())).collect();
    let rate = |report: &Value| report["operations_per_second"].as_f64();
    let wait = |name: &'static str| move |report: &Value| Some(report["latency"][name].as_f64()? / 1000.0);
    let [kvserver, redis] = servers;
    let rates = vec![
        line(kvserver, clients, "kvserver, put", "put", 0, rate),
        line(kvserver, clients, "kvserver, get", "get", 2, rate),
        line(redis, clients, "redis-server, put", "put", 1, rate),
        line(redis, clients, "redis-server, get", "get", 3, rate),
    ];
    let waits = vec![
        line(kvserver, clients, "put, p50", "put", 0, wait("p50_us")),
        line(kvserver, clients, "put, p99", "put", 1, wait("p99_us")),
        line(kvserver, clients, "get, p50", "get", 2, wait("p50_us")),
        line(kvserver, clients, "get, p99", "get", 3, wait("p99_us")),
    ];
    let mut rows = Vec::new();
    for count in clients {
        for operation in ["put", "get"] {
            for (server, groups) in ["kvserver", "redis-server"].iter().zip(servers) {
                let Some(reports) = groups.get(&(*count, operation.to_owned())) else { continue };
                let time = |name: &str| millis(middle(reports, &format!("/latency/{name}_us")));
                rows.push([
                    format!("{}, {operation}", Figure(*count as f64)),
                    (*server).to_owned(),
                    median_and_range(&numbers(reports, "/operations_per_second")),
                    time("p50"),
                    time("p99"),
                    time("p999"),
                ]);
            }
        }
    }
    let head = ["clients", "server", "operations/s", "p50, ms", "p99, ms", "p99.9, ms"];
    format!(
        "<div class=\"plots\">{}{}</div>\n{}",
        plot("Operations per second, by clients", ticks.clone(), rates),
        plot("Waits of kvserver's clients, ms, by clients", ticks, waits),
        table(head, &rows)
    )
}

fn by_size(values: &Groups) -> String {
    let sizes = positions(values.keys());
    let ticks: Vec<(f64, String)> = sizes.iter().map(|size| (place(&sizes, *size), bytes(*size))).collect();
    let megabytes = |report: &Value| {
        Some(report["operations_per_second"].as_f64()? * report["value_bytes"].as_f64()? / 1e6)
    };
    let lines = vec![
        line(values, &sizes, "put", "put", 0, megabytes),
        line(values, &sizes, "get", "get", 2, megabytes),
    ];
    let mut rows = Vec::new();
    for ((size, operation), reports) in values {
        let time = |name: &str| millis(middle(reports, &format!("/latency/{name}_us")));
        let rates: Vec<f64> = reports.iter().filter_map(megabytes).collect();
        rows.push([
            format!("{}, {operation}", bytes(*size)),
            median_and_range(&numbers(reports, "/operations_per_second")),
            cell(median(&rates)),
            time("p50"),
            time("p99"),
        ]);
    }
    let clients = cell(middle(values.values().flatten(), "/clients"));
    format!(
        "<h3>Size of the values, {clients} clients</h3>\n{}{}",
        plot("MB per second, by the size of a value", ticks, lines),
        table(["value", "operations/s", "MB/s", "p50, ms", "p99, ms"], &rows)
    )
}

/// A size with the unit in which it is a small number.
fn bytes(size: u64) -> String {
    match size {
        size if size >= 1 << 20 => format!("{} MiB", size >> 20),
        size if size >= 1 << 10 => format!("{} KiB", size >> 10),
        size => format!("{size} B"),
    }
}

/// The report of `fiber_stress_test --verify`.
fn verified(report: &Value) -> String {
    let figure = |path: &str| cell(report.pointer(path).and_then(Value::as_f64));
    let time = |name: &str| {
        let [half, most] = ["p50", "p99"].map(|at| report[name][format!("{at}_us")].as_f64());
        format!("{} / {}", millis(half), millis(most))
    };
    let errors = report["errors"].as_object().into_iter().flat_map(serde_json::Map::values);
    let errors: f64 = errors.filter_map(Value::as_f64).sum();
    let rows = [
        ("clients, each a fiber with its own keys", figure("/fibers")),
        ("operations that were done", figure("/done")),
        ("share of writes", figure("/put_ratio")),
        ("operations per second", figure("/operations_per_second")),
        ("failed operations", cell(Some(errors))),
        ("acknowledged writes that were missing at the end", figure("/lost")),
        ("p50 / p99 of writes, ms", time("puts")),
        ("p50 / p99 of reads, ms", time("gets")),
        ("longest time without a finished operation, ms", figure("/longest_pause_ms")),
        ("syncs of all nodes, for each operation", figure("/fsyncs_per_operation")),
        ("bytes in the logs of all nodes, for each operation", figure("/wal_bytes_per_operation")),
    ];
    let rows = rows.map(|(what, value)| [what.to_owned(), value]);
    format!("<h3>Every acknowledged write is read back</h3>\n{}", table(["mixed load over RPC", ""], &rows))
}

/// The `/status` of the nodes after the load.
fn resources(nodes: &[Value]) -> String {
    let rows: Vec<_> = nodes
        .iter()
        .map(|node| {
            let figure = |path: &str, unit: f64| {
                cell(node.pointer(path).and_then(Value::as_f64).map(|value| value / unit))
            };
            [
                format!("{}, {}", figure("/id", 1.0), node["role"].as_str().unwrap_or("unknown")),
                figure("/activity/memory_bytes", 1e6),
                figure("/activity/processor_ms", 1e3),
                figure("/fsyncs", 1.0),
                figure("/wal_bytes", 1e6),
            ]
        })
        .collect();
    let head = ["node", "memory, MB", "CPU time, s", "syncs", "written to the log, MB"];
    format!("<h3>The nodes after all of this</h3>\n{}", table(head, &rows))
}
