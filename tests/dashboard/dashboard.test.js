// The dashboard in headless Chromium, while nodes are killed. `.ci/dashboard` runs it. Each test
// goes on with the cluster of the one before.
const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { after, before, test } = require("node:test");
const { chromium } = require("playwright-core");
const { Cluster, connect, waitFor } = require("./cluster.js");

const MARKUP = "<img/src=x/onerror=alert(1)>";
const SECRET = "confidential";

let cluster, browser, page, leader, watched, other;
const answers = [], complaints = [];

const text = selector => page.locator(selector).innerText({ timeout: 1000 });
const tile = title => `.tile:has(h2:text-is("${title}"))`;
const row = node => `#members tr:has-text("Node ${node.id}")`;
const history = async node => (await fetch(`${node.url}history`)).json();

function shows(selector, pattern) {
  return waitFor(`${pattern} in ${selector}`, async () => {
    assert.match(await text(selector), pattern);
    return true;
  });
}

before(async () => {
  const zones = [0, 1, 2].map(id => `node${id}zone=zone-${id}`);
  // A busy machine must not cause elections.
  const settings = ["election_ms=1000", "max_memory=100MiB", "backup_dir=FOLDER/backups", "archive=FOLDER/archive", `cluster=${MARKUP}`];
  cluster = await Cluster.start(process.env.KVSERVER, 3, [...zones, ...settings]);
  const args = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update"];
  browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args });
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
  await shows("#latency .legend", /p50 \d/);
  const legend = await text("#latency .legend");
  for (const percent of [50, 99, 99.9]) {
    const [, figure, unit] = legend.match(new RegExp(`p${percent} ([\\d.]+) (\\S+)`));
    const shown = figure * { µs: 1, ms: 1e3, s: 1e6 }[unit], expected = exact[Math.ceil(exact.length * percent / 100) - 1];
    assert.ok(Math.abs(shown / expected - 1) < 0.1, `p${percent} is ${shown} µs, not ${expected}`);
  }
  await shows("#commands", /GET\s+100\s/);
  await shows("#commands", /SET\s+100\s/);
  await shows("#requests .legend", /all commands [1-9]/);
  assert.match(await page.locator("#requests svg").textContent(), /^0\d.*\d\d:\d\d$/, "both axes have labels");
});

test("a healthy cluster shows its leader, its reserves and its backup", async () => {
  await shows("#verdict", /^Healthy 3 of 3 nodes are up/);
  await shows(tile("Leader"), new RegExp(`Node ${leader.id}`));
  await shows(tile("Fault tolerance"), /1 node\s+may still fail, or any zone/);
  await shows(tile("Memory"), /%\s+of \d/);
  await shows(tile("Disk"), /%\s+\d.* free/);
  await shows(tile("Last good backup"), /\d s ago/);
  await shows(tile("Archive"), /\d s behind/);
  await shows(row(other), new RegExp(`up .*follower\\s+zone-${other.id}\\s+0 entries\\s+[\\d.]+ [µm]s`));
});

test("names stay text, and no key or value reaches the browser", async () => {
  await shows("#slow", /EVAL/);
  assert.ok((await text("#identity")).includes(MARKUP));
  assert.equal(await page.locator("img").count(), 1, "only the icon");
  assert.ok(answers.some(body => body.includes("took_us")) && !answers.some(body => body.includes(SECRET)));
});

test("the page fits 390 px and has contrast, light and dark", async () => {
  await page.setViewportSize({ width: 390, height: 800 });
  const backgrounds = new Set();
  for (const colorScheme of ["light", "dark"]) {
    await page.emulateMedia({ colorScheme });
    const { background, faults } = await page.evaluate(() => {
      const luminance = colour => colour.match(/\d+/g).slice(0, 3).map(part => ((part / 255 + 0.055) / 1.055) ** 2.4)
        .reduce((sum, part, place) => sum + part * [0.2126, 0.7152, 0.0722][place], 0.05);
      const background = luminance(getComputedStyle(document.querySelector(".card")).backgroundColor);
      const isFaint = element => Math.abs(Math.log(luminance(getComputedStyle(element).color) / background)) < Math.log(4.5);
      const all = [...document.querySelectorAll("body *:not(svg *)")];
      return { background, faults: all.filter(it => it.getBoundingClientRect().right > 390 || isFaint(it)).map(it => it.outerHTML) };
    });
    assert.deepEqual(faults, []);
    backgrounds.add(background);
  }
  assert.equal(backgrounds.size, 2);
  await page.setViewportSize({ width: 1280, height: 900 });
});

test("a killed leader shows as down, and its traffic stays in the plots", async () => {
  const before = (await history(watched)).points;
  await cluster.kill(leader);
  await shows("#verdict", new RegExp(`^Degraded 2 of 3 nodes are up[^]*Node ${leader.id} is down. Last seen at \\d\\d:`));
  await shows(tile("Fault tolerance"), /0 nodes/);
  await shows(tile("Leader"), new RegExp(`Node ${(await cluster.leader()).id}`));
  await shows(row(leader), /down/);
  await shows("#events", new RegExp(`Node ${leader.id} is down[^]*became the leader[^]*became the leader`));
  assert.deepEqual((await history(watched)).points.slice(0, before.length), before);
});

test("an outage shows as failed requests, not as no traffic", async () => {
  await cluster.kill(other);
  await shows("#verdict", /^Unavailable .* It reaches 1 of 3 nodes/);
  await shows(tile("Fault tolerance"), /No quorum/);
  const call = await connect(watched);
  assert.match(await call("SET", "a", "b"), /^(CLUSTERDOWN|TRYAGAIN|UNKNOWN)/);
  await call();
  await shows("#errors .legend", /failed 0\.\d[^]*no leader/);
});

test("a restarted node gets the history back", async () => {
  const before = (await history(watched)).points;
  cluster.run(leader);
  await shows("#verdict", /^Degraded 2 of 3/);
  await waitFor("the history", async () => {
    assert.deepEqual((await history(leader)).points.slice(0, before.length), before);
    return true;
  });
});

test("the page says when its own node is gone, and links to the others", async () => {
  await cluster.kill(watched);
  await shows("#verdict", new RegExp(`^No connection Node ${watched.id} does not answer`));
  assert.equal(await page.locator(`${row(leader)} a`).getAttribute("href"), leader.url);
  assert.deepEqual(complaints, []);
});

test("shards show their slots, a move that is stuck, and its end", async context => {
  const start = async name => {
    const shard = await Cluster.start(process.env.KVSERVER, 1, [`cluster=${name}`, "cluster_port_offset=0"]);
    context.after(() => shard.stop());
    return [shard, await shard.leader()];
  };
  const [[first, own], [second, remote]] = await Promise.all(["first", MARKUP].map(start));
  const shard = (...words) => execFileSync(process.env.KVSERVER, ["ctl", "-f", first.conf, "shard", ...words], { stdio: "pipe" });
  assert.equal(await page.locator("#sharding").isVisible(), false);
  shard("enable");
  shard("add", remote.peer);
  await second.kill(remote);
  shard("move", "0-99,200", "--to", "1", "--no-wait");
  await page.goto((watched = own).url);
  await shows("#shards", /101 slots left to move[^]*Shard 0.*16,384\s+0-16383/);
  await shows("#verdict", /^Degraded[^]*Shard 1 has no leader/);
  second.run(remote);
  await shows("#shards", /No slots are moving[^]*Shard 0.*16,283\s+100-199, 201-16383[^]*Shard 1.*101\s+0-99, 200/);
  assert.ok((await text("#shards")).includes(MARKUP));
});
