// The dashboard: reads JSON from the node that serves it, and shows it. telemetry/dashboard/ makes the JSON.

import { showPlots } from "./plot.js";
import { showSummary, showVerdict } from "./summary.js";
import { showLists, showMembers, showShards } from "./tables.js";
import { clock } from "./text.js";

const PAUSE_MS = 2000;
const TIMEOUT_MS = 5000;

// The last answers.
let view = null, history = null, shards = null;

// Paths are relative, so that the page works behind a proxy.
async function read(path) {
  const response = await fetch(path, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!response.ok) throw new Error(`${path} answers with status ${response.status}`);
  return response.json();
}

function showSilence(error) {
  const text = view
    ? `Node ${view.own.id} does not answer this browser. The figures are from ${clock(view.time_ms)}. Open the dashboard of another member.`
    : "The node does not answer this browser.";
  showVerdict("bad", "No connection", text, [error.message]);
}

async function refresh() {
  const main = document.querySelector("main");
  try {
    const next = await read("overview");
    // The history changes once in a period, and is much longer.
    if (next.history_ms !== view?.history_ms) history = await read("history");
    view = next;
    // Other shards that do not answer must not hide this one.
    shards = view.is_sharded ? await read("shards").catch(() => shards) : null;
  } catch (error) {
    main.classList.add("stale");
    return showSilence(error);
  }
  main.classList.remove("stale");
  showSummary(view, history, shards);
  showPlots(history, view.time_ms);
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

for (const name of ["hashchange", "resize"]) addEventListener(name, () => view && showPlots(history, view.time_ms));
poll();
