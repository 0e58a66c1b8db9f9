// The tables of the page: members, shards, events, the slow log and commands.

import { show } from "./patch.js";
import { LEVELS } from "./summary.js";
import { NONE, bar, bytes, colour, count, duration, element, latency, moment, number, percent } from "./text.js";

const SLOTS = 16384;

// Rows of the slow log and of the commands.
const ROWS = 20;

// Rows of the events.
const EVENTS = 100;

// Columns are [title, class, the content for a row]. `key` tells a row from the others in each refresh.
export function table(className, columns, rows, key, whenEmpty) {
  if (rows.length === 0) return element("p", "quiet", whenEmpty);
  const cell = (row, [title, className, content]) => {
    const made = element("td", className, content(row) ?? NONE);
    made.dataset.label = title;
    return made;
  };
  const head = element("tr", "", ...columns.map(([title, className]) => element("th", className, title)));
  const body = rows.map(row => {
    const made = element("tr", "", ...columns.map(column => cell(row, column)));
    made.dataset.key = key(row);
    return made;
  });
  return element("table", className, element("thead", "", head), element("tbody", "", ...body));
}

// The text, as a link to the dashboard of a member unless that is this page.
export function link(text, member, view) {
  const url = `${location.protocol}//${member?.http ?? ""}/`;
  const isLink = member && !(member.id === view.node && member.shard === view.shard) && URL.canParse(url);
  return Object.assign(element(isLink ? "a" : "b", "", text), isLink ? { href: url } : {});
}

const unknown = () => element("span", "quiet", "unknown");

function state({ is_up: isUp, status, report }, view) {
  if (view.is_stale) return unknown();
  if (!isUp && !status) return element("b", "bad", report ? `down, seen ${moment(report.time_ms, view.time_ms)}` : "down");
  if (!isUp) return status.leader_id === null ? element("b", "bad", "cut off") : element("b", "warning", "behind");
  return status ? element("span", "good", `up ${duration(status.uptime_ms)}`) : element("b", "warning", "no answer");
}

function role({ status, votes, is_witness }) {
  if (is_witness) return status?.role === "leader" ? element("b", "", "witness, leader") : "witness";
  if (status?.role === "leader") return element("b", "", "leader");
  if (status?.role === "starting") return "starting";
  return votes ? status?.role.replace("_", "-") ?? "voter" : "learner";
}

const shardColumn = view => view.is_sharded ? [["Shard", "word", row => element("b", colour(row.shard), `Shard ${row.shard}`)]] : [];

// With less memory, the program itself decides the ratio.
const LEAST_FRAGMENTED_BYTES = 64 << 20;

// The resident size of a member, divided by the memory that it counts.
function fragmentation({ status, vitals }) {
  const counted = vitals ? vitals.used_memory + (vitals.used_budget ?? 0) : 0;
  return status && counted >= LEAST_FRAGMENTED_BYTES ? (status.activity.memory_bytes / counted).toFixed(2) : null;
}

export function showMembers(view) {
  const ofFollower = content => member => member.status?.role === "leader" ? null : content(member);
  show("members", table("wide", [
    ...shardColumn(view),
    ["Member", "word", member => link(`Node ${member.id}`, member, view)],
    ["State", "word", member => state(member, view)],
    ["Role", "word", role],
    ["Zone", "", member => member.zone],
    ["Lag", "figure", ofFollower(({ lag }) => lag === null ? null : `${number(lag)} ${lag === 1 ? "entry" : "entries"}`)],
    ["RTT", "figure", ofFollower(member => member.is_up && member.round_trip_us > 0 ? latency(member.round_trip_us) : null)],
    ["Clients", "figure", ({ status, report }) => status && report && number(report.redis_clients)],
    ["CPU", "figure", ({ cpus }) => cpus === null ? null : percent(cpus)],
    ["Memory", "figure", ({ status }) => status && bytes(status.activity.memory_bytes)],
    ["Frag. ratio", "figure", fragmentation],
    ["Disk free", "figure", ({ status, vitals }) => status && vitals && bytes(vitals.disk_free)],
    ["Version", "word", member => member.status?.version],
    ["Redis address", "prose address", member => member.resp || null],
  ], view.members, member => [member.shard, member.id], "This node knows no members yet."));
}

// Reads "0-100,200" as parts of a bar.
function slotParts(slots, className) {
  return slots.split(",").filter(Boolean).map(range => {
    const [first, last = first] = range.split("-").map(Number);
    return [first / SLOTS, (last - first + 1) / SLOTS, className];
  });
}

function progress({ move, slots_to_move: left }) {
  if (left === 0 && !move) return element("p", "quiet", "No slots are moving.");
  const step = move ? `Moving slots ${move.slots} from shard ${move.from} to shard ${move.to}: ${count(move.keys, "key")} copied. ` : "";
  return element("p", "", step, element("b", "", `${count(left, "slot")} left to move.`));
}

export function showShards(map, view) {
  document.getElementById("sharding").hidden = !map;
  if (!map) return;
  const parts = map.shards.flatMap(shard => slotParts(shard.slots, colour(shard.id)));
  if (map.move) parts.push(...slotParts(map.move.slots, `moving ${colour(map.move.to)}`));
  const rows = view.verdict.shards.map(shard => ({ ...map.shards.find(it => it.id === shard.id), ...shard, shard: shard.id }));
  const limit = shard => shard.max_memory > 0 ? ` of ${bytes(shard.max_memory)}` : "";
  const remark = shard => (shard.id === view.shard ? " (this one)" : "") + (shard.is_leaving ? " (leaving)" : "");
  // The leader, or else any node that answers.
  const entrance = shard => {
    const members = view.members.filter(member => member.shard === shard.id);
    return members.find(member => member.status && member.id === shard.leader) ?? members.find(member => member.status) ?? members[0];
  };
  show("shards", progress(map), bar("slots", parts), table("wide", [
    ...shardColumn(view),
    ["Cluster", "prose", shard => element("span", "", link(shard.name, entrance(shard), view), remark(shard))],
    ["State", "word", shard => view.is_stale ? unknown() : element("b", LEVELS[shard.verdict], shard.verdict)],
    ["Leader", "word", shard => shard.leader === null ? element("b", "bad", "none") : `Node ${shard.leader}`],
    ["Voters up", "figure", shard => `${shard.reachable_voters} of ${shard.voters}`],
    ["May fail", "figure", shard => shard.spare_voters],
    ["Keys", "figure", shard => shard.keys === null ? null : number(shard.keys)],
    ["Memory", "figure", shard => shard.used_memory === null ? null : bytes(shard.used_memory) + limit(shard)],
    ["Slots", "figure", shard => number(shard.slot_count ?? 0)],
    ["Ranges", "prose", shard => shard.slots?.replaceAll(",", ", ") || null],
  ], rows, shard => shard.id));
}

export function showLists(view) {
  const time = ["Time", "word quiet", row => moment(row.time_ms, view.time_ms)];
  const command = ["Command", "prose", row => row.command.toUpperCase().replace("|", " ")];
  const event = ["Event", "prose", row => element("span", row.is_warning ? "bad" : "", row.text)];
  const events = view.shards.flatMap(({ id, events }) => events.map(event => ({ shard: id, ...event }))).sort((a, b) => a.time_ms - b.time_ms);
  show("events", table("", [time, ...shardColumn(view), event], events.slice(-EVENTS).reverse(), row => [row.shard, row.time_ms, row.text], "No events."));

  const slow = view.members.flatMap(({ id, shard, report }) => (report?.slow ?? []).map(entry => ({ id, shard, ...entry })));
  const columns = [time, command, ...shardColumn(view), ["Node", "figure", row => row.id], ["Latency", "figure", row => latency(row.took_us)]];
  show("slow", table("", columns, slow.sort((a, b) => b.time_ms - a.time_ms).slice(0, ROWS), row => [row.shard, row.id, row.time_ms], "No command was slow."));

  const totals = new Map();
  const reports = view.members.filter(member => member.status && member.report).map(member => member.report);
  for (const [command, [requests, timeUs]] of reports.flatMap(report => Object.entries(report.commands))) {
    const before = totals.get(command) ?? { requests: 0, timeUs: 0 };
    totals.set(command, { command, requests: before.requests + requests, timeUs: before.timeUs + timeUs });
  }
  show("commands", table("", [
    command,
    ["Requests", "figure", row => number(row.requests)],
    // The time of commands that a connection answers itself is not measured.
    ["Mean", "figure", row => row.timeUs > 0 ? latency(row.timeUs / row.requests) : null],
  ], [...totals.values()].sort((a, b) => b.requests - a.requests).slice(0, ROWS), row => row.command, "No requests."));
}
