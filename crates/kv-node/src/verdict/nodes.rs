//! The rules on the members of a shard and their resources. The thresholds are those of
//! `monitoring/alerts.yaml`.

use kv_process::background::Job;
use kv_protocol::command::NodeStatus;

use super::delays::SlowLinks;
use super::{CertificateFacts, Examination, Facts, Kind, NodeFacts, Problem, Refusal, Vitals};
use crate::peers::full_status::FullStatus;

/// From this percentage on, memory is nearly full.
const NEARLY_FULL: u64 = 90;

/// From this percentage of `max_memory` on, hardly any write fits.
const FULL: u64 = 99;

/// Beyond this percentage, failing requests are a problem.
const FAILING: u64 = 1;

/// The jobs without which a node that lacks data does not get it.
const SNAPSHOT_TRANSFER: [Job; 3] = [Job::SnapshotFile, Job::SnapshotSend, Job::SnapshotReceive];

const ARCHIVE_LATE_MS: u64 = 60_000;
const CERTIFICATE_WARNING_MS: u64 = 14 * 86_400_000;

/// Finds the problems of a shard of which some node answers. `lacks_voters` says that too few
/// voters answer for a quorum.
pub(super) fn examine(examination: &mut Examination<'_>, lacks_voters: bool) {
    let shard = examination.shard;
    for node in &shard.nodes {
        presence(examination, node);
        let Some(status) = &node.status else { continue };
        // That note advises a recovery, which loses writes if the other voters are only off.
        if !(lacks_voters && node.lacks_majority()) {
            note(examination, status, node.vitals.as_ref());
        }
        disk(examination, status, node.vitals.as_ref());
        if let Some(vitals) = &node.vitals {
            process(examination, status, vitals);
        }
    }
    memory(examination);
    way_back(examination);
    backup(examination);
    archive(examination);
}

fn presence(examination: &mut Examination<'_>, node: &NodeFacts) {
    let shard = examination.shard;
    let state = match (shard.is_up(node), node.status.is_some()) {
        (true, true) => return,
        (false, true) if SlowLinks::find(shard).is_some_and(|link| link.excuses(node.id)) => return,
        (false, true) => match shard.leader().filter(|_| node.is_cut_off()) {
            Some(leader) => &format!("runs, but does not hear the leader, node {leader}"),
            None => "runs, but does not keep up with the leader",
        },
        (_, false) if node.refusal.is_some() => return refusal(examination, node),
        (true, false) if shard.leader() == Some(node.id) => "leads, but does not answer",
        (true, false) => "does not answer, though the leader counts it as up",
        (false, false) => "is down",
    };
    let kind = if shard.witnesses().contains(&node.id) { ", a witness," } else { "" };
    examination.warn(Kind::NodeDown, Some(node.id), &format!("node {}{kind} {state}", node.id));
}

/// Reports a node that runs, and with which the TLS handshake or the login fails.
pub(super) fn refusal(examination: &mut Examination<'_>, node: &NodeFacts) {
    let (kind, cause) = match &node.refusal {
        None => return,
        Some(Refusal::Handshake(cause)) => (Kind::Certificate, cause),
        Some(Refusal::Login(cause)) => (Kind::NodeDown, cause),
    };
    let text = format!("node {} runs, but new connections to it fail: {cause}", node.id);
    let known = examination.shard.nodes.iter().filter_map(|node| Some((node.id, node.vitals.as_ref()?)));
    let now_ms = known.clone().map(|(_, vitals)| vitals.time_ms).max();
    let expiry_ms = Vitals::expiries_ms(known).remove(&node.id);
    let has_expired = kind == Kind::Certificate && expiry_ms.is_some() && expiry_ms <= now_ms;
    examination.add(kind, has_expired, Some(node.id), &text);
}

/// Splits the note of a node into its failing jobs and the rest.
fn note(examination: &mut Examination<'_>, status: &NodeStatus, vitals: Option<&Vitals>) {
    let id = status.id;
    let leads = examination.shard.leader() == Some(id);
    let mut rest = status.note.clone();
    for (job, text) in vitals.iter().flat_map(|vitals| &vitals.failing_jobs) {
        rest = rest.replace(text, "");
        // Slow links have a problem of their own.
        if job == Job::Links.name() && SlowLinks::find(examination.shard).is_some_and(|it| it.leader == id) {
            continue;
        }
        let kind = match job.split('_').next() {
            _ if Job::STAGES.iter().any(|stage| stage.name() == job) => Kind::Stalled,
            Some("backup") => Kind::Backup,
            Some("archive") => Kind::Archive,
            Some("certificates") => Kind::Certificate,
            Some("slot") => Kind::Move,
            _ => Kind::Node,
        };
        let prolongs_outage =
            SNAPSHOT_TRANSFER.iter().any(|it| it.name() == job) && !examination.shard.serves();
        let is_critical = (kind == Kind::Stalled && leads) || prolongs_outage;
        examination.add(kind, is_critical, Some(id), &format!("node {id}: {text}"));
    }
    if let Some(text) = vitals.and_then(|vitals| vitals.state_note.as_ref()) {
        examination.add(Kind::State, true, Some(id), &format!("node {id}: {text}"));
        rest = rest.replace(text, "");
    }
    let rest = rest.trim_matches([';', ' ']);
    if !rest.is_empty() {
        let kind = if vitals.is_some_and(|vitals| vitals.is_loading) { Kind::Loading } else { Kind::Node };
        examination.add(kind, kind == Kind::Loading && leads, Some(id), &format!("node {id}: {rest}"));
    }
}

fn disk(examination: &mut Examination<'_>, status: &FullStatus, vitals: Option<&Vitals>) {
    let id = status.id;
    let data_node = examination.shard.newest_data_node().and_then(|node| node.status.as_ref());
    let live_bytes = data_node.filter(|_| status.is_witness).unwrap_or(status).live_bytes;
    // A node refuses writes when a snapshot of its data no longer fits. This is the stage before.
    let is_low =
        |it: &&Vitals| it.disk_total > 0 && it.disk_free < 2 * live_bytes + (it.disk_total / 10).min(1 << 30);
    if status.disk_full {
        let leads = examination.shard.leader() == Some(id);
        examination.add(Kind::DiskFull, leads, Some(id), &format!("the disk of node {id} is full"));
    } else if let Some(vitals) = vitals.filter(is_low) {
        let text = format!("the disk of node {id} is nearly full: {} MiB are free", vitals.disk_free >> 20);
        examination.warn(Kind::Disk, Some(id), &text);
    }
}

fn process(examination: &mut Examination<'_>, status: &NodeStatus, vitals: &Vitals) {
    let id = status.id;
    if let share @ NEARLY_FULL.. = percent(status.activity.memory_bytes, vitals.usable_memory) {
        examination.warn(Kind::Memory, Some(id), &format!("node {id} takes {share} % of its RAM"));
    }
    if let Some((text, has_expired)) = vitals.certificate.expiry_warning(vitals.time_ms) {
        examination.add(Kind::Certificate, has_expired, Some(id), &format!("node {id}: {text}"));
    }
    if let Some(text) = vitals.certificate.address_remark(id) {
        examination.remark(&text);
    }
}

impl CertificateFacts {
    /// Says so if a certificate expires soon, and returns whether it has expired.
    pub(crate) fn expiry_warning(&self, now_ms: u64) -> Option<(String, bool)> {
        let certificate = self.expiring.as_deref().unwrap_or("the certificate");
        match self.expiry_ms?.saturating_sub(now_ms) {
            0 => Some((format!("{certificate} has expired"), true)),
            left_ms @ ..CERTIFICATE_WARNING_MS => {
                Some((format!("{certificate} expires in {}", duration(left_ms)), false))
            }
            _ => None,
        }
    }

    /// A missing address is no problem, because clients may use a name.
    pub(crate) fn address_remark(&self, id: u64) -> Option<String> {
        (!self.missing_hosts.is_empty()).then(|| {
            format!(
                "the certificate of node {id} lacks its address {}, so clients must expect a name that it has",
                self.missing_hosts.join(" and ")
            )
        })
    }
}

impl Vitals {
    /// Whether writes that add data get `OOM` if the node leads.
    pub(crate) fn is_out_of_memory(&self) -> bool {
        let share = percent(self.used_memory, self.max_memory);
        (share >= FULL && !self.evicts) || (share >= NEARLY_FULL && self.has_refused_write)
    }
}

/// Only the limit of the leader applies.
fn memory(examination: &mut Examination<'_>) {
    let Some(vitals) = examination.shard.newest().and_then(|node| node.vitals.as_ref()) else { return };
    let share = percent(vitals.used_memory, vitals.max_memory);
    let text = format!("the data takes {share} % of max_memory");
    if vitals.is_out_of_memory() {
        let text = format!("{text}, and writes get OOM. Raise max_memory, or delete keys");
        examination.add(Kind::OutOfMemory, true, None, &text);
    } else if share >= NEARLY_FULL && !vitals.evicts {
        examination.warn(Kind::Memory, None, &text);
    }
}

/// The old server may follow any node.
fn way_back(examination: &mut Examination<'_>) {
    fn of(node: &NodeFacts) -> Option<&(String, bool)> {
        node.vitals.as_ref()?.way_back.as_ref()
    }
    let shard = examination.shard;
    if let Some((address, _)) = shard.newest().and_then(of)
        && !shard.answering().filter_map(|(node, _)| of(node)).any(|(_, is_linked)| *is_linked)
    {
        let text = format!(
            "the way back is broken: Redis at {address} follows no node, and may take writes as a second \
             master. Make it a replica again, or stop it and run `kvctl import --finish`"
        );
        examination.warn(Kind::WayBack, None, &text);
    }
}

/// A member that is down still has its backups.
fn backup(examination: &mut Examination<'_>) {
    let vitals = || examination.shard.nodes.iter().filter_map(|node| node.vitals.as_ref());
    let now_ms = vitals().map(|it| it.time_ms).max().unwrap_or(0);
    let newest = vitals().filter_map(|it| Some((it.backup.as_ref()?.last_ms, it.backup_interval_ms))).max();
    if let Some((last_ms @ 1.., interval_ms)) = newest
        && now_ms.saturating_sub(last_ms) > 2 * interval_ms
    {
        let text =
            format!("the scheduled backup is overdue: the last one is {} old", duration(now_ms - last_ms));
        examination.add(Kind::Backup, true, None, &text);
    }
}

fn archive(examination: &mut Examination<'_>) {
    let shard = examination.shard;
    let is_archived = examination.is_archived;
    let data_nodes = || shard.answering().filter(|(_, status)| !status.is_witness);
    let lacking = data_nodes().filter(|(_, status)| is_archived && status.archive.is_none());
    match Vec::from_iter(lacking.map(|(node, _)| node.id)) {
        all if !all.is_empty() && all.len() == data_nodes().count() => {
            examination.warn(
                Kind::Archive,
                None,
                "no node has the setting `archive`, so its keys cannot be restored",
            );
        }
        some => some.into_iter().for_each(|id| {
            examination.warn(
                Kind::Archive,
                Some(id),
                &format!("node {id} lacks the setting `archive` of the others"),
            );
        }),
    }
    let archives = examination.shard.answering().filter_map(|(_, status)| status.archive.as_ref());
    if let Some(newest) = archives.max_by_key(|it| it.until_ms).filter(|it| it.age_ms > ARCHIVE_LATE_MS) {
        examination.add(
            Kind::Archive,
            true,
            None,
            &format!("the archive is {} behind", duration(newest.age_ms)),
        );
    }
}

/// A request counts on the node of its client, whichever shard has its key.
pub(super) fn failing_requests(facts: &Facts) -> Option<Problem> {
    let vitals =
        || facts.nodes().filter(|node| node.status.is_some()).filter_map(|node| node.vitals.as_ref());
    let requests: u64 = vitals().map(|it| it.requests).sum();
    let failed: u64 = vitals().map(|it| it.failed).sum();
    (requests > 0 && failed * 100 > FAILING * requests).then(|| Problem {
        kind: Kind::Requests,
        is_critical: true,
        shard: None,
        node: None,
        message: format!("{} % of the requests fail.", percent(failed, requests).min(100)),
    })
}

/// Rounds down. A `total` of 0 is no limit.
fn percent(part: u64, total: u64) -> u64 {
    part.saturating_mul(100).checked_div(total).unwrap_or(0)
}

fn duration(milliseconds: u64) -> String {
    match milliseconds / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} d", seconds / 86_400),
    }
}
