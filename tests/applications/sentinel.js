// The Sentinel clients of ioredis and node-redis with default settings. They ask the nodes for the master, and use no load balancer.
// See steps.py.

const assert = require("node:assert/strict");
const Redis = require("ioredis");
const { createSentinel } = require("redis");
const { run, upTo } = require("./steps");

const name = process.env.SENTINEL_MASTER;
const sentinels = () =>
  process.env.NODES.split(",").map((node) => {
    const [host, port] = node.split(":");
    return { host, port: Number(port) };
  });

/** A step writes a key at the master. In the end every acknowledged key must be there. */
function writer(prefix, client) {
  const key = (number) => `${prefix}:${number}`;
  const masterPorts = new Set();
  return {
    async step(number) {
      await client.set(key(number), String(number));
      masterPorts.add(/tcp_port:(\d+)/.exec(await client.info("server"))[1]);
    },
    async check(steps) {
      assert.deepEqual(await Promise.all(upTo(steps).map((number) => client.get(key(number)))), upTo(steps).map(String));
      return `nothing lost, ${masterPorts.size} nodes were its master`;
    },
  };
}

// Both clients report lost connections as events, and connect again by themselves.
const ignore = () => {};

run({
  async "ioredis Sentinel"() {
    return writer("ioredis", new Redis({ name, sentinels: sentinels() }).on("error", ignore));
  },

  async "node-redis Sentinel"() {
    const client = createSentinel({ name, sentinelRootNodes: sentinels() }).on("error", ignore);
    await client.connect();
    return writer("node-redis", client);
  },
});
