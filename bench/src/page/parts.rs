//! The sections about parts of Moon and of the machine: processor, hooks, fibers and sockets, disk,
//! and the profile.

use serde_json::Value;

use super::chart::{Bar, bars, median_and_range};
use super::flame::Stack;
use super::html::{escape, table};
use super::results::{Results, middle, numbers};
use super::{Section, cell, millis};
use crate::contest::table::{Figure, median};

/// `simple_stress_test`, on threads and on fibers.
pub(super) fn processor(results: &Results) -> Section {
    let mut shown = Vec::new();
    let mut rows = Vec::new();
    for (series, name) in ["threads", "fibers"].into_iter().enumerate() {
        let reports = results.reports("processor", name);
        let runs = numbers(&reports, "/operations_per_second");
        if !runs.is_empty() {
            let time = |name: &str| millis(middle(&reports, &format!("/latency/{name}_us")));
            let rate = median_and_range(&runs);
            let count = cell(middle(&reports, "/threads"));
            rows.push([format!("{count} {name}"), rate, time("p50"), time("p99"), time("max")]);
        }
        shown.push(Bar { label: name.to_owned(), series, runs });
    }
    let headline = median(&shown[0].runs)
        .map(|rate| (Figure(rate).to_string(), "operations/s of the CPU test, on threads".to_owned()));
    Section {
        name: "processor",
        title: "CPU",
        method: "One operation draws 3,000 random numbers, fills and sums a vector of 1,000 integers, and sleeps \
                 10 µs. Threads and fibers do the same work. The figures show how fast this machine computes and \
                 how late its timers are, and nothing about the store.",
        headlines: headline.into_iter().collect(),
        body: match rows.is_empty() {
            true => String::new(),
            false => {
                bars("Operations per second", &shown)
                    + &table(["on", "operations/s", "p50, ms", "p99, ms", "longest, ms"], &rows)
            }
        },
    }
}

/// `hook_tax`: the same operation in four ways.
pub(super) fn hooks(results: &Results) -> Section {
    let report = results.reports("hooks", "calls").pop().unwrap_or_default();
    let mut plots = String::new();
    let mut calls = Vec::new();
    let mut headlines = Vec::new();
    for row in report["rows"].as_array().into_iter().flatten() {
        let operation = row["operation"].as_str().unwrap_or_default();
        let nanos = |way: &str| row["nanos"][way].as_f64();
        let ways = ["bare system call", "std, threads", "std, fibers", "native, fibers"];
        let shown = ways.iter().enumerate().map(|(series, way)| Bar {
            label: (*way).to_owned(),
            series,
            runs: nanos(way).into_iter().collect(),
        });
        plots += &bars(&format!("{operation}, ns"), &shown.collect::<Vec<_>>());
        if let (Some(bare), Some(hooked), true) = (nanos(ways[0]), nanos(ways[1]), headlines.is_empty()) {
            let cost = format!("{:+.0} ns", hooked - bare);
            headlines.push((cost, "for a call of libc with hooks, outside of fibers".to_owned()));
        }
        let counts = ways.map(|way| cell(row["system_calls"][way].as_f64()));
        if counts.iter().any(|count| count != "-") {
            let [bare, threads, fibers, native] = counts;
            calls.push([operation.to_owned(), bare, threads, fibers, native]);
        }
    }
    let head = ["system calls for each", "bare", "std, threads", "std, fibers", "native, fibers"];
    Section {
        name: "hooks",
        title: "Hooks",
        method: "In a fiber, a blocking call of libc parks the fiber instead of the thread. The same operation is \
                 done by the bare system call, by Rust's standard library on threads and in fibers, and by the own \
                 types of the runtime. Medians; less is better.",
        headlines,
        body: match plots.is_empty() {
            true => plots,
            false => format!("<div class=\"plots\">{plots}</div>{}", table(head, &calls)),
        },
    }
}

/// `fiber_bench` and `rpc_bench`, with Moon's own programs only.
pub(super) fn iomanager(results: &Results) -> Section {
    let reports: Vec<Value> =
        ["fibers", "calls"].iter().flat_map(|name| results.reports("iomanager", name)).collect();
    let runs = |row: &Value, contestant: &str| -> Vec<f64> {
        let cells = row["cells"].as_array().into_iter().flatten();
        let cell = cells.filter(|cell| cell["contestant"] == contestant);
        cell.flat_map(|cell| cell["runs"].as_array().into_iter().flatten().filter_map(Value::as_f64))
            .collect()
    };
    let mut echo = Vec::new();
    let mut costs = Vec::new();
    let mut calls = Vec::new();
    let mut headlines = Vec::new();
    let mut tables = String::new();
    for report in reports.iter().flat_map(|report| report["tables"].as_array().into_iter().flatten()) {
        let mut rows = Vec::new();
        for row in report["rows"].as_array().into_iter().flatten() {
            let what = row["what"].as_str().unwrap_or_default();
            // These repeat the figures of the rows for echo.
            if what.starts_with("std::net through the hooks") {
                continue;
            }
            let [native, hooked] = ["moon", "moon-std"].map(|contestant| runs(row, contestant));
            if let Some(connections) =
                what.strip_prefix("echo, ").and_then(|rest| rest.strip_suffix(" connections"))
            {
                for (series, name, runs) in [(0, "own types", &native), (1, "std::net", &hooked)] {
                    echo.push(Bar { label: format!("{connections}, {name}"), series, runs: runs.clone() });
                }
            }
            if row["unit"] == "calls/s" {
                calls.push(Bar { label: what.to_owned(), series: 2, runs: native.clone() });
            }
            if row["unit"] == "ns" && !what.starts_with(' ') {
                costs.push(Bar { label: what.to_owned(), series: 0, runs: native.clone() });
            }
            if let (true, Some(nanos)) = (what.starts_with("yield_now, 2 "), median(&native)) {
                headlines.push((format!("{} ns", Figure(nanos)), "to switch from fiber to fiber".to_owned()));
            }
            let unit = row["unit"].as_str().unwrap_or_default().to_owned();
            let shown = |runs: &[f64]| if runs.is_empty() { String::new() } else { median_and_range(runs) };
            rows.push([what.to_owned(), unit, shown(&native), shown(&hooked)]);
        }
        let shown = match rows.iter().all(|[.., hooked]| hooked.is_empty()) {
            true => {
                let rows: Vec<_> =
                    rows.into_iter().map(|[what, unit, native, _]| [what, unit, native]).collect();
                table(["what", "unit", "median"], &rows)
            }
            false => table(["what", "unit", "own types", "std::net, hooked"], &rows),
        };
        let title = escape(report["title"].as_str().unwrap_or_default());
        tables += &format!("<details><summary>{title}</summary>\n{shown}</details>\n");
    }
    let kinds = [
        ("Fibers, ns", costs),
        ("TCP echo, requests per second, by connections", echo),
        ("RPC, calls per second", calls),
    ];
    let plots = kinds.iter().filter(|(_, shown)| !shown.is_empty()).map(|(title, shown)| bars(title, shown));
    let plots: String = plots.collect();
    Section {
        name: "iomanager",
        title: "Fibers, sockets and calls",
        method: "The scheduler and its epoll loop, called IoManager in KVstorageBaseRaft-cpp: switches and wake-ups of fibers, \
                 timers, an echo server with up to 1,000 connections, and RPC over kept and new connections. Server \
                 and load have a CPU each. A call of RPC is named by the calls at once, the connections, and the \
                 size of its payload. Medians, with the lowest and the highest round.",
        headlines,
        body: match tables.is_empty() {
            true => tables,
            false => format!("<div class=\"plots\">{plots}</div>\n{tables}"),
        },
    }
}

/// `dd`, whose last line is `512 bytes (...) copied, 0.0002 s, 2 MB/s`.
pub(super) fn disk(results: &Results) -> Section {
    let copied = |output: &String| -> Option<(f64, f64)> {
        let line = output.lines().rev().find(|line| line.contains(" copied, "))?;
        let bytes = line.split(' ').next()?.parse().ok()?;
        let seconds = line.split_once(" copied, ")?.1.split(' ').next()?.parse::<f64>().ok()?;
        (seconds > 0.0).then_some((bytes, seconds))
    };
    let measured = |name: &str| results.outputs("disk", name).iter().filter_map(copied).collect::<Vec<_>>();
    let rate = |series: usize, label: &str, name: &str| Bar {
        label: label.to_owned(),
        series,
        runs: measured(name).into_iter().map(|(bytes, seconds)| bytes / seconds / 1e6).collect(),
    };
    let rates = [rate(0, "write, synced at the end", "write"), rate(1, "read past the cache", "read")];
    // Each write has 4 KiB.
    let syncs: Vec<f64> =
        measured("sync").into_iter().map(|(bytes, seconds)| seconds * 1e6 / (bytes / 4096.0)).collect();
    let headline = median(&syncs).map(|micros| {
        (format!("{} ms", millis(Some(micros))), "for a write of 4 KiB that is synced to disk".to_owned())
    });
    let mut body = String::new();
    if rates.iter().any(|rate| !rate.runs.is_empty()) {
        body += &bars("Sequential, MB/s", &rates);
    }
    if !syncs.is_empty() {
        let label = "one after the other".to_owned();
        body += &bars("Write and sync 4 KiB, µs", &[Bar { label, series: 2, runs: syncs }]);
    }
    Section {
        name: "disk",
        title: "Disk",
        method: "The disk under the temporary directory, where the cluster has its data, too. A write of the store is \
                 acknowledged after such a sync on most nodes. The file contains zeros, which some disks write \
                 faster than other data.",
        headlines: headline.into_iter().collect(),
        body: if body.is_empty() { body } else { format!("<div class=\"plots\">{body}</div>") },
    }
}

/// `perf`, while the nodes work.
pub(super) fn profile(results: &Results) -> Section {
    let stacks = Stack::fold(&results.outputs("profile", "stacks").concat());
    let share = |samples: u64| format!("{:.1} %", samples as f64 * 100.0 / stacks.samples as f64);
    let rows = stacks.hottest(15).into_iter().map(|(name, samples)| [name, share(samples)]);
    let rows: Vec<[String; 2]> = rows.collect();
    let body = match stacks.samples {
        0 => String::new(),
        samples => format!(
            "<p class=\"legend\"><span><i class=\"kvserver\"></i>kvserver</span> \
             <span><i class=\"raft_core\"></i>raft_core</span> <span><i class=\"fiber_rpc\"></i>fiber_rpc</span> \
             <span><i class=\"fiber_runtime\"></i>fiber_runtime</span> <span><i class=\"kernel\"></i>kernel</span> \
             <span><i class=\"other\"></i>libraries</span></p>\n{}<h3>Functions with most time of their own</h3>\n{}\
             <p>{} samples</p>\n",
            stacks.draw(),
            table(["function", "share"], &rows),
            Figure(samples as f64)
        ),
    };
    Section {
        name: "profile",
        title: "Profile",
        method: "Where the three nodes spend CPU time while clients put and get values. The width of a function \
                 is its share of the time, and it stands on the function that called it. Select one to enlarge it, and \
                 the lowest to see all again.",
        headlines: Vec::new(),
        body,
    }
}
