// socket.io's Redis adapter with default settings, which waits for one reply from each subscriber that it counts. See steps.py and transfers.py.

const assert = require("node:assert/strict");
const { createAdapter } = require("@socket.io/redis-adapter");
const Redis = require("ioredis");
const { createClient, createCluster } = require("redis");
const { patience, run, upTo } = require("./steps");
const { site, wait } = require("./subscribers");

const nodes = process.env.NODES.split(",");
const clusterUrl = `redis://${process.env.CLUSTER_NODE}`;

/**
 * One socket.io server for each node. In a step every server broadcasts, fetches all sockets and asks the other servers.
 *
 * If a count is too low, the adapter returns a part of the replies without an error. If it is too high, the adapter times out.
 */
async function servers(key, connect) {
  const start = async (node) => {
    const [publisher, subscriber] = [await connect(node), await connect(node)];
    for (const client of [publisher, subscriber]) client.on("error", (error) => assert.fail(error));
    const { server, received } = await site(createAdapter(publisher, subscriber, { key }));
    server.on("who", (reply) => reply(node));
    // The adapter does not wait for its subscriptions. They are confirmed before this one.
    await subscriber.subscribe(`${key}-started`, () => {});
    return { node, server, received };
  };
  const sites = await Promise.all(nodes.map(start));
  return {
    async step(number) {
      const ask = async ({ node, server }) => {
        server.emit("message", [node, number]);
        const [sockets, others] = await Promise.all([server.fetchSockets(), server.serverSideEmitWithAck("who")]);
        assert.equal(sockets.length, sites.length, `fetchSockets has found ${sockets.length} of ${sites.length} sockets`);
        assert.deepEqual([node, ...others].sort(), nodes.toSorted());
      };
      await Promise.all(sites.map(ask));
    },
    async check(steps) {
      for (const { received } of sites) {
        assert.ok(await wait(() => received.length >= steps * sites.length, patience), "a broadcast has not arrived");
        for (const node of nodes) assert.deepEqual(received.filter(([from]) => from === node).map(([, number]) => number), upTo(steps));
      }
      return "no broadcast or reply lost";
    },
  };
}

run({
  "socket.io on the Redis port": () => servers("plain", (node) => createClient({ url: `redis://${node}` }).connect()),

  // ioredis subscribes at any node, and the adapter adds up the counts of all nodes.
  // Creating the clients of node-redis can block this process for longer than the default timeout of one second.
  "socket.io with ioredis Cluster": () => servers("ioredis", () => new Redis.Cluster([clusterUrl], { slotsRefreshTimeout: patience })),

  // node-redis subscribes at a master, and the adapter adds up the counts of the masters.
  "socket.io with node-redis Cluster": () => servers("node-redis", () => createCluster({ rootNodes: [{ url: clusterUrl }] }).connect()),
});
