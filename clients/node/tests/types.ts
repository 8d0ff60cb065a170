// What the compiler knows of the client's answers. It is compiled and never run.

import { type Item, Kvorum, KvorumError, type Written } from "kvorum";

/** Compiles if two types are the same. */
type Same<One, Other> = (<T>() => T extends One ? 1 : 2) extends <T>() => T extends Other ? 1 : 2 ? true : false;
const same = <One, Other>(_: Same<One, Other>) => {};

export async function types(db: Kvorum): Promise<void> {
  const batch = await db.batch([
    { op: "get", key: "a" },
    { op: "put", key: "b", value: new Uint8Array(1) },
  ]);
  same<typeof batch, [Item | KvorumError | undefined, Written | KvorumError]>(true);

  const txn = await db.txn({
    then: [{ op: "increment", key: "a" }, { op: "expire", key: "a" }],
    else: [{ op: "get", key: "a" }],
  });
  if (txn.succeeded) same<typeof txn.results, [bigint | KvorumError, boolean | KvorumError]>(true);
  else same<typeof txn.results, [Item | KvorumError | undefined]>(true);

  for await (const { events } of await db.watch({ prefix: "a" })) {
    for (const event of events) if (event.kind === "put") same<typeof event.value, Buffer | undefined>(true);
  }

  const operations: { op: "delete"; key: string }[] = [];
  same<Awaited<ReturnType<typeof db.batch<typeof operations>>>, (Written | KvorumError)[]>(true);

  // @ts-expect-error increments are steps of transactions, not of batches.
  await db.batch([{ op: "increment", key: "a" }]);
  // @ts-expect-error a condition is one of three.
  await db.txn({ compare: [{ key: "a" }] });
  // @ts-expect-error a number is no value.
  await db.put("a", 1);
  new Kvorum({ nodes: ["a:1"], consistency: "stale:500" });
  new Kvorum({ nodes: ["a:1"], consistency: "local_quorum" });
  // @ts-expect-error there is no such level.
  new Kvorum({ nodes: ["a:1"], consistency: "most" });
}
