//! Metrics: plain atomics on the path of a request, Prometheus text at `/metrics`.
//!
//! A part of the server asks the [`Registry`] for its [`Counter`]s, [`Gauge`]s and [`Histogram`]s
//! once and then only touches atomics. What is a number somewhere else already (the log's syncs,
//! the term) is written at the time of the scrape with [`Text`]. Names are etcd's in spirit: `kv_`,
//! `raft_`, `wal_`, `rpc_`, `fiber_`, `process_`, base units, `_total` for what only grows.

pub mod text;

pub mod value;

pub mod clerks;
mod distribution;

mod cgroup;

pub mod process;

pub mod fibers;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use fiber_runtime::sync::Spin;

pub use distribution::Distribution;
pub use text::Text;
pub use value::{Buckets, Sample};
pub use value::{Counter, Gauge, Histogram};

use crate::background::Failures;

/// The metrics of one server. Cheap to clone; all clones are the same registry.
#[derive(Clone, Default)]
pub struct Registry {
    /// A scrape shares the list, and a new series copies it meanwhile.
    families: Arc<Spin<Arc<Vec<Family>>>>,
    /// See [`Registry::before_reads`].
    flushes: Arc<Spin<Arc<[Flush]>>>,
    /// Each part that has metrics reports the failures of its background jobs here.
    pub failures: Failures,
}

type Flush = Arc<dyn Fn() + Send + Sync>;

/// All metrics of one name. They differ in their labels.
#[derive(Clone)]
struct Family {
    name: &'static str,
    help: &'static str,
    series: Vec<(String, Series)>,
}

#[derive(Clone)]
enum Series {
    Counter(Arc<Counter>),
    Gauge(Arc<Gauge>),
    /// Counts nanoseconds.
    Seconds(Arc<Counter>),
    Histogram(Arc<Histogram>),
}

impl Registry {
    /// A registry without metrics.
    pub fn new() -> Self {
        Registry::default()
    }

    /// The counter of this name and these labels; made when it is new. `name` ends in `_total`.
    ///
    /// # Panics
    /// If the name belongs to a metric of another kind.
    pub fn counter(&self, name: &'static str, help: &'static str, labels: &[(&str, &str)]) -> Arc<Counter> {
        match self.series(name, help, labels, || Series::Counter(Arc::default())) {
            Series::Counter(counter) => counter,
            _ => panic!("metric {name} is not a counter"),
        }
    }

    /// The counter that the Redis port and the dashboard share.
    pub fn wrong_passwords(&self) -> Arc<Counter> {
        let help = "Attempts of Redis clients and browsers to log in with a wrong password.";
        self.counter("kv_wrong_passwords_total", help, &[])
    }

    /// A counter of nanoseconds, which is shown in seconds. `name` ends in `_seconds_total`.
    ///
    /// # Panics
    /// If the name belongs to a metric of another kind.
    pub fn seconds(&self, name: &'static str, help: &'static str, labels: &[(&str, &str)]) -> Arc<Counter> {
        match self.series(name, help, labels, || Series::Seconds(Arc::default())) {
            Series::Seconds(counter) => counter,
            _ => panic!("metric {name} counts no seconds"),
        }
    }

    /// The gauge of this name and these labels; made when it is new.
    ///
    /// # Panics
    /// If the name belongs to a metric of another kind.
    pub fn gauge(&self, name: &'static str, help: &'static str, labels: &[(&str, &str)]) -> Arc<Gauge> {
        match self.series(name, help, labels, || Series::Gauge(Arc::default())) {
            Series::Gauge(gauge) => gauge,
            _ => panic!("metric {name} is not a gauge"),
        }
    }

    /// The histogram of durations of this name and these labels; made when it is new. `name` ends
    /// in `_seconds`.
    ///
    /// # Panics
    /// If the name belongs to a metric of another kind.
    pub fn histogram(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &[(&str, &str)],
    ) -> Arc<Histogram> {
        match self.series(name, help, labels, || Series::Histogram(Arc::default())) {
            Series::Histogram(histogram) => histogram,
            _ => panic!("metric {name} is not a histogram"),
        }
    }

    fn series(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &[(&str, &str)],
        make: impl FnOnce() -> Series,
    ) -> Series {
        let labels = text::labels(labels);
        let made = make();
        self.families.lock(|families| {
            let families = Arc::make_mut(families);
            let at = families.iter().position(|family| family.name == name).unwrap_or_else(|| {
                families.push(Family { name, help, series: Vec::new() });
                families.len() - 1
            });
            let family = &mut families[at];
            if let Some((_, known)) = family.series.iter().find(|(known, _)| *known == labels) {
                return known.clone();
            }
            family.series.push((labels, made.clone()));
            made
        })
    }

    /// Calls `flush` before each reading, for a part whose workers gather their counts separately.
    pub fn before_reads(&self, flush: impl Fn() + Send + Sync + 'static) {
        let flush: Flush = Arc::new(flush);
        self.flushes.lock(|all| *all = all.iter().cloned().chain([flush]).collect());
    }

    /// Returns the families with current values. They are read outside the lock: a scrape must not
    /// hold up a connection that registers.
    fn current(&self) -> Arc<Vec<Family>> {
        self.flushes.lock(|all| Arc::clone(all)).iter().for_each(|flush| flush());
        self.families.lock(|families| Arc::clone(families))
    }

    /// The counters of this name together, as far as `counts` accepts the value of their one label.
    pub fn sum_where(&self, name: &str, counts: impl Fn(&str) -> bool) -> u64 {
        let families = self.current();
        let figure = |(labels, series): &(String, Series)| match series {
            Series::Counter(it) if it.get() > 0 && labels.split('"').nth(1).is_some_and(&counts) => it.get(),
            _ => 0,
        };
        families.iter().filter(|it| it.name == name).flat_map(|it| &it.series).map(figure).sum()
    }

    /// All counters and gauges of this name together.
    pub fn sum(&self, name: &str) -> u64 {
        let mut sum = 0;
        self.visit(&[name], |series| match series {
            Series::Counter(counter) => sum += counter.get(),
            Series::Gauge(gauge) => sum += u64::try_from(gauge.get()).unwrap_or(0),
            Series::Seconds(_) | Series::Histogram(_) => {}
        });
        sum
    }

    /// How many durations the histograms of this name have counted, and their sum in microseconds.
    pub fn durations(&self, name: &str) -> (u64, u64) {
        let mut count = 0;
        let mut microseconds = 0;
        self.visit(&[name], |series| {
            if let Series::Histogram(histogram) = series {
                count += histogram.count();
                microseconds += histogram.microseconds();
            }
        });
        (count, microseconds)
    }

    /// What the histograms of these names have counted, together.
    pub fn distribution(&self, names: &[&str]) -> Distribution {
        let mut sum = Buckets::default();
        self.visit(names, |series| {
            if let Series::Histogram(histogram) = series {
                sum.add_all(&histogram.buckets());
            }
        });
        sum.distribution()
    }

    /// Calls `visit` for each series of these names.
    fn visit(&self, names: &[&str], mut visit: impl FnMut(&Series)) {
        let families = self.current();
        let named = families.iter().filter(|family| names.contains(&family.name));
        named.flat_map(|family| &family.series).for_each(|(_, series)| visit(series));
    }

    /// Appends every metric in the Prometheus text format.
    pub fn encode(&self, out: &mut String) {
        let families = self.current();
        let mut text = Text::new(out);
        for Family { name, help, series } in &*families {
            let kind = match series.first() {
                Some((_, Series::Gauge(_))) => "gauge",
                Some((_, Series::Histogram(_))) => "histogram",
                _ => "counter",
            };
            text.family(name, help, kind);
            for (labels, series) in series {
                match series {
                    Series::Counter(counter) => text.sample(name, labels, counter.get()),
                    Series::Gauge(gauge) => text.sample(name, labels, gauge.get()),
                    // Most commands are never called, and a float takes longer to write.
                    Series::Seconds(counter) if counter.get() == 0 => text.sample(name, labels, 0),
                    Series::Seconds(counter) => text.sample(name, labels, counter.get() as f64 / 1e9),
                    Series::Histogram(histogram) => histogram.encode(&mut text, name, labels),
                }
            }
        }
    }
}
