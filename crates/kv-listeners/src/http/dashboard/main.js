// The dashboard: reads JSON from the node that serves it, and shows it. telemetry/dashboard/ makes the JSON.

import { showPlots } from "./plot.js";
import { showBanner, showSummary, showVerdict } from "./summary.js";
import { showLists, showMembers, showShards } from "./tables.js";
import { clock, nodeLabel, sentence } from "./text.js";

const PAUSE_MS = 2000;
const TIMEOUT_MS = 8000;

// The last answers.
let view = null, history = null, shards = null;

// Paths are relative, so that the page works behind a proxy.
async function read(path) {
  // A URL with a name and a password, as in a bookmark, cannot be the base of a request.
  const response = await fetch(new URL(path, location.origin + location.pathname), { signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!response.ok) throw Object.assign(new Error(`${path} answers with status ${response.status}`), { status: response.status });
  return response.json();
}

function showSilence(error) {
  const text = view
    ? `${sentence(`${nodeLabel({ id: view.node, shard: view.shard }, view)} does not answer this browser`)} The figures are from ${clock(view.time_ms)}. Open the dashboard of another member.`
    : "The node does not answer this browser.";
  showBanner("bad", "No connection", text, [error.message]);
}

// The verdict needs no login, so it is there when the rest is refused.
async function showFailure(error) {
  const reason = { 401: "Reload the page to log in again.", 503: "The rest of the page follows when this node has caught up." }[error.status];
  const verdict = reason && await read("verdict").catch(() => null);
  return verdict ? showVerdict(verdict, reason) : showSilence(error);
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
  const main = document.querySelector("main");
  try {
    const next = await read("overview");
    // The history changes once in a period, and is much longer.
    if (next.history_ms !== view?.history_ms) history = withNames(await read("history"));
    view = withMembers(next);
    // Other shards that do not answer must not hide this one.
    shards = view.is_sharded ? await read("shards").catch(() => shards) : null;
  } catch (error) {
    main.classList.add("stale");
    return showFailure(error);
  }
  main.classList.remove("stale");
  showSummary(view);
  showPlots(history, view);
  showMembers(view);
  showShards(shards, view);
  showLists(view);
}

async function poll() {
  try {
    await refresh();
  } finally {
    setTimeout(poll, PAUSE_MS);
  }
}

for (const name of ["hashchange", "resize"]) addEventListener(name, () => view && showPlots(history, view));
poll();
