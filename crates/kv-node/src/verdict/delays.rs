//! The rules on what makes writes slow: a disk, the link of the leader, or a throttle.
//!
//! No rule compares a node with the others alone. The fault of a second node would hide the first.

use super::{Examination, Kind, ShardFacts, named};

/// A disk is slow if its median fsync takes this long.
const SLOW_FLUSH_US: u64 = 25_000;

/// The links from the leader for which each commit waits.
pub(super) struct SlowLinks<'a> {
    pub(super) leader: u64,
    followers: &'a [u64],
    /// Whether the end at the leader is at fault, because all of its links are slow. Of a single
    /// link, either end may be.
    is_leaders: bool,
}

impl SlowLinks<'_> {
    pub(super) fn find(shard: &ShardFacts) -> Option<SlowLinks<'_>> {
        let leader = shard.named_leader().filter(|leader| !shard.is_gone(*leader))?;
        // A leader behind a narrow link may not answer in time, so its last vitals count.
        let followers = &shard.node(leader)?.vitals.as_ref()?.slow_links;
        let mut others = shard.answering().map(|(node, _)| node.id).filter(|id| *id != leader);
        let is_leaders = followers.len() > 1 && others.all(|id| followers.contains(&id) || !shard.votes(id));
        (!followers.is_empty()).then_some(SlowLinks { leader, followers, is_leaders })
    }

    /// Whether the link of the leader is why a follower does not keep up.
    pub(super) fn excuses(&self, follower: u64) -> bool {
        self.is_leaders && self.followers.contains(&follower)
    }
}

pub(super) fn examine(examination: &mut Examination<'_>) {
    throttles(examination);
    link(examination);
    disks(examination);
}

/// A former leader may still report its last delay, so only the present one counts.
fn throttles(examination: &mut Examination<'_>) {
    let shard = examination.shard;
    let Some((leader, status)) = shard.answering().find(|(node, _)| Some(node.id) == shard.leader()) else {
        return;
    };
    if let Some(id) = status.delays_writes_for {
        let text = format!("writes are delayed for node {id}: its snapshot is late, and its disk would fill");
        examination.warn(Kind::Delay, Some(id), &text);
    }
    if leader.vitals.as_ref().is_some_and(|vitals| vitals.delays_writes_for_memory) {
        let text =
            format!("writes are delayed for node {}: its memory grows too fast, or is full", leader.id);
        examination.warn(Kind::Delay, Some(leader.id), &text);
    }
}

fn link(examination: &mut Examination<'_>) {
    let Some(SlowLinks { leader, followers, is_leaders }) = SlowLinks::find(examination.shard) else {
        return;
    };
    let followers = named(followers);
    let text = if is_leaders {
        format!("the link of node {leader}, the leader, is slow: writes wait until they reach {followers}")
    } else {
        format!("writes wait for the link from node {leader}, the leader, to {followers}")
    };
    examination.warn(Kind::SlowLink, is_leaders.then_some(leader), &text);
}

/// The best of the last periods counts, so a slow moment does not.
fn disks(examination: &mut Examination<'_>) {
    let shard = examination.shard;
    for (node, _) in shard.answering() {
        if let Some(us @ SLOW_FLUSH_US..) = node.vitals.as_ref().and_then(|vitals| vitals.flushes.lowest_us) {
            let text = format!("the disk of node {} is slow: an fsync takes {} ms", node.id, us / 1000);
            examination.warn(Kind::SlowDisk, Some(node.id), &text);
        }
    }
}
