// The page of a witness: the verdict, and the members of its shard. A witness cannot check a login, so the page
// shows only what needs none.

import { show } from "./patch.js";
import { poll, read } from "./polling.js";
import { showBanner, showVerdict } from "./summary.js";
import { link, table } from "./tables.js";
import { duration, element, number } from "./text.js";

const main = document.querySelector("main");

// The last answers: the status of the witness, and those of all members.
let own = null, states = [];

function showMembers(isStale) {
  const rows = [...own.members, ...own.witnesses].sort((a, b) => a.id - b.id).map(member => ({
    ...member,
    // A member that does not answer has no process ID.
    status: states.find(status => status.id === member.id && status.pid > 0),
  }));
  const state = ({ status }) => {
    if (isStale) return element("span", "quiet", "unknown");
    return status ? element("span", "good", `up ${duration(status.uptime_ms)}`) : element("b", "bad", "no answer");
  };
  const role = ({ id, status }) => [own.witnesses.some(it => it.id === id) ? "witness" : "data node", status?.role.replace("_", "-")];
  show("members", table("wide", [
    ["Member", "word", member => link(`Node ${member.id}`, member, { node: own.id })],
    ["State", "word", state],
    ["Role", "word", member => role(member).filter(Boolean).join(", ")],
    ["Term", "figure", ({ status }) => status?.term],
    ["Last log index", "figure", ({ status }) => status && number(status.last_log_index)],
    ["Snapshot index", "figure", ({ status }) => status && number(status.snapshot_index)],
    ["Version", "word", ({ status }) => status?.version],
  ], rows, member => member.id, "This node knows no members yet."));
  main.hidden = false;
  main.classList.toggle("stale", isStale);
}

async function refresh() {
  let verdict;
  [verdict, own, states] = await Promise.all(["verdict", "status", "cluster"].map(read));
  show("identity", `Cluster ${verdict.shards[0].name} · seen from node ${own.id}, a witness · version ${own.version}`);
  showVerdict(verdict);
  showMembers(false);
}

function showSilence(error) {
  if (own) showMembers(true);
  showBanner("bad", "No connection", "The witness does not answer this browser.", [error.message]);
}

poll(refresh, showSilence);
