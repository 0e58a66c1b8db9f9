// The top of the page: whether the cluster is well, what is wrong, and six tiles.

import { NONE, bar, bytes, count, duration, element, moment, number, percent, sentence, show } from "./text.js";

// From this share on, memory is nearly full.
const NEARLY_FULL = 0.9;

// The thresholds of the alert rules.
const ARCHIVE_NOTICE_MS = 60_000;
const CERTIFICATE_NOTICE_MS = 14 * 86400 * 1000;
const FAILING_SHARE = 0.01;

// A node without a leader knows only which members answer it.
export const isUp = (member, view) => view.is_cut_off ? member.status !== null : member.is_up;

// The member with the highest share, as { member, used, total, share }.
function fullest(view, measure) {
  const reporting = view.members.filter(member => member.status && member.report);
  const all = reporting.map(member => ({ member, ...measure(member) })).filter(({ total }) => total > 0);
  return all.map(it => ({ ...it, share: it.used / it.total })).sort((a, b) => b.share - a.share)[0];
}

const memoryOfData = ({ report }) => ({ used: report.used_memory, total: report.max_memory, of: "max_memory" });
const memoryOfProcess = ({ report, status }) => ({ used: status.activity.memory_bytes, total: report.usable_memory, of: "RAM" });
const disk = ({ report }) => ({ used: report.disk_total - report.disk_free, total: report.disk_total });

// A node refuses writes when a snapshot of its data no longer fits. This is the stage before.
const lacksSpace = ({ report, status }) =>
  status && report?.disk_total > 0 && report.disk_free < 2 * status.live_bytes + Math.min(2 ** 30, report.disk_total / 10);

// A member that is down still has its backups.
function newestBackup(view) {
  const backups = view.members.map(member => ({ member, ...(member.status?.backup ?? member.report?.backup) }));
  const newest = backups.filter(it => it.last_ms !== undefined).sort((a, b) => b.last_ms - a.last_ms)[0];
  if (!newest) return null;
  const intervalMs = newest.member.report?.backup_interval_ms ?? Infinity;
  return { ...newest, isLate: newest.last_ms > 0 && view.time_ms - newest.last_ms > 2 * intervalMs };
}

// The archive of this shard, by the member that knows the latest state of it.
function newestArchive({ members }) {
  const newest = members.map(member => member.status?.archive).filter(Boolean).sort((a, b) => b.until_ms - a.until_ms)[0];
  return newest ? { ...newest, isLate: newest.age_ms > ARCHIVE_NOTICE_MS } : null;
}

function* problemsOfMember(member, view) {
  const { id, status, report } = member;
  if (!isUp(member, view)) {
    const seen = report && !status ? ` Last seen at ${moment(report.time_ms, view.time_ms)}.` : "";
    yield status ? `Node ${id} runs, but does not answer the leader.` : `Node ${id} is down.${seen}`;
  } else if (!status) {
    yield `Node ${id} does not answer node ${view.own.id}.`;
  }
  if (!status) return;
  if (status.note) yield `Node ${id}: ${sentence(status.note)}`;
  if (status.disk_full) yield `The disk of node ${id} is full.`;
  else if (lacksSpace(member)) yield `The disk of node ${id} is nearly full: ${bytes(report.disk_free)} are free.`;
  if (status.backup?.problem && !status.note.includes(status.backup.problem)) {
    yield `The last backup of node ${id} failed: ${sentence(status.backup.problem)}`;
  }
  const leftMs = (report?.certificate_expiry_ms ?? Infinity) - view.time_ms;
  if (leftMs < CERTIFICATE_NOTICE_MS) {
    yield `The certificate of node ${id} ${leftMs > 0 ? `expires in ${duration(leftMs)}` : "has expired"}.`;
  }
}

function* problems(view, history, shards) {
  for (const member of view.members) yield* problemsOfMember(member, view);
  const data = fullest(view, memoryOfData), ram = fullest(view, memoryOfProcess);
  if (data?.share >= NEARLY_FULL && !data.member.report.evicts) yield `The data takes ${percent(data.share)} of max_memory.`;
  if (ram?.share >= NEARLY_FULL) yield `Node ${ram.member.id} takes ${percent(ram.share)} of its RAM.`;
  if (newestBackup(view)?.isLate) yield "The scheduled backup is overdue.";
  const archive = newestArchive(view);
  if (archive?.isLate) yield `The archive is ${duration(archive.age_ms)} behind.`;
  const newest = history.points.at(-1);
  if (newest?.failed > FAILING_SHARE * newest?.requests) yield `${percent(Math.min(1, newest.failed / newest.requests))} of the requests fail.`;
  for (const shard of shards?.shards ?? []) if (shard.leader === null) yield `Shard ${shard.id} has no leader, or does not answer.`;
  if (shards?.problem) yield `Slots cannot move. ${sentence(shards.problem)}`;
}

// What is no fault, but worth knowing.
function* remarks(view) {
  const answering = view.members.filter(member => member.status);
  const open = answering.flatMap(member => member.status.open_listeners);
  if (open.length > 0) yield `Any client that reaches these listeners can read and write: ${open.join(", ")}.`;
  if (new Set(answering.map(member => member.status.version)).size > 1) {
    yield "The members run different versions. The plots lack the traffic of versions before 0.3.0.";
  }
}

export function showVerdict(level, word, text, items = []) {
  document.getElementById("verdict").className = level;
  const list = element("ul", "", ...items.map(item => element("li", "", item)));
  show("verdict", element("p", "", element("strong", "", word), " ", element("span", "", text)), list);
  document.title = `${word} · Moon`;
}

function judge(view, history, shards) {
  const found = [...problems(view, history, shards)], items = [...found, ...remarks(view)];
  const up = `${view.members.filter(member => isUp(member, view)).length} of ${count(view.members.length, "node")}`;
  if (view.own.role === "starting") {
    showVerdict("warning", "Starting", `Node ${view.own.id} serves no requests yet.`, view.own.note ? [sentence(view.own.note)] : []);
  } else if (view.own.leader_id === null || view.spare_voters === null) {
    showVerdict("bad", "Unavailable", `Node ${view.own.id} knows no leader with a majority, so requests fail. It reaches ${up}.`, items);
  } else {
    const [level, word] = found.length > 0 ? ["warning", "Degraded"] : ["good", "Healthy"];
    showVerdict(level, word, `${up} ${view.members.length === 1 ? "is" : "are"} up, and ${view.is_sharded ? "this shard" : "the cluster"} serves requests.`, items);
  }
}

function tile(title, value, level, detail, share) {
  const meter = share === undefined ? null : bar(level || "series0", [[0, Math.min(1, share)]]);
  return element("div", "tile", element("h2", "", title), element("b", level, value), meter, element("small", "", detail));
}

function leaderTile({ own, members }) {
  if (own.leader_id === null) return tile("Leader", "None", "bad", `term ${own.term}`);
  const zone = members.find(member => member.id === own.leader_id)?.zone;
  return tile("Leader", `Node ${own.leader_id}`, "", `term ${own.term}${zone ? `, ${zone}` : ""}`);
}

function toleranceTile({ spare_voters: spare, critical_zones: critical, members }) {
  if (spare === null) return tile("Fault tolerance", "No quorum", "bad", "a majority must be up");
  let detail = spare === 0 ? "the next failure is an outage" : "may still fail";
  if (spare > 0 && members.some(member => member.zone)) {
    detail += critical.length === 0 ? ", or any zone" : `, but not zone ${critical.join(" or ")}`;
  }
  return tile("Fault tolerance", count(spare, "node"), spare === 0 ? "warning" : "", detail);
}

function memoryTile(view) {
  const most = [memoryOfData, memoryOfProcess].map(measure => fullest(view, measure)).filter(Boolean).sort((a, b) => b.share - a.share)[0];
  if (!most) return tile("Memory", NONE, "", "");
  const isFine = most.share < NEARLY_FULL || (most.of === "max_memory" && most.member.report.evicts);
  return tile("Memory", percent(most.share), isFine ? "" : "warning", `of ${bytes(most.total)} ${most.of}`, most.share);
}

function diskTile(view) {
  const most = fullest(view, disk);
  if (!most) return tile("Disk", NONE, "", "");
  const level = view.members.some(member => member.status?.disk_full) ? "bad" : view.members.some(lacksSpace) ? "warning" : "";
  return tile("Disk", percent(most.share), level, `${bytes(most.total - most.used)} free on node ${most.member.id}`, most.share);
}

function backupTile(view) {
  const backup = newestBackup(view);
  if (!backup) return tile("Last good backup", "None", "quiet", "backup_dir is not set");
  if (backup.last_ms === 0) return tile("Last good backup", "None yet", "warning", "");
  const age = `${duration(view.time_ms - backup.last_ms)} ago`;
  return tile("Last good backup", age, backup.isLate ? "warning" : "", `${moment(backup.last_ms, view.time_ms)} on node ${backup.member.id}`);
}

function archiveTile(view) {
  const archive = newestArchive(view);
  if (!archive) return tile("Archive", "None", "quiet", "archive is not set");
  if (archive.until_ms === 0) return tile("Archive", archive.problem ? "Unknown" : "None yet", "warning", archive.problem);
  const gaps = archive.gaps === 0 ? "no gaps" : count(archive.gaps, "gap");
  return tile("Archive", `${duration(archive.age_ms)} behind`, archive.isLate ? "warning" : "", `since ${moment(archive.from_ms, view.time_ms)}, ${gaps}`);
}

function keysTile({ members, own }) {
  const newest = members.map(member => member.status ?? own).sort((a, b) => b.applied_index - a.applied_index)[0] ?? own;
  return tile("Keys", number(newest.keys), "", `${bytes(newest.live_bytes)} of data`);
}

export function showSummary(view, history, shards) {
  document.getElementById("identity").textContent = `Cluster ${view.cluster} · seen from node ${view.own.id} · version ${view.own.version}`;
  judge(view, history, shards);
  show("tiles", ...[leaderTile, toleranceTile, memoryTile, diskTile, backupTile, archiveTile, keysTile].map(make => make(view)));
}
