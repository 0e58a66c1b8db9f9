// The top of the page: the verdict and the tiles. The node judges (verdict/); the page only shows.

import { show } from "./patch.js";
import { NONE, bar, bytes, count, duration, element, moment, nodeLabel, number, percent, sentence } from "./text.js";

export const LEVELS = { healthy: "good", degraded: "warning", starting: "warning", unavailable: "bad" };

// The class of a tile, by the problems of its kinds.
function levelOf({ verdict }, ...kinds) {
  const found = verdict.problems.filter(problem => kinds.includes(problem.kind));
  return found.some(problem => problem.is_critical) ? "bad" : found.length > 0 ? "warning" : "";
}

// The highest share among all members, as { member, used, total, share }.
function fullest(view, ...measures) {
  const reporting = view.members.filter(member => member.status && member.vitals);
  const all = measures.flatMap(measure => reporting.map(member => ({ member, ...measure(member) })));
  return all.filter(({ total }) => total > 0).map(it => ({ ...it, share: it.used / it.total })).sort((a, b) => b.share - a.share)[0];
}

const memoryOfData = ({ vitals }) => ({ used: vitals.used_memory, total: vitals.max_memory, of: "max_memory" });
const memoryOfProcess = ({ vitals, status }) => ({ used: status.activity.memory_bytes, total: vitals.usable_memory, of: "RAM" });
const disk = ({ vitals }) => ({ used: vitals.disk_total - vitals.disk_free, total: vitals.disk_total });

export function showBanner(level, word, text, items = []) {
  document.getElementById("verdict").className = level;
  const list = element("ul", "", ...items.map(item => element("li", "", item)));
  show("verdict", element("p", "", element("strong", "", word), " ", element("span", "", text)), list);
  document.title = `${word} · Moon`;
}

export function showVerdict({ verdict, summary, problems, remarks }, ...more) {
  const level = verdict !== "starting" && problems.some(problem => problem.is_critical) ? "bad" : LEVELS[verdict];
  showBanner(level, sentence(verdict).slice(0, -1), summary, [...problems.map(problem => problem.message), ...remarks, ...more]);
}

function tile(title, value, level, detail, share) {
  const meter = share === undefined ? null : bar(level || "series0", [[0, Math.min(1, share)]]);
  return element("div", "tile", element("h2", "", title), element("b", level, value), meter, element("small", "", detail));
}

const named = shards => `${shards.length === 1 ? "shard" : "shards"} ${shards.map(shard => shard.id).join(", ")}`;

function leaderTile({ verdict: { shards }, members, is_sharded: isSharded, is_stale: isStale }) {
  if (isStale) return tile(isSharded ? "Leaders" : "Leader", "Unknown", "quiet", "");
  if (isSharded) {
    const without = shards.filter(shard => shard.leader === null), led = `${shards.length - without.length} of ${shards.length}`;
    return without.length === 0 ? tile("Leaders", led, "", "one in each shard") : tile("Leaders", led, "bad", `none in ${named(without)}`);
  }
  const term = `term ${Math.max(...members.map(member => member.status?.term ?? 0), 0)}`, [{ leader }] = shards;
  if (leader === null) return tile("Leader", "None", "bad", term);
  const zone = members.find(member => member.id === leader)?.zone;
  return tile("Leader", `Node ${leader}`, "", zone ? `${term}, ${zone}` : term);
}

function toleranceTile({ verdict: { spare_voters: spare, shards }, members, is_sharded: isSharded, is_stale: isStale }) {
  if (isStale) return tile("Fault tolerance", "Unknown", "quiet", "");
  const where = isSharded ? ` in ${named(shards.filter(shard => shard.spare_voters === spare))}` : "";
  if (spare === null) return tile("Fault tolerance", "No quorum", "bad", `a majority must be up${where}`);
  if (spare === 0) return tile("Fault tolerance", "0 nodes", "warning", `the next failure${where} is an outage`);
  const critical = [...new Set(shards.flatMap(shard => shard.critical_zones))];
  const zones = critical.length > 0 ? `, but not zone ${critical.join(" or ")}` : members.every(member => member.zone) ? ", or any zone" : "";
  return tile("Fault tolerance", count(spare, "node"), "", `may still fail${isSharded ? " in each shard" : ""}${zones}`);
}

function cpuTile(view) {
  const [busiest] = view.members.filter(member => member.cpus !== null).sort((a, b) => b.cpus - a.cpus);
  return busiest ? tile("CPU", percent(busiest.cpus), "", `of a core on ${nodeLabel(busiest, view)}`) : tile("CPU", NONE, "", "");
}

function memoryTile(view) {
  const most = fullest(view, memoryOfData, memoryOfProcess);
  if (!most) return tile("Memory", NONE, "", "");
  const amount = `${bytes(most.used)} of ${bytes(most.total)} ${most.of} on ${nodeLabel(most.member, view)}`;
  return tile("Memory", percent(most.share), levelOf(view, "memory", "out_of_memory"), amount, most.share);
}

function diskTile(view) {
  const most = fullest(view, disk);
  if (!most) return tile("Disk", NONE, "", "");
  const free = `${bytes(most.total - most.used)} free on ${nodeLabel(most.member, view)}`;
  return tile("Disk", percent(most.share), levelOf(view, "disk", "disk_full", "slow_disk"), free, most.share);
}

// A member that is down still has its backups.
function backupTile(view) {
  const backups = view.members.map(member => ({ member, ...(member.status?.backup ?? member.report?.backup) }));
  const [newest] = backups.filter(it => it.last_ms !== undefined).sort((a, b) => b.last_ms - a.last_ms);
  if (!newest) return tile("Last good backup", "None", "quiet", "backup_dir is not set");
  if (newest.last_ms === 0) return tile("Last good backup", "None yet", "warning", "");
  const where = `${moment(newest.last_ms, view.time_ms)} on ${nodeLabel(newest.member, view)}`;
  return tile("Last good backup", `${duration(view.time_ms - newest.last_ms)} ago`, levelOf(view, "backup"), where);
}

// A moment can be restored if the archives of all shards have it.
function archiveTile(view) {
  const newestOf = ({ members }) => members.map(member => member.status?.archive).filter(Boolean).sort((a, b) => b.until_ms - a.until_ms)[0];
  const archives = view.shards.map(newestOf), known = archives.filter(Boolean);
  if (known.length === 0) return tile("Archive", "None", "quiet", "archive is not set");
  if (known.length < archives.length) return tile("Archive", "Unknown", "warning", `not reported by ${named(view.shards.filter((_, at) => !archives[at]))}`);
  const empty = known.find(archive => archive.until_ms === 0);
  if (empty) return tile("Archive", empty.problem ? "Unknown" : "None yet", "warning", empty.problem);
  const most = field => Math.max(...known.map(archive => archive[field])), gaps = known.reduce((sum, archive) => sum + archive.gaps, 0);
  const detail = `since ${moment(most("from_ms"), view.time_ms)}, ${gaps === 0 ? "no gaps" : count(gaps, "gap")}`;
  return tile("Archive", `${duration(most("age_ms"))} behind`, levelOf(view, "archive"), detail);
}

function keysTile({ verdict: { keys, shards } }) {
  const silent = shards.filter(shard => shard.keys === null);
  if (silent.length === shards.length) return tile("Keys", NONE, "", "");
  if (silent.length > 0) return tile("Keys", number(keys), "warning", `without ${named(silent)}`);
  return tile("Keys", number(keys), "", `${bytes(shards.reduce((sum, shard) => sum + shard.live_bytes, 0))} of data`);
}

export function showTiles(view) {
  show("tiles", ...[leaderTile, toleranceTile, keysTile, cpuTile, memoryTile, diskTile, backupTile, archiveTile].map(make => make(view)));
}

export function showSummary(view) {
  const own = nodeLabel({ id: view.node, shard: view.shard }, view);
  const remark = view.is_member ? "" : element("b", "bad", ", which is no member");
  show("identity", `Cluster ${view.verdict.shards[0].name} · seen from ${own}`, remark, ` · version ${view.version}`);
  showVerdict(view.verdict);
  showTiles(view);
}
