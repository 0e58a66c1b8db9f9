// Takes the picture of the README: two shards under load, after a failover. It runs for five
// minutes, or for $SECONDS_OF_LOAD. See `.ci/steps/dashboard`.
const fs = require("node:fs");
const net = require("node:net");
const os = require("node:os");
const { setTimeout: sleep } = require("node:timers/promises");
const { launch, shows } = require("./browser.js");
const { Cluster } = require("./cluster.js");

const LOAD_MS = 1000 * (process.env.SECONDS_OF_LOAD ?? 300);
const PIPELINE = 40;
const KEYS = 50000;

// Sends pipelines of reads or writes until `until`, and connects again when its node is back.
async function load(node, until) {
  let socket;
  for (let round = 0; Date.now() < until; round++) {
    if (!socket?.writable) socket = net.connect(node.resp, new URL(node.url).hostname).on("error", () => {}).resume();
    const keys = Array.from({ length: PIPELINE }, () => `user:${Math.floor(Math.random() * KEYS)}`);
    socket.write(keys.map(key => round % 4 === 0 ? `SET ${key} ${"x".repeat(200)}\r\n` : `GET ${key}\r\n`).join(""));
    await sleep(100);
  }
  socket?.destroy();
}

async function main(path) {
  const zones = ["a", "b", "c"].map((zone, id) => `node${id}zone=zone-${zone}`), shards = [], browser = await launch();
  // All shards need the same archive.
  const shared = fs.mkdtempSync(`${os.tmpdir()}/dashboard-`);
  const settings = [...zones, "election_ms=1000", "cluster_port_offset=0", "max_memory=64MiB", "backup_dir=FOLDER/backups", `archive=${shared}/archive`];
  try {
    for (const name of ["moon", "moon-1"]) shards.push(await Cluster.start(process.env.KVSERVER, 3, [`cluster=${name}`, ...settings]));
    const [first, second] = shards;
    await first.shardWith(second);
    const until = Date.now() + LOAD_MS, nodes = shards.flatMap(shard => shard.nodes);
    const clients = nodes.map(node => load(node, until + 10000));
    await sleep(LOAD_MS / 2);
    const leader = await second.leader();
    await second.kill(leader);
    await sleep(LOAD_MS / 8);
    second.run(leader);
    await sleep(until - Date.now());
    const page = await browser.newPage({ viewport: { width: 1440, height: 900 } });
    await page.goto(`${first.nodes[0].url}#5`);
    await shows(page, "#verdict", /^Healthy/);
    await page.screenshot({ path, fullPage: true });
    await Promise.all(clients);
  } finally {
    await Promise.all([browser.close(), ...shards.map(shard => shard.stop())]);
    fs.rmSync(shared, { recursive: true });
  }
}

main(process.argv[2]);
