// The dashboard and `kvctl health` with a password and two shards, of which the second has a witness.
// `.ci/steps/dashboard` runs it. Each test goes on with the store of the one before.
const assert = require("node:assert/strict");
const fs = require("node:fs");
const { after, before, test } = require("node:test");
const { launch, layoutFaults, shows, squeezedCells, tile } = require("./browser.js");
const { Cluster, connect, waitFor } = require("./cluster.js");

const MARKUP = "<img/src=x/onerror=alert(1)>";
const PASSWORD = "right:one";
const KEYS = 40;

let first, second, browser, page, watched;
const complaints = [];

const get = (path, login) => fetch(watched.url + path, { headers: login ? { authorization: `Basic ${btoa(login)}` } : {} });

async function logIn(node) {
  const call = await connect(node);
  await waitFor("the login", async () => await call("AUTH", PASSWORD) === "OK");
  return call;
}

before(async () => {
  const settings = ["election_ms=1000", "cluster_port_offset=0", `password=${PASSWORD}`, "cluster_secret=a-secret-of-both-shards"];
  [first, second] = [await Cluster.start(process.env.KVSERVER, 3, ["cluster=first", ...settings]),
    await Cluster.start(process.env.KVSERVER, 3, [`cluster=${MARKUP}`, "node2witness=on", ...settings])];
  await first.shardWith(second);
  browser = await launch();
  page = await browser.newPage({ viewport: { width: 1280, height: 900 }, httpCredentials: { username: "default", password: PASSWORD } });
  page.on("pageerror", error => complaints.push(error.message));
  watched = first.nodes[0];
  await page.goto(watched.url);
});

after(() => Promise.all([browser?.close(), first?.stop(), second?.stop()]));

test("the dashboard needs a user of the store, and the pages for scripts need none", async () => {
  for (const path of ["metrics", "livez", "readyz", "verdict", "status", "cluster", "shards", "version"]) assert.equal((await get(path)).status, 200, path);
  for (const path of ["", "overview", "history"]) {
    const answers = await Promise.all([null, "default:wrong-one", `nobody:${PASSWORD}`, `:${PASSWORD}`].map(login => get(path, login)));
    assert.deepEqual(answers.map(answer => answer.status), [401, 401, 401, 200], path);
  }
  assert.match(await (await get("metrics")).text(), /^kv_wrong_passwords_total 6$/m);
  assert.doesNotMatch(fs.readFileSync(`${first.folder}/nodes.log`, "utf8"), /wrong-one|right:one|nobody/);
  const call = await logIn(watched);
  for (const [state, status] of [["on", 200], ["off", 401]]) {
    assert.equal(await call("ACL", "SETUSER", "watcher", state, ">look"), "OK");
    await waitFor(`status ${status}`, async () => (await get("overview", "watcher:look")).status === status);
  }
  await call();
});

test("keys, traffic and members are those of both shards", async () => {
  const call = await logIn(second.nodes[1]);
  for (let key = 0; key < KEYS; key++) assert.equal(await call("SET", key, key), "OK");
  await call();
  await shows(page, "#verdict", /^Healthy 6 of 6 nodes are up/);
  await shows(page, tile("Keys"), new RegExp(`Keys\\s+${KEYS}\\s`));
  await shows(page, tile("Fault tolerance"), /1 node\s+may still fail in each shard/);
  await shows(page, "#commands", new RegExp(`SET\\s+${KEYS}\\s`));
  const { points, period_ms: periodMs } = await (await get("history", `:${PASSWORD}`)).json();
  assert.ok(points.reduce((sum, point) => sum + point.requests * periodMs / 1000, 0) > KEYS / 2, "the plots have the clients of shard 1");
  await page.click("#scopes button:text-is('Shard 1')");
  await shows(page, "#node-latency .legend", /node 1 \d/);
  assert.equal(await page.locator("#shards a", { hasText: MARKUP }).getAttribute("href"), (await second.leader()).url);
  assert.equal(await page.locator("img").count(), 1, "only the icon");
  assert.deepEqual(await layoutFaults(page), []);
  assert.equal((await first.ctl("health")).code, 0);
});

test("the metrics of both shards name one cluster", async () => {
  const labels = async node => (await (await fetch(`${node.url}metrics`)).text()).match(/^kv_cluster_member_info\{(.*)\} 1$/m)[1];
  const own = await labels(watched);
  assert.match(own, /^cluster="first",cluster_id="[0-9a-f]{16}",shard="0",node="0"$/);
  assert.equal(await labels(second.nodes[0]), own.replace('shard="0"', 'shard="1"'));
});

test("a dead follower of the other shard degrades the store", async () => {
  const leader = await second.leader(), follower = second.nodes.find(node => node !== leader);
  await second.kill(follower);
  await shows(page, "#verdict", new RegExp(`^Degraded 5 of 6 nodes are up[^]*Shard 1: node ${follower.id} is down`));
  await shows(page, tile("Fault tolerance"), /0 nodes\s+the next failure in shard 1 is an outage/);
  assert.deepEqual(await squeezedCells(page), []);
  const { code, stdout } = await first.ctl("health");
  assert.match(stdout, /^degraded: 5 of 6[^]*shard 0 \(first\): healthy, 1 voter may fail\nshard 1 .*: degraded, no voter may fail\n$/);
  assert.equal(code, 4);
  assert.match((await first.ctl("status")).stdout, /^shard 0 \(first\), slots/, "a pipe gets no verdict");
});

test("a witness that is left alone is counted, and its page has the verdict", async () => {
  const witness = second.nodes[2], alone = await browser.newPage();
  alone.on("pageerror", error => complaints.push(error.message));
  await alone.goto(witness.url);
  await shows(alone, "#verdict", /^Degraded 5 of 6 nodes are up/);
  await Promise.all(second.nodes.slice(0, 2).map(node => second.kill(node)));
  for (const shown of [page, alone]) await shows(shown, "#verdict", /^Unavailable 4 of 6 nodes are up[^]*Shard 1: no quorum: 1 of 3 voters/);
  await shows(page, "#members", /Shard 1\s+Node 2\s+up .*witness/);
  await shows(alone, "#members", /Node 0\s+no answer[^]*Node 1\s+no answer[^]*Node 2\s+up .*witness/);
  assert.deepEqual(await layoutFaults(alone), []);
  assert.match((await first.ctl("health")).stdout, /^unavailable: 4 of 6[^]*no quorum: 1 of 3/);
  await alone.close();
});

test("a dead shard is red, and its move waits for it", async () => {
  await Promise.all(second.nodes.map(node => second.kill(node)));
  await shows(page, "#verdict.bad", /^Unavailable 3 of 6 nodes are up, and requests for shard 1 fail[^]*Shard 1: no node answers/);
  await shows(page, tile("Keys"), /without shard 1/);
  assert.equal((await first.ctl("health")).code, 1);
  assert.equal((await first.ctl("shard", "move", "0-99,200", "--to", "1", "--no-wait")).code, 0);
  await shows(page, "#shards", /101 slots left to move[^]*Shard 0.*8,192\s+0-8191[^]*Shard 1.*unavailable/);
  assert.deepEqual(await layoutFaults(page), []);
  second.nodes.forEach(node => second.run(node));
  await shows(page, "#shards", /No slots are moving[^]*Shard 0.*8,091\s+100-199, 201-8191[^]*Shard 1.*8,293\s+0-99, 200, 8192-16383/);
  await shows(page, "#verdict", /^Healthy/);
  assert.deepEqual(complaints, []);
});

test("a browser with a wrong password is told so, also without a majority", async () => {
  // Returns the status and the text that a browser gets with a password.
  const open = async password => {
    const other = await browser.newPage({ httpCredentials: { username: "default", password } });
    const response = await other.goto(watched.url);
    if (response.ok()) await shows(other, "#members", /Node 0/);
    const answer = `${response.status()} ${await other.locator("body").innerText()}`;
    await other.close();
    return answer;
  };
  assert.match(await open("wrong-one"), /^401 wrong user name or password/);
  await Promise.all(first.nodes.slice(1).map(node => first.kill(node)));
  await shows(page, "#verdict", /Shard 0: no quorum/);
  assert.match(await open("wrong-one"), /^401 wrong user name or password/);
  assert.match(await open(PASSWORD), /^200 [^]*Unavailable/);
  assert.match(await (await get("")).text(), /^log in as a user/);
});

test("a node that starts without a majority says that it cannot check the login", async () => {
  await first.kill(watched);
  await shows(page, "#verdict", /^No connection/);
  assert.doesNotMatch(await page.locator("main").innerText(), /healthy|\bup \d/);
  first.run(watched);
  await waitFor("the node", async () => (await get("livez")).ok);
  await page.reload();
  await shows(page, "#verdict", /cannot check the login/);
  assert.equal(await page.locator("main").isVisible(), false);
  assert.deepEqual(complaints, []);
});
