//! What a report says about the moves that are left: their bytes, and what stands in their way. It
//! applies the [limits](kv_protocol::slots::limits) that admit a move, and decides nothing.

use std::time::Duration;

use fiber_rpc::{Code, Status};
use kv_process::runtime::at_once;
use kv_protocol::slots::limits::check_clocks;
use kv_protocol::slots::{Map, Sizes};
use kv_protocol::wire::shards::{Description, Listed, Planned, Report};

use super::Resharder;

/// How long a report waits for the sizes of slots. It does without those that are late.
const REPORT_TIME: Duration = Duration::from_millis(500);

/// How long a rebalance waits for the sizes of slots.
const PLAN_TIME: Duration = Duration::from_secs(3);

impl Resharder {
    /// Returns how far the clock in a description is ahead of this shard's, at least. The
    /// description was made within the last `age`.
    pub(super) fn clock_offset_of(&self, description: &Description, age: Duration) -> Option<i64> {
        let clock = description.clock_ms?.cast_signed();
        let now = self.group.clock_ms().cast_signed();
        Some(clock - clock.clamp(now - age.as_millis() as i64, now))
    }

    /// Adds the planned moves and the warnings to a report.
    pub(super) fn forecast(&self, mut report: Report) -> Report {
        report.planned = at_once(&report.shards, |source| self.plan_of(source, &report.shards)).concat();
        let Report { shards, planned, warnings, .. } = &mut report;
        warnings.extend(shards.iter().filter_map(|shard| shard.check_room(planned).err()));
        if let Some((first, base)) = shards.iter().find_map(|it| Some((it.id, it.clock_offset_ms?))) {
            for shard in shards {
                let Some(offset) = &mut shard.clock_offset_ms else { continue };
                *offset -= base;
                warnings.extend(check_clocks(&format!("shard {}", shard.id), first, *offset).err());
            }
        }
        report
    }

    fn plan_of(&self, source: &Listed, all: &[Listed]) -> Vec<Planned> {
        let leaving = source.slots.without(&source.goal);
        if leaving.is_empty() {
            return Vec::new();
        }
        let deadline = self.group.call_deadline(REPORT_TIME);
        let ask = |_| self.shards.sizes(source.id, &leaving, deadline).ok();
        let sizes = source.leader.as_ref().and_then(ask);
        let plan = |target: &Listed| {
            let slots = Some(leaving.within(&target.goal)).filter(|slots| !slots.is_empty())?;
            let sum = |sizes: &Sizes| sizes.iter().filter(|it| slots.contains(*it.0)).map(|it| it.1).sum();
            Some(Planned { from: source.id, to: target.id, bytes: sizes.as_ref().map(sum)? })
        };
        all.iter().filter_map(plan).collect()
    }

    /// Returns the sizes of all slots.
    pub(super) fn all_sizes(&self, map: &Map) -> Result<Sizes, Status> {
        let deadline = self.group.call_deadline(PLAN_TIME);
        let owners = map.shards.iter().filter(|(_, shard)| !shard.slots.is_empty());
        let mut all = Sizes::new();
        for answer in at_once(owners, |(id, shard)| self.shards.sizes(*id, &shard.slots, deadline)) {
            all.extend(answer.map_err(|problem| Status::not_executed(Code::Unavailable, problem))?);
        }
        Ok(all)
    }
}
