//! `LATENCY`. Its only event is `command`.

use std::fmt::Write as _;

use kv_store::redis::{Latency, Spec};

use super::{Context, lower};
use crate::resp::decode::Arguments;
use crate::resp::latency::Spikes;
use crate::resp::settings::Setting;

const EVENT: &str = "command";

pub(super) fn latency(context: &mut Context<'_>, subcommand: Latency, words: Arguments<'_>) {
    let server = context.server;
    let version = context.session.version;
    let is_meant = words.len() == 2 || (2..words.len()).any(|index| lower(words, index) == EVENT);
    let Spikes { samples, longest } = server.statistics.latencies.spikes.lock(|spikes| match subcommand {
        _ if !is_meant => Spikes::default(),
        Latency::Reset => std::mem::take(spikes),
        _ => spikes.clone(),
    });
    let out = &mut *context.out;
    match subcommand {
        Latency::Histogram => histograms(context, words),
        Latency::Reset => out.count(u64::from(!samples.is_empty())),
        Latency::History => {
            out.array(samples.len());
            for (second, took) in samples {
                out.array(2);
                out.count(second);
                out.count(took);
            }
        }
        Latency::Latest => {
            out.array(usize::from(!samples.is_empty()));
            if let Some(&(second, took)) = samples.back() {
                out.array(4);
                out.bulk(EVENT.as_bytes());
                [second, took, longest].into_iter().for_each(|number| out.count(number));
            }
        }
        Latency::Graph if samples.is_empty() => {
            out.error(&format!(
                "ERR No samples available for event '{}'",
                String::from_utf8_lossy(words.get(2))
            ));
        }
        Latency::Graph => {
            let mut text = format!("{EVENT} - all time high {longest} ms\n");
            for (second, took) in samples {
                let bar = "#".repeat((took * 60).div_ceil(longest) as usize);
                writeln!(text, "{second} {took:>6} ms {bar}").expect("writing to a String does not fail");
            }
            out.verbatim(&text, version);
        }
        Latency::Doctor => {
            let found = match (server.settings.get(Setting::LatencyThreshold), samples.len()) {
                (0, 0) => "The latency monitor is off: CONFIG SET latency-monitor-threshold MILLISECONDS."
                    .to_owned(),
                (_, seconds) => {
                    format!("Seconds with a slow command: {seconds}. The slowest took {longest} ms.")
                }
            };
            out.verbatim(
                &format!("{found}\nSLOWLOG GET shows slow commands, /metrics shows latencies.\n"),
                version,
            );
        }
    }
}

/// `LATENCY HISTOGRAM [command ...]`. The name of a command stands for its subcommands, too.
fn histograms(context: &mut Context<'_>, words: Arguments<'_>) {
    let names: std::collections::BTreeSet<String> =
        (2..words.len()).map(|index| lower(words, index)).collect();
    let is_meant =
        |row: &Spec| names.is_empty() || names.contains(row.name) || names.contains(row.command().name);
    let all: Vec<_> =
        context.server.statistics.latencies.distributions().filter(|(row, _)| is_meant(row)).collect();
    let out = &mut *context.out;
    let version = context.session.version;
    out.map(all.len(), version);
    for (row, distribution) in all {
        let buckets = distribution.by_doubling_bounds();
        out.bulk(row.name.as_bytes());
        out.map(2, version);
        out.bulk(b"calls");
        out.count(distribution.count());
        out.bulk(b"histogram_usec");
        out.map(buckets.len(), version);
        buckets.into_iter().flat_map(<[u64; 2]>::from).for_each(|number| out.count(number));
    }
}
