//! How long the work of a node takes. The data of a run is tiny, so each byte of a snapshot and
//! each replayed entry stands for many, by the [`Size`] of the run.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Range;
use std::time::Duration;

use fiber_runtime::sim::Host;
use fiber_runtime::time;
use kvserver::daemon::sim::{Work, set_pace};

use crate::machine::Machine;
use crate::trace;

/// How large a store seems. The default takes no time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Size {
    /// To load a byte of a snapshot. To save one takes half of that.
    pub(crate) per_byte: Duration,
    /// To apply an entry that was committed before the node has started.
    pub(crate) per_entry: Duration,
    /// No load and no replay takes longer.
    pub(crate) longest: Duration,
}

impl Size {
    /// A snapshot of 5 kB loads in `longest`, and so do 500 entries.
    pub(crate) const fn loading_in(longest: Duration) -> Size {
        let nanos = longest.as_nanos() as u64;
        Size {
            per_byte: Duration::from_nanos(nanos / 5000),
            per_entry: Duration::from_nanos(nanos / 500),
            longest,
        }
    }

    fn time_of(&self, bytes: Range<u64>) -> Duration {
        let up_to = |offset: u64| (self.per_byte * offset as u32).min(self.longest);
        up_to(bytes.end) - up_to(bytes.start)
    }
}

/// The state of one process.
struct Pace {
    shard: usize,
    size: Size,
    /// The entry after those that it replays.
    replay_end: u64,
    replay_time_left: Duration,
    loads_until: Duration,
    /// Work that does not end.
    held: Option<fn(&Work) -> bool>,
}

thread_local! {
    static PACES: RefCell<BTreeMap<IpAddr, Pace>> = RefCell::default();
    /// For each shard, the entry after those that any node has applied.
    static APPLIED_ENDS: RefCell<BTreeMap<usize, u64>> = RefCell::default();
}

/// Called before the node of a machine starts.
pub(crate) fn begin(machine: &Machine, size: Size) {
    set_pace(take_time);
    let shard = machine.shard;
    let replay_end = APPLIED_ENDS.with_borrow(|ends| ends.get(&shard).copied().unwrap_or(0));
    let pace = Pace {
        shard,
        size,
        replay_end,
        replay_time_left: size.longest,
        loads_until: trace::now(),
        held: None,
    };
    PACES.with_borrow_mut(|paces| paces.insert(machine.host.ip(), pace));
}

/// The last moment at which the node of a machine has started, loaded or replayed.
pub(crate) fn loads_until(machine: &Machine) -> Duration {
    PACES.with_borrow(|paces| paces.get(&machine.host.ip()).map_or(Duration::MAX, |pace| pace.loads_until))
}

/// Lets some work of a node hang, until the next call or start.
pub(crate) fn hold(machine: &Machine, held: Option<fn(&Work) -> bool>) {
    with_pace(machine.host.ip(), |pace| pace.held = held);
}

fn with_pace<T>(ip: IpAddr, visit: impl FnOnce(&mut Pace) -> T) -> Option<T> {
    PACES.with_borrow_mut(|paces| paces.get_mut(&ip).map(visit))
}

fn take_time(work: Work) {
    let Some(ip) = Host::current().map(|host| host.ip()) else { return };
    while with_pace(ip, |pace| pace.held.is_some_and(|is_held| is_held(&work))) == Some(true) {
        time::sleep(Duration::from_millis(50));
    }
    if let Some(span) = with_pace(ip, |pace| pace.spend(work)).filter(|span| !span.is_zero()) {
        time::sleep(span);
    }
}

impl Pace {
    fn spend(&mut self, work: Work) -> Duration {
        let span = match work {
            Work::Execute => return Duration::ZERO,
            Work::Save(bytes) => return self.size.time_of(bytes) / 2,
            Work::Load(bytes) => self.size.time_of(bytes),
            Work::Apply(entries) => self.replay(entries),
        };
        if !span.is_zero() {
            self.loads_until = trace::now() + span;
        }
        span
    }

    fn replay(&mut self, entries: Range<u64>) -> Duration {
        APPLIED_ENDS.with_borrow_mut(|ends| {
            let end = ends.entry(self.shard).or_default();
            *end = entries.end.max(*end);
        });
        let count = entries.end.min(self.replay_end).saturating_sub(entries.start);
        let span = (self.size.per_entry * count as u32).min(self.replay_time_left);
        self.replay_time_left -= span;
        span
    }
}
