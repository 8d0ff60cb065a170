// Sells the seats of a show to many buyers at once, and none of them twice.

import { Kvorum } from "kvorum";

const nodes = (process.env.KVORUM_ENDPOINT ?? "127.0.0.1:50051").split(",");
const db = new Kvorum({ nodes, timeoutMs: 10_000 });

/** Changes a JSON document, again if somebody else was faster. */
async function update(key, change) {
  let found = await db.get(key);
  for (;;) {
    const swap = await db.cas(key, found, JSON.stringify(change(found && JSON.parse(found.text))));
    if (swap.swapped) return;
    found = swap.current;
  }
}

// Keys with the same word in braces lie together, so that one transaction can change them.
await db.put("{show}:free", "10");
await db.delete("{show}:sold");
await db.delete("{show}:buyers");

async function buy(name) {
  const { text } = (await db.get("{show}:free")) ?? { text: "0" };
  if (text === "0") return false;
  const { succeeded } = await db.txn({
    compare: [{ key: "{show}:free", value: text }],
    then: [
      { op: "increment", key: "{show}:free", by: -1 },
      { op: "increment", key: "{show}:sold" },
    ],
  });
  if (!succeeded) return buy(name);
  await update("{show}:buyers", (buyers = []) => [...buyers, name]);
  return true;
}

const names = ["Ada", "Alan", "Barbara", "Dennis", "Edsger", "Frances", "Grace", "John", "Ken", "Leslie", "Margaret"];
const bought = await Promise.all(names.map(buy));
const buyers = JSON.parse((await db.get("{show}:buyers"))?.text ?? "[]");
console.log(`${bought.filter(Boolean).length} of ${names.length} bought a seat, ${buyers.length} are on the list`);
console.log(`sold: ${(await db.get("{show}:sold"))?.text}, free: ${(await db.get("{show}:free"))?.text}`);
