// Runs applications for run.py, as steps.py does. An application is a function that returns `step` and `check`.

// How long a step may fail, in milliseconds.
const patience = 60_000;
const pause = (milliseconds) => new Promise((done) => setTimeout(done, milliseconds));
const upTo = (steps) => [...Array(steps).keys()];

const mayFail = !process.env.NO_ERRORS;

let stopping = false;

/** Repeats the steps of an application until it is told to stop. Says whether all was well. */
async function repeat(name, start) {
  let steps = 0;
  let repeated = 0;
  const patiently = async (action) => {
    const end = Date.now() + patience;
    for (;;) {
      try {
        return await action();
      } catch (error) {
        if (!mayFail || error.code === "ERR_ASSERTION" || Date.now() > end) throw error;
        repeated += 1;
        await pause(50);
      }
    }
  };
  try {
    const application = await patiently(start);
    while (!stopping) {
      await patiently(() => application.step(steps));
      steps += 1;
      console.log(`${name} ${steps}`);
      await pause(40);
    }
    const remark = (await patiently(() => application.check(steps))) ?? "nothing lost";
    console.log(`${name}: ${steps} steps, ${repeated} repeated, ${remark}.`);
    return true;
  } catch (error) {
    console.error(`${name} failed after ${steps} steps: ${error}`);
    return false;
  }
}

/** Runs the applications that the arguments name, or all, until standard input closes. Then exits. */
async function run(applications) {
  process.stdin.resume().on("end", () => (stopping = true));
  const chosen = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(applications);
  for (const name of chosen) if (!applications[name]) throw new Error(`no application ${name}`);
  for (const name of chosen) console.log(`${name} 0`);
  const results = await Promise.all(chosen.map((name) => repeat(name, applications[name])));
  process.exit(results.every(Boolean) ? 0 : 1);
}

module.exports = { mayFail, patience, pause, run, upTo };
