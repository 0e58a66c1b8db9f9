// CHANGES through the generic call of ioredis: a wait that times out, and a change.
const Redis = require("ioredis");

async function main() {
  const client = new Redis(21931);
  const [first] = await client.call("CHANGES", "$");
  const [cursor] = await client.call("CHANGES", first, "BLOCK", 1000);
  await client.set("node", 1);
  const [, [[, , key, event]]] = await client.call("CHANGES", cursor, "BLOCK", 1000);
  console.log(key, event);
  await client.quit();
}

main();
