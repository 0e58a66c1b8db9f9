// The Node.js libraries. load.py describes the arguments, the input and the output.

const { readFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { GlideClient, GlideClusterClient } = require("@valkey/valkey-glide");
const Redis = require("ioredis");
const { createClient, createCluster, createSentinel } = require("redis");

const name = "moon";
const tls = process.env.TLS_CA && { ca: readFileSync(process.env.TLS_CA) };

// Each function connects, and returns a function that appends a value to a list.
const libraries = {
  ioredis(mode, nodes) {
    const client = {
      standalone: () => new Redis({ ...nodes[0], tls }),
      sentinel: () => new Redis({ name, sentinels: nodes, tls, sentinelTLS: tls, enableTLSForSentinelMode: Boolean(tls) }),
      cluster: () => new Redis.Cluster(nodes, { redisOptions: { tls } }),
    }[mode]();
    client.on("error", console.error);
    return (key, value) => client.rpush(key, value);
  },

  async "node-redis"(mode, nodes) {
    const socket = tls ? { tls: true, ...tls } : {};
    const client = {
      standalone: () => createClient({ socket: { ...nodes[0], ...socket } }),
      sentinel: () => createSentinel({ name, sentinelRootNodes: nodes, nodeClientOptions: { socket }, sentinelClientOptions: { socket } }),
      cluster: () => createCluster({ rootNodes: nodes.map((node) => ({ socket: node })), defaults: { socket } }),
    }[mode]();
    await client.on("error", console.error).connect();
    return (key, value) => client.rPush(key, value);
  },

  async GLIDE(mode, addresses, isTuned) {
    const options = { addresses, useTLS: Boolean(tls), ...(isTuned && { requestTimeout: 6000 }) };
    const client = await (mode === "cluster" ? GlideClusterClient : GlideClient).createClient(options);
    return (key, value) => client.rpush(key, [value]);
  },
};

async function main() {
  const clients = {};
  for (const client of process.argv.slice(2)) {
    const [library, mode, tuned] = client.split("/");
    const addresses = process.env[mode.toUpperCase()].split(",").map((address) => address.split(":"));
    const nodes = addresses.map(([host, port]) => ({ host, port: Number(port) }));
    clients[client] = await libraries[library](mode, nodes, Boolean(tuned));
  }
  for await (const line of createInterface({ input: process.stdin })) {
    const [client, key, value] = line.split(" ");
    clients[client](key, value).then(
      () => console.log(value, "ok"),
      (error) => console.log(value, JSON.stringify(String(error))),
    );
  }
  process.exit();
}

main();
