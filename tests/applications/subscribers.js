// JavaScript applications that wait for messages, with default settings: socket.io and client-side caching. See steps.py.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { createServer } = require("node:http");
const { createAdapter } = require("@socket.io/redis-adapter");
const redis = require("redis");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");
const { patience, pause, run, upTo } = require("./steps");

// How long a step waits for its message before it is retried with a new message, in milliseconds.
const messageTimeout = 5000;

/** A client of node-redis. It reports lost connections as events and connects again by itself. */
const connect = (options) => redis.createClient({ url: process.env.REDIS_URL, ...options }).on("error", () => {}).connect();

/** Returns whether the condition became true in time. */
async function wait(look, milliseconds) {
  for (const end = Date.now() + milliseconds; !(await look()); await pause(10)) {
    if (Date.now() > end) return false;
  }
  return true;
}

/** Starts a socket.io server with one browser. `received` has the messages of that browser. */
async function site(adapter) {
  const http = createServer().listen(0, "127.0.0.1");
  await once(http, "listening");
  const server = new Server(http, { adapter });
  const received = [];
  const browser = io(`http://127.0.0.1:${http.address().port}`).on("message", (message) => received.push(message));
  await once(browser, "connect");
  return { server, received };
}

const applications = {
  /**
   * Three socket.io servers with the Redis adapter. A step broadcasts at one and waits for the browsers of all.
   *
   * Pub/sub delivers at most once: a failover may lose a message, but none may arrive twice. After the failovers a burst
   * must arrive complete and in order, and each server must find the sockets of all, for which it uses PUBSUB NUMSUB.
   */
  async "socket.io"() {
    // The adapter does not catch a failed PUBLISH. Without this handler Node.js exits, with Redis too.
    let rejections = 0;
    process.on("unhandledRejection", (error) => {
      rejections += 1;
      console.error(`socket.io: UNHANDLED REJECTION: ${error}`);
    });
    const sites = await Promise.all(upTo(3).map(async () => site(createAdapter(await connect(), await connect()))));
    let next = 0;
    const broadcast = ({ server }) => {
      server.emit("message", next);
      return next++;
    };
    const allHave = (message) => sites.every(({ received }) => received.includes(message));
    return {
      async step(number) {
        const before = rejections;
        const message = broadcast(sites[number % sites.length]);
        await wait(() => allHave(message) || rejections > before, messageTimeout);
        if (!allHave(message)) throw new Error("the message has not arrived");
      },
      async check() {
        const before = rejections;
        const burst = upTo(50).map(() => broadcast(sites[0]));
        assert.ok(await wait(() => allHave(burst.at(-1)) || rejections > before, patience), "the last message has not arrived");
        // On a busy machine the leader may change once more.
        if (rejections > before) throw new Error("a broadcast was not acknowledged");
        for (const { server, received } of sites) {
          assert.deepEqual(received.filter((message) => message >= burst[0]), burst);
          assert.equal(new Set(received).size, received.length, "a message has arrived twice");
          assert.equal((await server.fetchSockets()).length, sites.length);
        }
        const missed = upTo(next).filter((message) => !allHave(message)).length;
        return `${missed} interrupted broadcasts lost, ${rejections} unhandled rejections`;
      },
    };
  },

  /** Client-side caching of node-redis. See ClientSideCache in subscribers.py. */
  async ClientSideCache() {
    const keys = 4;
    const writer = await connect();
    const readers = await Promise.all(upTo(3).map(() => connect({ RESP: 3, clientSideCache: {} })));
    const step = async (number) => {
      const key = `node:cached${number % keys}`;
      await writer.set(key, number);
      for (const reader of readers) {
        assert.ok(await wait(async () => (await reader.get(key)) === String(number), patience), `${key} is stale after a write of ${number}`);
        await reader.get(key);
      }
    };
    return {
      step,
      async check(steps) {
        await step(steps);
        assert.ok(readers.every((reader) => reader.clientSideCache.stats().hitCount > 0), "a reader caches nothing");
        return "no invalidation lost";
      },
    };
  },
};

if (require.main === module) run(applications);

module.exports = { site, wait };
