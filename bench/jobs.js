// One round of bench/harness/jobs.py against the server at HOST:PORT. Prints the jobs per second: added, processed, and both.
// The last figure is the number of jobs.

const { Queue, Worker } = require("bullmq");

const connection = { url: `redis://${process.argv[2]}` };
// The hash tag keeps all keys in one shard.
const name = "{jobs}";
const concurrency = 50;
const addingMs = 2000;
const data = { payload: "x".repeat(64) };

/** @param {unknown} error */
function fail(error) {
  console.error(error);
  process.exit(1);
}

/**
 * Adds jobs until the deadline, and returns their number.
 * @param {Queue} queue
 * @param {number} deadline
 * @returns {Promise<number>}
 */
async function add(queue, deadline) {
  let jobs = 0;
  const produce = async () => {
    // Completed jobs are removed, so that each round starts with an empty store.
    for (; performance.now() < deadline; jobs++) await queue.add("job", data, { removeOnComplete: true });
  };
  await Promise.all(Array.from({ length: concurrency }, produce));
  return jobs;
}

/** @returns {Promise<void>} */
async function main() {
  const queue = new Queue(name, { connection }).on("error", fail);
  const worker = new Worker(name, async () => {}, { connection, concurrency, autorun: false }).on("error", fail);
  await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);

  const start = performance.now();
  const jobs = await add(queue, start + addingMs);
  const added = performance.now();

  let completed = 0;
  worker.on("failed", (_, error) => fail(error));
  setTimeout(() => fail(`timed out after ${completed} of ${jobs} jobs`), 120_000);
  await new Promise((done) => worker.on("completed", () => ++completed === jobs && done()).run().catch(fail));
  const processed = performance.now();

  console.log([added - start, processed - added, processed - start].map((ms) => Math.round((1000 * jobs) / ms)).join(" "), String(jobs));
  process.exit(0);
}

main().catch(fail);
