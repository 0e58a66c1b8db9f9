//! What `kvctl status` and `kvctl top` print: a table of nodes for each shard.

use std::io;

use kv_node::peers::full_status::FullStatus;
use kv_process::background::Job;
use kv_protocol::command::{Health, NodeStatus, Role};
use kv_protocol::wire::hot_keys::KeyTotals;
use kv_protocol::wire::shards::Listed;
use kv_transfer::{say, terminal};
use serde_json::{Value, json};

use crate::output::Output;
use crate::survey::{Look, Survey, Surveys};
use crate::top::Figures;
use crate::{health, shards, table};

impl Output {
    /// The state of each node. A terminal gets the verdict first.
    pub(crate) fn nodes(&self, surveys: &Surveys) {
        let verdict = health::verdict(surveys);
        if self.is_terminal() && !self.is_json() {
            health::lines(surveys, &verdict).iter().for_each(|line| self.line(line.as_bytes()));
            self.line(b"");
        }
        let more = [("health", json!(verdict))];
        let is_archived =
            surveys.nodes().any(|look| look.status.as_ref().is_ok_and(|it| it.archive.is_some()));
        // The exit status reports a failure.
        let _ = self.shards(surveys, &more, nodes_json, |survey| {
            self.nodes_table(survey, is_archived);
            Ok(())
        });
    }

    /// What the nodes have done lately.
    ///
    /// # Errors
    /// Its reader has closed it.
    pub(crate) fn figures(
        &self,
        surveys: &Surveys,
        of: impl Fn(&Look) -> Figures,
        hot_keys: &KeyTotals,
    ) -> io::Result<()> {
        let figures = |survey: &Survey| Vec::from_iter(survey.nodes.iter().map(&of));
        let key_json = |(key, requests): &(Vec<u8>, u64)| json!({ "key": terminal::quoted(key), "requests_per_second": requests });
        self.shards(
            surveys,
            &[("hot_keys", hot_keys.iter().map(key_json).collect())],
            |survey| figures_json(&figures(survey), &survey.health),
            |survey| self.figures_table(&figures(survey), &survey.health),
        )?;
        if self.is_json() || hot_keys.is_empty() {
            return Ok(());
        }
        self.write(b"\nrequests/s  hot key")?;
        let line = |(key, requests): &(Vec<u8>, u64)| {
            [format!("{requests:<10}  ").into_bytes(), self.data(key)].concat()
        };
        hot_keys.iter().try_for_each(|key| self.write(&line(key)))
    }

    /// Prints each shard. The JSON object is that of the given nodes, and has all shards in
    /// `shards`, and the fields of `more`.
    fn shards(
        &self,
        surveys: &Surveys,
        more: &[(&str, Value)],
        json: impl Fn(&Survey) -> Value,
        table: impl Fn(&Survey) -> io::Result<()>,
    ) -> io::Result<()> {
        if self.is_json() {
            let shard = |(shard, survey): (Option<&Listed>, &Survey)| {
                let shard = shard?;
                let mut object = json(survey);
                object["id"] = shard.id.into();
                object["slot_count"] = shard.slot_count.into();
                Some(object)
            };
            let mut all = json(&surveys.given);
            if surveys.report.is_some() {
                all["shards"] = surveys.each().filter_map(shard).collect();
            }
            more.iter().for_each(|(name, value)| all[*name] = value.clone());
            return self.write(all.to_string().as_bytes());
        }
        for (index, (shard, survey)) in surveys.each().enumerate() {
            if let Some(Listed { id, cluster, slot_count, .. }) = shard {
                let gap = if index > 0 { "\n" } else { "" };
                self.write(format!("{gap}shard {id} ({cluster}), slots: {slot_count}").as_bytes())?;
            }
            table(survey)?;
        }
        let Some(report) = &surveys.report else { return Ok(()) };
        // A recovery loses writes if nodes are only off. `kvctl shard list` has that advice.
        let notes = shards::notes(report, !self.is_terminal());
        notes.iter().try_for_each(|note| self.write(note.as_bytes()))
    }

    fn nodes_table(&self, survey: &Survey, is_archived: bool) {
        let mut rows = vec![
            [
                "node",
                "address",
                "role",
                "term",
                "leader",
                "commit",
                "applied",
                "last log",
                "snapshot",
                "keys",
                "state hash",
                "zone",
                "RTT",
                "lag",
            ]
            .map(str::to_owned),
        ];
        let mut notes = Vec::new();
        for (index, look @ Look { id, address, .. }) in survey.nodes.iter().enumerate() {
            let Ok(node) = &look.status else {
                rows.push(silent_row(*id, address));
                continue;
            };
            // At a terminal, the verdict has the notes of the members.
            if !self.is_terminal() || index >= survey.member_looks().len() {
                notes.extend(notes_on(node, &survey.health));
            }
            let member = survey.health.get(node.id);
            let round_trip = member.map(|member| member.round_trip_us).filter(|it| *it > 0);
            rows.push([
                node.id.to_string(),
                address.to_string(),
                role(node).to_owned(),
                node.term.to_string(),
                node.leader_id.map_or("-".to_owned(), |leader| leader.to_string()),
                node.commit_index.to_string(),
                node.applied_index.to_string(),
                node.last_log_index.to_string(),
                node.snapshot_index.to_string(),
                of_data_node(node, node.keys.to_string()),
                of_data_node(node, node.state_hash.clone()),
                survey.zone_of(node.id).unwrap_or("-").to_owned(),
                round_trip.map_or("-".to_owned(), |it| format!("{:.1}ms", it as f64 / 1000.0)),
                member.map_or("-".to_owned(), |member| member.lag.to_string()),
            ]);
        }
        self.table(&rows, &["state hash", "snapshot", "last log", "applied", "zone", "RTT", "leader"]);
        for note in notes {
            self.line(note.as_bytes());
        }
        // Programs read the output as one line for each node.
        let silent = survey.nodes.iter().filter_map(Look::silence);
        let spare_voters = survey.health.spare_voters().filter(|_| !self.is_terminal());
        let tolerance = spare_voters.map(|spare| health::tolerance(spare, &survey.health));
        for line in silent.chain(survey.split()).chain(is_archived.then(|| archive(survey))).chain(tolerance)
        {
            say!("{line}");
        }
    }

    fn figures_table(&self, figures: &[Figures], health: &Health) -> io::Result<()> {
        let titles = [
            "node",
            "address",
            "role",
            "requests/s",
            "avg µs",
            "applied/s",
            "clients",
            "CPU",
            "memory",
            "keys",
            "lag",
        ];
        let newest =
            figures.iter().filter_map(|figures| Some(figures.status.as_ref().ok()?.commit_index)).max();
        let row = |figures: &Figures| {
            let Ok(status) = &figures.status else { return silent_row(figures.id, &figures.address) };
            let is_witness = health.witnesses.contains(&status.id) && status.role != Role::Leader;
            let down = if is_up(status, health) { "" } else { " (down)" };
            [
                status.id.to_string(),
                figures.address.clone(),
                format!("{}{down}", if is_witness { "witness" } else { status.role.as_str() }),
                format!("{:.0}", figures.requests),
                format!("{:.0}", figures.request_us),
                format!("{:.0}", figures.applied),
                status.activity.clients.to_string(),
                format!("{:.0} %", figures.processors * 100.0),
                format!("{} MiB", status.activity.memory_bytes >> 20),
                status.keys.to_string(),
                newest.unwrap_or(0).saturating_sub(status.applied_index).to_string(),
            ]
        };
        let rows: Vec<[String; 11]> =
            [titles.map(str::to_owned)].into_iter().chain(figures.iter().map(row)).collect();
        let lines = table::lines(&rows, &["address", "applied/s", "keys"], terminal::width());
        lines.iter().try_for_each(|line| self.write(line.as_bytes()))
    }
}

/// A witness shows its role in Raft only while it leads or starts.
fn role(node: &FullStatus) -> &'static str {
    match node.role {
        Role::Leader | Role::Starting => node.role.as_str(),
        _ if node.is_witness => "witness",
        role => role.as_str(),
    }
}

fn of_data_node(node: &FullStatus, figure: String) -> String {
    if node.is_witness { "-".to_owned() } else { figure }
}

fn notes_on(node: &NodeStatus, health: &Health) -> Vec<String> {
    let mut notes = Vec::new();
    // A leader that loads or is stalled counts as down, and its note says why.
    if health.is_down(node.id) && node.leader_id != Some(node.id) {
        notes.push(format!("node {}: down: it does not answer the leader", node.id));
    }
    if !node.note.is_empty() {
        notes.push(format!("node {}: {}", node.id, node.note));
    }
    notes
}

fn nodes_json(survey: &Survey) -> Value {
    let node = |look: &Look| {
        let mut object = match &look.status {
            Ok(status) => serde_json::to_value(status).unwrap_or_default(),
            Err(error) => json!({ "id": look.id, "error": error }),
        };
        object["address"] = look.address.clone().into();
        object["cluster_id"] = json!(look.cluster);
        object["up"] = look.status.as_ref().is_ok_and(|it| is_up(it, &survey.health)).into();
        let member = look.id.and_then(|id| survey.health.get(id));
        object["zone"] = json!(look.id.and_then(|id| survey.zone_of(id)));
        // A leader knows nothing about the log of a member that was down at its election.
        let heard = member.filter(|member| look.status.is_ok() || member.match_index > 0);
        object["lag"] = json!(heard.map(|member| member.lag));
        object["round_trip_us"] = json!(member.map(|member| member.round_trip_us));
        object
    };
    let nodes: Vec<Value> = survey.nodes.iter().map(node).collect();
    let spare_voters = survey.health.spare_voters();
    let (spare_zones, _) = survey.health.spare_zones();
    json!({ "nodes": nodes, "spare_voters": spare_voters, "spare_zones": spare_zones })
}

fn figures_json(figures: &[Figures], health: &Health) -> Value {
    let node = |figures: &Figures| match &figures.status {
        Ok(status) => json!({
            "address": figures.address,
            "id": status.id,
            "role": status.role,
            "up": is_up(status, health),
            "requests_per_second": figures.requests,
            "request_us": figures.request_us,
            "applied_per_second": figures.applied,
            "clients": status.activity.clients,
            "processors": figures.processors,
            "memory_bytes": status.activity.memory_bytes,
            "keys": status.keys,
        }),
        Err(error) => {
            json!({ "address": figures.address, "id": figures.id, "up": false, "error": error })
        }
    };
    let nodes: Vec<Value> = figures.iter().map(node).collect();
    json!({ "nodes": nodes })
}

/// Says how far the archive is behind, by the member that knows the latest state of it.
fn archive(survey: &Survey) -> String {
    let archives = || {
        let nodes = survey.nodes.iter().filter_map(|look| look.status.as_ref().ok());
        nodes.filter_map(|node| Some((node.id, node.archive.as_ref()?)))
    };
    let Some((_, newest)) = archives().max_by_key(|(_, archive)| archive.until_ms) else {
        let answers = survey.nodes.iter().any(|look| look.status.is_ok());
        return format!(
            "archive: {}",
            if answers { "none: this shard lacks the setting" } else { "unknown" }
        );
    };
    let gaps = match newest.gaps {
        0 => "no gaps".to_owned(),
        1 => "1 gap".to_owned(),
        gaps => format!("{gaps} gaps"),
    };
    let failed = archives().find(|(_, archive)| !archive.problem.is_empty());
    if let (0, Some((id, archive))) = (newest.until_ms, failed) {
        return format!("archive: unknown: node {id}: {}", archive.problem);
    }
    let mut line = match newest.until_ms {
        0 => "archive: no moment can be restored yet".to_owned(),
        _ => format!("archive: {:.1} s behind, {gaps}", newest.age_ms as f64 / 1000.0),
    };
    if let Some((id, _)) = archives().find(|(_, archive)| archive.is_writer && archive.is_able) {
        line += &format!(", written by node {id}");
    }
    if let Some((id, archive)) = failed {
        line += &format!("; node {id}: {}", archive.problem);
    }
    let jobs = survey.nodes.iter().filter_map(|look| Some((look.id?, &look.vitals.as_ref()?.failing_jobs)));
    for (id, problem) in jobs.filter_map(|(id, jobs)| Some((id, jobs.get(Job::ArchiveCheck.name())?))) {
        line += &format!("; node {id}: {problem}");
    }
    line
}

/// Whether a node that answers takes part: it knows a leader, and is not down for that leader.
fn is_up(status: &NodeStatus, health: &Health) -> bool {
    status.leader_id.is_some() && !health.is_down(status.id)
}

/// The row of a node that does not answer, in a table that begins with node, address and role.
fn silent_row<const COLUMNS: usize>(id: Option<u64>, address: &str) -> [String; COLUMNS] {
    std::array::from_fn(|column| match (column, id) {
        (0, Some(id)) => id.to_string(),
        (1, _) => address.to_owned(),
        (2, _) => "no answer".to_owned(),
        _ => "-".to_owned(),
    })
}
