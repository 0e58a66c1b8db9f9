//! What a server has learnt about each method, and the decisions that follow for its calls.
//!
//! Every call that gets a fiber passes [`Method::admit`] and [`Method::end`], whatever protocol has
//! brought it. [`shedding`](super::shedding) decides whether it runs, and
//! [`placement`](super::placement) where.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::{Handle, Runs, time};
use rustc_hash::FxHashMap;

use super::placement::Placement;
use super::shedding::{CommonQueue, End, Entry, Shedder, UNLIMITED};
use crate::service::Service;

/// The methods of a service that the server remembers. Callers choose the names, so at the limit
/// those that no call has shown to exist are forgotten. A further method is new at each call.
const MAX_METHODS: usize = 256;

/// See [`ServerBuilder::sheds`](super::ServerBuilder::sheds).
pub(super) type Sheds = Box<dyn Fn(&str, &str) -> bool + Send + Sync>;

/// What all methods of a server share.
pub(super) struct Common {
    sheds: Sheds,
    /// The time from which nanoseconds count.
    epoch: Instant,
    /// It is locked after the record of a method.
    queue: Spin<CommonQueue>,
}

/// A service, and its methods that have been called.
pub(super) struct Methods {
    pub(super) service: Arc<dyn Service>,
    common: Arc<Common>,
    known: Spin<FxHashMap<Box<str>, Arc<Method>>>,
}

/// One method of a service.
pub(super) struct Method {
    pub(super) service: Arc<dyn Service>,
    pub(super) name: Box<str>,
    is_shed: bool,
    common: Arc<Common>,
    record: Spin<Record>,
}

#[derive(Default)]
struct Record {
    shedder: Shedder,
    placement: Placement,
    exists: bool,
}

/// The decisions about an admitted call.
pub(super) struct Verdict {
    /// `None` for a call that is not subject to shedding.
    pub(super) entry: Option<Entry>,
    /// Whether the call may share the workers with connections.
    pub(super) is_trusted: bool,
}

/// How far an admitted call has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// The method has not run, or does not exist.
    NotRun,
    /// The call waited for its start until it was too late.
    Expired,
    /// The handler has begun, and has not done its work.
    Begun,
    Served,
}

impl Common {
    pub(super) fn new(sheds: Sheds) -> Common {
        Common { sheds, epoch: time::now(), queue: Spin::default() }
    }
}

impl Methods {
    pub(super) fn new(service: Arc<dyn Service>, common: Arc<Common>) -> Methods {
        Methods { service, common, known: Spin::default() }
    }

    /// Returns the method of this name, which may not exist.
    #[inline]
    pub(super) fn get(&self, name: &str) -> Arc<Method> {
        self.known.lock(|known| known.get(name).cloned()).unwrap_or_else(|| self.add(name))
    }

    #[cold]
    fn add(&self, name: &str) -> Arc<Method> {
        let new = Arc::new(Method {
            service: Arc::clone(&self.service),
            name: name.into(),
            is_shed: (self.common.sheds)(self.service.name(), name),
            common: Arc::clone(&self.common),
            record: Spin::default(),
        });
        self.known.lock(|known| {
            if known.len() >= MAX_METHODS {
                known.retain(|_, it| Arc::strong_count(it) > 1 || it.record.lock(|record| record.exists));
            }
            if known.len() >= MAX_METHODS {
                return new;
            }
            Arc::clone(known.entry(name.into()).or_insert(new))
        })
    }
}

impl Method {
    /// Decides about a call that began to arrive at `since`, and whose caller waits for `budget`.
    /// Returns `None` if the call would miss that deadline. A stream lasts as long as its caller
    /// wants, so it is never shed. `is_spare` says that the call has one of the last places of its
    /// connection, which a queue must leave to health checks and other methods.
    #[inline]
    pub(super) fn admit(
        &self,
        since: Instant,
        budget: Option<Duration>,
        is_stream: bool,
        is_spare: bool,
    ) -> Option<Verdict> {
        let now = self.nanos(since);
        let budget = budget.map_or(UNLIMITED, nanos);
        self.record.lock(|record| {
            if is_spare && !is_stream && budget < UNLIMITED && record.shedder.refuses_growth(now, budget) {
                return None;
            }
            let entry = if self.is_shed && !is_stream {
                Some(record.shedder.admit(&self.common.queue, now, budget)?)
            } else {
                None
            };
            Some(Verdict { entry, is_trusted: record.placement.is_trusted(now) })
        })
    }

    /// Whether a call that has waited for a handler thread would end after its `deadline`.
    pub(super) fn is_hopeless(&self, deadline: Instant) -> bool {
        let now = self.nanos(time::now());
        let left = self.nanos(deadline).saturating_sub(now);
        self.record.lock(|record| {
            record.shedder.is_overloaded(&self.common.queue, now) && left < 2 * record.placement.least_run()
        })
    }

    /// Returns a time for which nearly every call holds its thread.
    pub(super) fn least_run(&self) -> Duration {
        Duration::from_nanos(self.record.lock(|record| record.placement.least_run()))
    }

    /// See [`Placement::is_uneven`].
    pub(super) fn is_uneven(&self) -> bool {
        self.record.lock(|record| record.placement.is_uneven())
    }

    /// Counts the end of an admitted call, just after it. `runs` are known if the call was timed.
    #[inline]
    pub(super) fn end(&self, entry: Option<Entry>, progress: Progress, runs: Option<Runs>) {
        // The end of the timing has read the clock.
        let now = self.nanos(if runs.is_some() { time::recent() } else { time::now() });
        let end = match progress {
            Progress::NotRun | Progress::Begun => End::Abandoned,
            Progress::Expired => End::Expired,
            Progress::Served => End::Served(now),
        };
        let has_run = matches!(progress, Progress::Begun | Progress::Served);
        self.record.lock(|record| {
            record.exists |= has_run;
            if let Some(entry) = entry {
                record.shedder.end(&self.common.queue, entry, end);
            }
            if let Some(runs) = runs.filter(|_| has_run) {
                let longest_now = || Handle::try_current().map_or(0, |it| nanos(it.longest_timed_run()));
                let (held, longest) = (nanos(runs.total()), nanos(runs.longest()));
                record.placement.note_call(now, held, longest, record.shedder.in_flight(), longest_now);
            }
        });
    }

    #[inline]
    fn nanos(&self, instant: Instant) -> u64 {
        nanos(instant.saturating_duration_since(self.common.epoch))
    }
}

/// Deadlines are at most a year away, so the sum does not overflow.
#[inline]
fn nanos(duration: Duration) -> u64 {
    duration.as_secs() * 1_000_000_000 + u64::from(duration.subsec_nanos())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{CallContext, Status};

    struct Empty;

    impl Service for Empty {
        fn name(&self) -> &str {
            "Empty"
        }

        fn call(&self, _: &CallContext, method: &str, _: Bytes) -> Result<Bytes, Status> {
            Err(Status::unknown_method("Empty", method))
        }
    }

    #[test]
    fn invented_names_displace_no_method_that_exists() {
        let methods = Methods::new(Arc::new(Empty), Arc::new(Common::new(Box::new(|_, _| true))));
        let call = |name: &str, progress| methods.get(name).end(None, progress, None);
        call("early", Progress::Served);
        (0..1000).for_each(|number| call(&number.to_string(), Progress::NotRun));
        call("late", Progress::Served);
        (1000..2000).for_each(|number| call(&number.to_string(), Progress::NotRun));
        methods.known.lock(|known| {
            assert!(known.len() <= MAX_METHODS && known.contains_key("early") && known.contains_key("late"));
        });
    }
}
