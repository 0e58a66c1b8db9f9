// The cluster clients of ioredis and node-redis with default settings, and BullMQ with a hash tag, against several shards. See steps.py.

const assert = require("node:assert/strict");
const Redis = require("ioredis");
const { createCluster } = require("redis");
const { BullMQ } = require("./queues");
const { run, upTo } = require("./steps");

const url = process.env.REDIS_URL;
const clusterUrl = `redis://${process.env.CLUSTER_NODE}`;

/** A step increments counters in slots of all shards at once, so a lost or doubled write shows in the next reply. */
function counters(prefix, client) {
  const keys = upTo(30).map((number) => `${prefix}:${number}`);
  const all = (command) => Promise.all(keys.map(async (key) => Number(await client[command](key))));
  return {
    step: async (number) => assert.deepEqual(await all("incr"), Array(keys.length).fill(number + 1)),
    check: async (steps) => assert.deepEqual(await all("get"), Array(keys.length).fill(steps)),
  };
}

run({
  "ioredis Cluster": async () => counters("ioredis", new Redis.Cluster([clusterUrl])),

  "node-redis Cluster": async () => counters("node-redis", await createCluster({ rootNodes: [{ url: clusterUrl }] }).connect()),

  "BullMQ on the cluster port"() {
    const connection = new Redis.Cluster([clusterUrl]);
    return BullMQ(connection, { connection, prefix: "{cluster}" });
  },

  "BullMQ on the plain port": () => BullMQ(new Redis(url), { connection: { url }, prefix: "{plain}" }),
});
