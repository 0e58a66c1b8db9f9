// The dashboard: shows the JSON of the node that serves it. The module `dashboard` of kv-admin makes that JSON.

import { showPlots } from "./plot.js";
import { poll, read } from "./polling.js";
import { showBanner, showSummary, showTiles, showVerdict } from "./summary.js";
import { showLists, showMembers, showShards } from "./tables.js";
import { clock, nodeLabel, sentence } from "./text.js";

const main = document.querySelector("main");

// The last answers.
let view = null, history = null, shards = null;

function showSilence(error) {
  const text = view
    ? `${sentence(`${nodeLabel({ id: view.node, shard: view.shard }, view)} does not answer this browser`)} The figures are from ${clock(view.time_ms)}. Open the dashboard of another member.`
    : "The node does not answer this browser.";
  showBanner("bad", "No connection", text, error.name === "TimeoutError" ? [] : [error.message]);
}

// The last figures and the links stay, but no state that may have changed since.
function showAsStale() {
  const stale = { ...view, is_stale: true };
  main.classList.add("stale");
  showTiles(stale);
  showMembers(stale);
  showShards(shards, stale);
}

// The verdict needs no login, so it is there when the rest is refused.
async function showFailure(error) {
  if (view) showAsStale();
  const advice = { 401: "Reload the page to log in again.", 503: "The rest of the page follows when it has a leader." }[error.status];
  const verdict = advice && await read("verdict").catch(() => null);
  return verdict ? showVerdict(verdict, `${sentence(error.reason)} ${advice}`) : showSilence(error);
}

// Adds the members of all shards in one list, each with its shard and its latest CPU usage.
function withMembers(overview) {
  const cpus = (shard, { id, status }) => status && history.nodes.find(line => line.shard === shard && line.node === id)?.points.at(-1).cpus;
  const members = overview.shards.flatMap(({ id, members }) => members.map(member => ({ ...member, shard: id, cpus: cpus(id, member) ?? null })));
  return { ...overview, members };
}

// The points of nodes come without the names of their fields.
function withNames(timeline) {
  const named = ([time_ms, requests, p99_us, cpus, memory_bytes]) => ({ time_ms, requests, p99_us, cpus, memory_bytes });
  const nodes = timeline.nodes.map(line => ({ ...line, points: line.points.map(named), last_minute: line.last_minute && named(line.last_minute) }));
  return { ...timeline, nodes };
}

async function refresh() {
  const next = await read("overview");
  // The history changes once in a period, and is much longer.
  if (next.history_ms !== view?.history_ms) history = withNames(await read("history"));
  view = withMembers(next);
  // Other shards that do not answer must not hide this one.
  shards = view.is_sharded ? await read("shards").catch(() => shards) : null;
  main.hidden = false;
  main.classList.remove("stale");
  showSummary(view);
  showPlots(history, view);
  showMembers(view);
  showShards(shards, view);
  showLists(view);
}

for (const name of ["hashchange", "resize"]) addEventListener(name, () => view && showPlots(history, view));
poll(refresh, showFailure);
