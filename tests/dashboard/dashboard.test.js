// The dashboard in headless Chromium, while nodes are killed. `.ci/steps/dashboard` runs it. Each test
// goes on with the cluster of the one before.
const assert = require("node:assert/strict");
const { after, before, test } = require("node:test");
const { changes, launch, layoutFaults, shows, squeezedCells, tile } = require("./browser.js");
const { Cluster, connect, waitFor } = require("./cluster.js");

const MARKUP = "<img/src=x/onerror=alert(1)>";
const SECRET = "confidential";

let cluster, browser, page, leader, watched, other;
const answers = [], complaints = [];

const text = selector => page.locator(selector).innerText({ timeout: 1000 });
const row = node => `#members tr:has-text("Node ${node.id}")`;
const history = async node => (await fetch(`${node.url}history`)).json();

before(async () => {
  const zones = [0, 1, 2].map(id => `node${id}zone=zone-${id}`);
  // A busy machine must not cause elections.
  const settings = ["election_ms=1000", "max_memory=100MiB", "backup_dir=FOLDER/backups", "archive=FOLDER/archive", `cluster=${MARKUP}`];
  cluster = await Cluster.start(process.env.KVSERVER, 3, [...zones, ...settings]);
  browser = await launch();
  page = await browser.newPage({ viewport: { width: 1280, height: 900 } });
  page.on("pageerror", error => complaints.push(error.message));
  page.on("console", message => /Content.Security.Policy/.test(message.text()) && complaints.push(message.text()));
  page.on("request", request => request.url().startsWith(watched.url) || complaints.push(`it loads ${request.url()}`));
  page.on("response", response => response.text().then(body => answers.push(body), () => {}));
  leader = await cluster.leader();
  [watched, other] = cluster.nodes.filter(node => node !== leader);
  await page.goto(watched.url);
});

after(() => Promise.all([browser?.close(), cluster?.stop()]));

test("the percentiles of all members are within 10 % of the exact ones", async () => {
  // The slow log has the exact time of every command. The watched node has no client.
  const clients = await Promise.all([leader, other].map(connect)), exact = [];
  for (const [place, call] of clients.entries()) {
    await waitFor("the settings", async () => await call("CONFIG", "SET", "slowlog-log-slower-than", 0, "slowlog-max-len", 2000) === "OK");
    await call("CLIENT", "SETNAME", SECRET);
    for (let round = 0; round < 100; round++) await (place === 0 ? call("GET", SECRET) : call("SET", SECRET, SECRET));
    await call("EVAL", `for i = 1, ${place + 1}e6 do end return '${SECRET}'`, 0);
    const entries = (await call("SLOWLOG", "GET", -1)).filter(entry => ["GET", "SET", "EVAL"].includes(entry[3][0]));
    exact.push(...entries.map(entry => Number(entry[2])));
    await call();
  }
  assert.equal(exact.length, 202);
  exact.sort((a, b) => a - b);
  const endMs = Date.now();
  await waitFor("the samples", async () => (await history(watched)).points.at(-1)?.time_ms > endMs);
  await page.reload();
  await shows(page, "#latency .legend", /p50 \d/);
  const legend = await text("#latency .legend");
  for (const percent of [50, 99, 99.9]) {
    const [, figure, unit] = legend.match(new RegExp(`p${percent} ([\\d.]+) (\\S+)`));
    const shown = figure * { µs: 1, ms: 1e3, s: 1e6 }[unit], expected = exact[Math.ceil(exact.length * percent / 100) - 1];
    assert.ok(Math.abs(shown / expected - 1) < 0.1, `p${percent} is ${shown} µs, not ${expected}`);
  }
  await shows(page, "#commands", /GET\s+100\s/);
  await shows(page, "#commands", /SET\s+100\s/);
  await shows(page, "#requests .legend", /all commands [1-9]/);
  assert.match(await page.locator("#requests svg").textContent(), /^0\d.*\d\d:\d\d$/, "both axes have labels");
});

test("a healthy cluster shows its leader, its reserves and its backup", async () => {
  await shows(page, "#verdict", /^Healthy 3 of 3 nodes are up/);
  await shows(page, tile("Leader"), new RegExp(`Node ${leader.id}`));
  await shows(page, tile("Fault tolerance"), /1 node\s+may still fail, or any zone/);
  await shows(page, tile("CPU"), /%\s+of a core on node \d/);
  await shows(page, "#node-memory .legend", /node 0 [\d.]+ MiB\s+node 1 [\d.]+ MiB\s+node 2 [\d.]+ MiB/);
  await shows(page, tile("Memory"), /%\s+[\d.]+ \w+ of \d.* on node \d/);
  await shows(page, tile("Disk"), /%\s+\d.* free/);
  await shows(page, tile("Last good backup"), /\d s ago/);
  await shows(page, tile("Archive"), /\d s behind/);
  await shows(page, row(other), new RegExp(`up .*follower\\s+zone-${other.id}\\s+0 entries\\s+[\\d.]+ [µm]s`));
});

test("names stay text, and no key or value reaches the browser", async () => {
  await shows(page, "#slow", /EVAL/);
  assert.ok((await text("#identity")).includes(MARKUP));
  assert.equal(await page.locator("img").count(), 1, "only the icon");
  assert.ok(answers.some(body => body.includes("took_us")) && !answers.some(body => body.includes(SECRET)));
});

test("the page fits 390 px and has contrast, light and dark", async () => {
  assert.deepEqual(await layoutFaults(page), []);
});

const focused = () => page.evaluate(() => document.activeElement.textContent);
const selection = () => page.evaluate(() => getSelection().toString().trim());

test("the keyboard reaches the links, and a refresh keeps the focus and the selection", async () => {
  await page.reload();
  await shows(page, row(other), /up/);
  const stops = [];
  while (stops.length < 20 && stops.at(-1) !== `Node ${other.id}`) {
    await page.keyboard.press("Tab");
    stops.push(await focused());
    if (stops.at(-1) === "15 min") await page.keyboard.press("Enter");
  }
  assert.deepEqual(stops.slice(0, 7), ["Verdict", "Metrics", "Status", "Readiness", "5 min", "15 min", "1 hour"]);
  assert.equal(await page.locator("#ranges [aria-current=true]").innerText(), "15 min");
  await changes(page, row(other));
  assert.equal(await focused(), `Node ${other.id}`);

  // The text of the state changes in each refresh, and the address never does.
  for (const [label, pattern] of [["State", /^up \d+ (s|min)$/], ["Redis address", new RegExp(`^127.0.0.1:${other.resp}$`)]]) {
    await page.locator(`${row(other)} [data-label="${label}"]`).click({ clickCount: 3 });
    await changes(page, row(other));
    assert.match(await selection(), pattern);
  }
});

test("a frozen node loses its verdict before a refresh times out, and gets it back", async () => {
  process.kill(watched.process.pid, "SIGSTOP");
  const abandoned = [];
  page.on("requestfailed", request => abandoned.push(request.url()));
  await shows(page, "#verdict", /^No connection/);
  assert.deepEqual(abandoned.filter(url => !url.endsWith("/livez")), []);
  process.kill(watched.process.pid, "SIGCONT");
  await shows(page, "#verdict", /^Healthy/);
});

test("a killed leader shows as down, and its traffic stays in the plots", async () => {
  const before = (await history(watched)).points;
  const event = page.locator("#events td", { hasText: "became the leader" }).first(), selected = await event.innerText();
  await event.click({ clickCount: 3 });
  await cluster.kill(leader);
  await shows(page, "#verdict", new RegExp(`^Degraded 2 of 3 nodes are up[^]*Node ${leader.id} is down`));
  await shows(page, tile("Fault tolerance"), /0 nodes/);
  await shows(page, tile("Leader"), new RegExp(`Node ${(await cluster.leader()).id}`));
  // The new leader has never heard it, and does not know its lag.
  await shows(page, row(leader), /down, seen \d\d:\S+\s+voter\s+zone-\d\s+–/);
  await shows(page, "#events", new RegExp(`Node ${leader.id} is down[^]*became the leader[^]*became the leader`));
  assert.deepEqual((await history(watched)).points.slice(0, before.length), before);
  assert.equal(await selection(), selected, "new events have moved the selected one");
  assert.deepEqual(await squeezedCells(page), []);
});

test("an outage shows as failed requests, not as no traffic", async () => {
  await cluster.kill(other);
  await shows(page, "#verdict", /^Unavailable 1 of 3 nodes is up[^]*No quorum: 1 of 3 voters is reachable/);
  await shows(page, tile("Fault tolerance"), /No quorum/);
  await shows(page, "#members", /zone-0[^]*zone-1[^]*zone-2/);
  const call = await connect(watched);
  assert.match(await call("SET", "a", "b"), /^(CLUSTERDOWN|TRYAGAIN|NOTEXECUTED|UNKNOWN)/);
  await call();
  await shows(page, "#errors .legend", /failed 0\.\d[^]*no leader/);
  await waitFor("its note", async () => (await (await fetch(`${watched.url}status`)).json()).note.includes("recover"));
  await page.reload();
  await shows(page, "#verdict", /^Unavailable(?![^]*recover)/);
});

test("a restarted node gets the history back", async () => {
  const before = (await history(watched)).points;
  cluster.run(leader);
  await shows(page, "#verdict", /^Degraded 2 of 3/);
  await waitFor("the history", async () => {
    assert.deepEqual((await history(leader)).points.slice(0, before.length), before);
    return true;
  });
});

test("the page says when its own node is gone, and links to the others", async () => {
  await cluster.kill(watched);
  await shows(page, "#verdict", new RegExp(`^No connection Node ${watched.id} does not answer`));
  assert.equal(await page.locator(`${row(leader)} a`).getAttribute("href"), leader.url);
  assert.doesNotMatch(await text("#members"), /\bup \d/);
  assert.equal(await page.locator("#sharding").isVisible(), false);
  assert.deepEqual(complaints, []);
});
