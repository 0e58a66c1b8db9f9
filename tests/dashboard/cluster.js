// Nodes on free ports of the loopback address, and a Redis client for them.
const { execFile, spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const net = require("node:net");
const os = require("node:os");
const path = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { promisify } = require("node:util");

const HOST = "127.0.0.1";
const PATIENCE_MS = 60000;

// Returns the first true result of `look`, which may also throw.
async function waitFor(what, look) {
  const deadline = Date.now() + PATIENCE_MS;
  for (;;) {
    let result;
    try {
      result = await look();
      if (result) return result;
    } catch (error) {
      result = error;
    }
    if (Date.now() > deadline) throw new Error(`timed out waiting for ${what}: ${result}`);
    await sleep(100);
  }
}

// Below 32768: the system gives the ports above to connections.
let nextPort = 12000 + process.pid % 1000 * 20;

async function freePort() {
  for (;;) {
    const port = nextPort++, server = net.createServer().listen(port, HOST);
    const isFree = await once(server, "listening").then(() => true, () => false);
    await new Promise(resolve => server.close(resolve));
    if (isFree) return port;
  }
}

// Returns [value, its end], or null if the reply is not complete. An error is its text.
function decode(text, start) {
  const end = text.indexOf("\r\n", start);
  if (end < 0) return null;
  const line = text.slice(start + 1, end), length = Number(line);
  let next = end + 2;
  if (text[start] === "$" && length >= 0) return text.length < next + length + 2 ? null : [text.slice(next, next + length), next + length + 2];
  if (text[start] !== "*") return [line, next];
  const items = [];
  while (items.length < length) {
    const item = decode(text, next);
    if (!item) return null;
    items.push(item[0]);
    next = item[1];
  }
  return [items, next];
}

class Cluster {
  // `lines` go into the conf file, with the cluster's folder in place of FOLDER.
  static async start(program, size, lines) {
    const cluster = Object.assign(new Cluster(), { program, nodes: [], folder: fs.mkdtempSync(path.join(os.tmpdir(), "dashboard-")) });
    const conf = [`data=${cluster.folder}/data`, "workers=1", ...lines.map(line => line.replace("FOLDER", cluster.folder))];
    for (let id = 0; id < size; id++) {
      const [port, resp, http] = [await freePort(), await freePort(), await freePort()];
      conf.push(`node${id}ip=${HOST}`, `node${id}port=${port}`, `node${id}resp=${resp}`, `node${id}http=${http}`);
      cluster.nodes.push({ id, resp, peer: `${HOST}:${port}`, url: `http://${HOST}:${http}/` });
    }
    cluster.conf = path.join(cluster.folder, "kv.conf");
    fs.writeFileSync(cluster.conf, conf.join("\n"));
    cluster.nodes.forEach(node => cluster.run(node));
    return cluster;
  }

  run(node) {
    const log = fs.openSync(path.join(this.folder, "nodes.log"), "a");
    node.process = spawn(this.program, ["--id", node.id, "-f", this.conf], { stdio: ["ignore", log, log] });
    node.ended = once(node.process, "exit");
    fs.closeSync(log);
  }

  async kill(node) {
    node.process.kill("SIGKILL");
    await node.ended;
  }

  async stop() {
    await Promise.all(this.nodes.map(node => this.kill(node)));
    fs.rmSync(this.folder, { recursive: true });
  }

  // Runs kvctl, and returns its exit status and its output.
  ctl(...words) {
    const run = promisify(execFile)(this.program, ["ctl", "-f", this.conf, ...words]);
    return run.then(({ stdout }) => ({ code: 0, stdout }), ({ code, stdout, stderr }) => ({ code, stdout, stderr }));
  }

  // Makes this cluster shard 0 and the other one shard 1, with half of the slots.
  async shardWith(other) {
    await this.leader();
    for (const words of [["enable"], ["add", (await other.leader()).peer], ["rebalance"]]) {
      const { code, stderr } = await this.ctl("shard", ...words);
      if (code !== 0) throw new Error(`shard ${words[0]}: ${stderr}`);
    }
  }

  // Waits until one of the nodes that run leads.
  leader() {
    return waitFor("a leader", async () => {
      for (const node of this.nodes.filter(node => !node.process.killed)) {
        if ((await (await fetch(`${node.url}status`)).json()).role === "leader") return node;
      }
    });
  }
}

// Returns a function that sends a command and returns its reply. Without words it closes the connection.
async function connect(node) {
  const socket = net.connect(node.resp, HOST).setEncoding("latin1"), chunks = socket[Symbol.asyncIterator]();
  await once(socket, "connect");
  return async (...words) => {
    if (words.length === 0) return socket.destroy();
    socket.write(`*${words.length}\r\n${words.map(word => `$${String(word).length}\r\n${word}\r\n`).join("")}`, "latin1");
    for (let text = "", reply; ;) {
      const chunk = await chunks.next();
      if (chunk.done) throw new Error(`node ${node.id} has closed the connection`);
      if ((reply = decode(text += chunk.value, 0))) return reply[0];
    }
  };
}

module.exports = { Cluster, connect, waitFor };
