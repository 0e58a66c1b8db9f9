// JavaScript applications and clients, as their users write them. See steps.py.

const assert = require("node:assert/strict");
const { randomUUID } = require("node:crypto");
const { once } = require("node:events");
// The package exports its name only to `import`, which does not search NODE_PATH.
const { RedisStore } = require(`${process.env.NODE_PATH}/connect-redis/dist/connect-redis.js`);
const express = require("express");
const session = require("express-session");
const Redis = require("ioredis");
const { rateLimit } = require("express-rate-limit");
const { default: Keyv } = require("keyv");
const { default: KeyvRedis } = require("@keyv/redis");
const { RedisStore: RateLimitStore } = require("rate-limit-redis");
const { RateLimiterRedis } = require("rate-limiter-flexible");
const redis = require("redis");
const Redlock = require("redlock");
const { run, upTo } = require("./steps");

const url = process.env.REDIS_URL;
const nodes = process.env.NODES.split(",").map((node) => ({ host: node.split(":")[0], port: Number(node.split(":")[1]) }));

/** A client of node-redis. It reports lost connections as events and connects again by itself. */
const connect = () => redis.createClient({ url }).on("error", () => {}).connect();

const applications = {
  /** express-session with its store for Redis. */
  async "connect-redis"() {
    const app = express();
    const store = new RedisStore({ client: await connect() });
    app.use(session({ store, secret: "only for this test", resave: false, saveUninitialized: false }));
    app.get("/add/:number", (request, response) => {
      const numbers = new Set(request.session.numbers).add(Number(request.params.number));
      request.session.numbers = [...numbers];
      response.json(request.session.numbers);
    });
    app.get("/numbers", (request, response) => response.json(request.session.numbers ?? []));
    // Without it, express prints each error.
    app.use((error, request, response, next) => response.status(503).end(String(error)));
    const server = app.listen(0, "127.0.0.1");
    await once(server, "listening");
    let cookie = "";
    const ask = async (path) => {
      const response = await fetch(`http://127.0.0.1:${server.address().port}${path}`, { headers: { cookie } });
      if (!response.ok) throw new Error(await response.text());
      cookie = response.headers.get("set-cookie")?.split(";")[0] ?? cookie;
      return response.json();
    };
    return {
      async step(number) {
        await ask(`/add/${number}`);
        const saved = await ask("/numbers");
        // express-session answers also if it could not save the session. Then the step is repeated.
        if (!saved.includes(number)) throw new Error("the session was not saved");
        assert.deepEqual(saved, upTo(number + 1));
      },
      check: async (steps) => assert.deepEqual(await ask("/numbers"), upTo(steps)),
    };
  },

  /** Transactions of node-redis. */
  async "node-redis multi"() {
    const client = await connect();
    return {
      async step(number) {
        const replies = await client.multi().set("node:left", number).set("node:right", -number).mGet(["node:left", "node:right"]).exec();
        assert.deepEqual(replies[2], [String(number), String(-number)]);
      },
      check: async (steps) => assert.equal(await client.get("node:left"), String(steps - 1)),
    };
  },

  /** Transactions of ioredis. */
  async "ioredis multi"() {
    const client = new Redis(url).on("error", () => {});
    return {
      async step(number) {
        const replies = await client.multi().set("io:left", number).set("io:right", -number).mget("io:left", "io:right").exec();
        for (const [error] of replies) if (error) throw error;
        assert.deepEqual(replies[2][1], [String(number), String(-number)]);
      },
      check: async (steps) => assert.equal(await client.get("io:left"), String(steps - 1)),
    };
  },

  /** Locks of redlock. */
  async redlock() {
    const client = new Redis(url).on("error", () => {});
    const redlock = new Redlock([client], { retryCount: 0 });
    return {
      async step(number) {
        // A step that failed may have left its lock.
        const name = `redlock-${randomUUID()}`;
        const lock = await redlock.lock(name, 600_000);
        await assert.rejects(redlock.lock(name, 1000));
        await lock.extend(60_000);
        await lock.unlock();
        await redlock.lock(name, 1000);
        await client.set("redlock", number);
      },
      check: async (steps) => assert.equal(await client.get("redlock"), String(steps - 1)),
    };
  },

  /** Limits of rate-limiter-flexible. */
  async "rate-limiter-flexible"() {
    const storeClient = new Redis(url).on("error", () => {});
    const limiter = new RateLimiterRedis({ storeClient, points: 3, duration: 3600 });
    const step = async () => {
      const user = randomUUID();
      const hits = [];
      for (let hit = 0; hit < 4; hit++) {
        // It refuses with an object that is no error.
        const refused = await limiter.consume(user).then(() => false, (reason) => reason);
        if (refused instanceof Error) throw refused;
        hits.push(!refused);
      }
      // A client repeats a hit whose reply was lost.
      assert.ok(hits[0] && !hits[3], `${hits}`);
    };
    return { step, check: step };
  },

  /** Limits of express-rate-limit with its store for Redis. */
  async "rate-limit-redis"() {
    const client = await connect();
    const app = express();
    const store = new RateLimitStore({ sendCommand: (...words) => client.sendCommand(words) });
    app.use(rateLimit({ store, windowMs: 3_600_000, limit: 3, keyGenerator: (request) => request.headers.user }));
    app.get("/", (request, response) => response.end());
    app.use((error, request, response, next) => response.status(503).end(String(error)));
    const server = app.listen(0, "127.0.0.1");
    await once(server, "listening");
    const step = async () => {
      const headers = { user: randomUUID() };
      const hits = [];
      for (let hit = 0; hit < 4; hit++) {
        const { status } = await fetch(`http://127.0.0.1:${server.address().port}/`, { headers });
        if (status === 503) throw new Error("the limit is not known");
        hits.push(status);
      }
      // A client repeats a hit whose reply was lost.
      assert.ok(hits[0] === 200 && hits[3] === 429, `${hits}`);
    };
    return { step, check: step };
  },

  /** Keyv, the cache behind cache-manager and others. */
  async keyv() {
    const store = new KeyvRedis(url, { throwOnErrors: true });
    const keyv = new Keyv({ store, namespace: "keyv" });
    // A failed read returns the same as a missing key. Only the event tells them apart.
    const errors = [];
    keyv.on("error", (error) => errors.push(error));
    const checked = async (call) => {
      errors.length = 0;
      const result = await call();
      if (errors.length > 0) throw errors[0];
      return result;
    };
    return {
      async step(number) {
        await checked(() => keyv.set(`page${number}`, { number }, 600_000));
        assert.deepEqual(await checked(() => keyv.get(`page${number}`)), { number });
      },
      async check(steps) {
        const pages = await checked(() => keyv.getMany(upTo(steps).map((number) => `page${number}`)));
        assert.deepEqual(pages, upTo(steps).map((number) => ({ number })));
      },
    };
  },

  /** The cluster client of ioredis. It finds the nodes by itself. */
  async "ioredis cluster"() {
    const client = new Redis.Cluster(nodes).on("error", () => {});
    return {
      async step(number) {
        await client.set(`io:cluster${number}`, number);
        assert.equal(await client.get(`io:cluster${number}`), String(number));
      },
      async check(steps) {
        const values = await Promise.all(upTo(steps).map((number) => client.get(`io:cluster${number}`)));
        assert.deepEqual(values, upTo(steps).map(String));
      },
    };
  },
};

run(applications);
