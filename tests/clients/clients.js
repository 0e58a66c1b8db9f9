// The Node.js libraries. load.py describes the arguments, the input and the output.

const { readFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { GlideClient, GlideClusterClient } = require("@valkey/valkey-glide");
const Redis = require("ioredis");
const { createClient, createCluster, createSentinel } = require("redis");

const name = "moon";
const tls = process.env.TLS_CA && { ca: readFileSync(process.env.TLS_CA) };

// Each function connects, and returns the functions `push`, which appends a value to a list, and `close`.
const libraries = {
  ioredis({ mode, nodes, login }) {
    const sentinel = { sentinelTLS: tls, enableTLSForSentinelMode: Boolean(tls), sentinelUsername: login?.username, sentinelPassword: login?.password };
    const client = {
      standalone: () => new Redis({ ...nodes[0], tls, ...login }),
      sentinel: () => new Redis({ name, sentinels: nodes, tls, ...login, ...sentinel }),
      cluster: () => new Redis.Cluster(nodes, { redisOptions: { tls, ...login } }),
    }[mode]();
    client.on("error", console.error);
    return { push: (key, value) => client.rpush(key, value), close: () => client.disconnect() };
  },

  async "node-redis"({ mode, nodes, login }) {
    const socket = tls ? { tls: true, ...tls } : {};
    const options = { socket, ...login };
    const client = {
      standalone: () => createClient({ socket: { ...nodes[0], ...socket }, ...login }),
      sentinel: () => createSentinel({ name, sentinelRootNodes: nodes, nodeClientOptions: options, sentinelClientOptions: options }),
      cluster: () => createCluster({ rootNodes: nodes.map((node) => ({ socket: node })), defaults: options }),
    }[mode]();
    await client.on("error", console.error).connect();
    return { push: (key, value) => client.rPush(key, value), close: () => client.destroy() };
  },

  async GLIDE({ mode, nodes, login, isTuned }) {
    // The many clients that log in keep the machine too busy for the default timeout of 250 ms.
    const timeout = (isTuned || login) && { requestTimeout: 6000 };
    const options = { addresses: nodes, useTLS: Boolean(tls), credentials: login, ...timeout };
    const client = await (mode === "cluster" ? GlideClusterClient : GlideClient).createClient(options);
    return { push: (key, value) => client.rpush(key, [value]), close: () => client.close() };
  },
};

const isForOneWrite = (client) => client.includes("/node");

function connect(client) {
  const [library, mode, variant = ""] = client.split("/");
  const addresses = process.env[mode.toUpperCase()].split(",").map((address) => address.split(":"));
  const [username, password] = variant.split(":");
  return libraries[library]({
    mode: isForOneWrite(client) ? "standalone" : mode,
    nodes: addresses.map(([host, port]) => ({ host, port: Number(port) })),
    login: password && { password, ...(username && { username }) },
    isTuned: variant === "tuned",
  });
}

const clients = {};

async function write(client, key, value) {
  clients[client] ??= await connect(client);
  await clients[client].push(key, value);
  if (isForOneWrite(client)) {
    clients[client].close();
    delete clients[client];
  }
}

async function main() {
  for (const client of process.argv.slice(2)) clients[client] = await connect(client);
  for await (const line of createInterface({ input: process.stdin })) {
    const [client, key, value] = line.split(" ");
    write(client, key, value).then(
      () => console.log(value, "ok"),
      (error) => console.log(value, JSON.stringify(String(error))),
    );
  }
  process.exit();
}

main();
