// The tables of the page: members, shards, events, the slow log and commands.

import { isUp } from "./summary.js";
import { NONE, bar, bytes, count, duration, element, latency, moment, number, show } from "./text.js";

const SLOTS = 16384;

// The colours in style.css.
const SERIES = 6;

// Rows of the slow log and of the commands.
const ROWS = 20;

// Columns are [title, class, the content for a row].
function table(className, columns, rows, whenEmpty) {
  if (rows.length === 0) return element("p", "quiet", whenEmpty);
  const cell = (row, [title, className, content]) => {
    const made = element("td", className, content(row) ?? NONE);
    made.dataset.label = title;
    return made;
  };
  const head = element("tr", "", ...columns.map(([title, className]) => element("th", className, title)));
  const body = rows.map(row => element("tr", "", ...columns.map(column => cell(row, column))));
  return element("table", className, element("thead", "", head), element("tbody", "", ...body));
}

// The name of a member, as a link to its own dashboard.
function nodeName({ id }, view) {
  const url = `${location.protocol}//${view.own.members.find(member => member.id === id)?.http ?? ""}/`;
  const isLink = id !== view.own.id && URL.canParse(url);
  return Object.assign(element(isLink ? "a" : "b", "", `Node ${id}`), isLink ? { href: url } : {});
}

function state(member, view) {
  if (!isUp(member, view)) return element("b", "bad", member.status ? "cut off" : "down");
  if (!member.status) return element("b", "warning", "no answer");
  return element("span", "good", `up ${duration(member.status.uptime_ms)}`);
}

function role({ status, votes }) {
  if (status?.role === "leader") return element("b", "", "leader");
  if (status?.role === "starting") return "starting";
  return votes ? status?.role.replace("_", "-") ?? "voter" : "learner";
}

export function showMembers(view) {
  const live = content => member => member.status && member.report && content(member.report);
  const ofLeader = content => member => view.own.leader_id === null || member.id === view.own.leader_id ? null : content(member);
  show("members", table("wide", [
    ["Member", "word", member => nodeName(member, view)],
    ["State", "word", member => state(member, view)],
    ["Role", "word", role],
    ["Zone", "", member => member.zone],
    ["Lag", "figure", ofLeader(({ lag }) => `${number(lag)} ${lag === 1 ? "entry" : "entries"}`)],
    ["RTT", "figure", ofLeader(member => member.is_up && member.round_trip_us > 0 ? latency(member.round_trip_us) : null)],
    ["Clients", "figure", live(report => number(report.redis_clients))],
    ["Memory", "figure", ({ status }) => status && bytes(status.activity.memory_bytes)],
    ["Disk free", "figure", live(report => bytes(report.disk_free))],
    ["Version", "word", member => member.status?.version],
    ["Redis address", "prose", ({ id }) => view.own.members.find(member => member.id === id)?.resp || null],
  ], view.members, "This node knows no members yet."));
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
  const colour = id => `series${id % SERIES}`;
  const parts = map.shards.flatMap(shard => slotParts(shard.slots, colour(shard.id)));
  if (map.move) parts.push(...slotParts(map.move.slots, `moving ${colour(map.move.to)}`));
  const limit = shard => shard.max_memory > 0 ? ` of ${bytes(shard.max_memory)}` : "";
  const remark = shard => (shard.cluster === view.cluster ? " (this one)" : "") + (shard.is_leaving ? " (leaving)" : "");
  show("shards", progress(map), bar("slots", parts), table("wide", [
    ["Shard", "word", shard => element("b", colour(shard.id), `Shard ${shard.id}`)],
    ["Cluster", "prose", shard => shard.cluster + remark(shard)],
    ["Leader", "prose", shard => shard.leader ?? element("b", "bad", "none")],
    ["Nodes", "figure", shard => number(shard.nodes.length)],
    ["Keys", "figure", shard => shard.keys === null ? null : number(shard.keys)],
    ["Memory", "figure", shard => shard.used_memory === null ? null : bytes(shard.used_memory) + limit(shard)],
    ["Slots", "figure", shard => number(shard.slot_count)],
    ["Ranges", "prose", shard => shard.slots.replaceAll(",", ", ") || null],
  ], map.shards));
}

export function showLists(view) {
  const time = ["Time", "word quiet", row => moment(row.time_ms, view.time_ms)];
  const command = ["Command", "prose", row => row.command.toUpperCase().replace("|", " ")];
  const event = ["Event", "prose", row => element("span", row.is_warning ? "bad" : "", row.text)];
  show("events", table("", [time, event], view.events.toReversed(), "No events."));

  const slow = view.members.flatMap(({ id, report }) => (report?.slow ?? []).map(entry => ({ id, ...entry })));
  const columns = [time, command, ["Node", "figure", row => row.id], ["Latency", "figure", row => latency(row.took_us)]];
  show("slow", table("", columns, slow.sort((a, b) => b.time_ms - a.time_ms).slice(0, ROWS), "No command was slow."));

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
  ], [...totals.values()].sort((a, b) => b.requests - a.requests).slice(0, ROWS), "No requests."));
}
