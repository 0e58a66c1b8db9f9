// BullMQ with its default settings. See steps.py.
//
// Each step adds a delayed job and a flow of three jobs, and waits for the event that the flow has completed. In the end
// every acknowledged job must be completed with its correct result, and no delayed job may have run early.

const assert = require("node:assert/strict");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");
const Redis = require("ioredis");
const { mayFail, patience, pause, run } = require("./steps");

const url = process.env.REDIS_URL;
const queueName = "sums";
const delay = 1000;
// How long a step waits for its flow before it is retried with a new flow, in milliseconds.
const flowTimeout = mayFail ? 5000 : patience;

/** Returns the job's number plus the results of its children. */
const sum = async (job) => Object.values(await job.getChildrenValues()).reduce((left, right) => left + right, job.data.number);

/** `client` is a connection of ioredis, and `options` are those of the queue and its workers. */
async function BullMQ(client, options) {
  let lastError;
  const remember = (error) => (lastError = error);
  const queue = new Queue(queueName, options).on("error", remember);
  const flows = new FlowProducer(options).on("error", remember);
  const events = new QueueEvents(queueName, options).on("error", remember);
  const worker = new Worker(queueName, sum, options).on("error", remember);
  client.on("error", remember);
  // A script that is in flight to a killed leader fails, and so do commands during a long election on a busy machine.
  // `waitUntilFinished` does not catch these errors.
  process.on("unhandledRejection", (error) => assert.match(error.message, /^(CLUSTERDOWN|TRYAGAIN|NOTEXECUTED|UNKNOWN) /));
  // The expected results of the acknowledged jobs, by job ID.
  const pending = new Map();
  let stalled = 0;
  let retried = 0;
  let secondWorker;

  // A job whose reply was lost stays active until its lock expires and a worker finds it stalled, which takes up to a
  // minute. This stops the worker, removes the locks, and starts a worker that looks for stalled jobs often.
  async function recoverStalled() {
    await worker.close();
    const active = await queue.getRanges(["active"]);
    await client.del(queue.toKey("stalled-check"), ...active.map((id) => queue.toKey(`${id}:lock`)));
    stalled = active.length;
    return new Worker(queueName, sum, { ...options, stalledInterval: 200 }).on("error", remember);
  }

  return {
    async step(number) {
      const delayed = await queue.add("delayed", { number }, { delay });
      pending.set(delayed.id, number);
      const children = [1, 2].map((part) => ({ name: "child", queueName, data: { number: part } }));
      const flow = await flows.add({ name: "parent", queueName, data: { number }, children });
      pending.set(flow.job.id, number + 3);
      for (const { job } of flow.children) pending.set(job.id, job.data.number);
      assert.equal(await flow.job.waitUntilFinished(events, flowTimeout), number + 3);
    },

    async check() {
      secondWorker ??= await recoverStalled();
      for (const end = Date.now() + patience; pending.size > 0; await pause(100)) {
        assert.ok(Date.now() < end, `jobs ${[...pending.keys()]} are not completed; last error: ${lastError}`);
        // A job has one attempt by default. It fails if the worker gets an error reply, and is kept for a retry.
        for (const job of await queue.getFailed()) {
          assert.match(job.failedReason, /^(CLUSTERDOWN|TRYAGAIN|NOTEXECUTED|UNKNOWN) /);
          await job.retry();
          retried += 1;
        }
        const completed = new Set(await queue.getRanges(["completed"], 0, -1));
        for (const [id, expected] of pending) {
          if (!completed.has(id)) continue;
          const job = await queue.getJob(id);
          assert.equal(job.returnvalue, expected);
          if (job.name === "delayed") assert.ok(job.processedOn >= job.timestamp + delay, `job ${id} ran early`);
          pending.delete(id);
        }
      }
      assert.ok(mayFail || (!lastError && !retried), `${retried} jobs have failed; last error: ${lastError}`);
      return `nothing lost, ${stalled} stalled jobs recovered, ${retried} failed jobs retried`;
    },
  };
}

if (require.main === module) run({ BullMQ: () => BullMQ(new Redis(url), { connection: { url } }) });

module.exports = { BullMQ };
