// A client of kvorum, the distributed key-value store.

export { type GetOptions, Kvorum, type PutOptions, type Swap, type Txn, type TxnResult } from "./client";
export { type Executed, KvorumError } from "./error";
export type { Changes, WatchEvent } from "./events";
export type { Compare, Delete, Expire, Get, Increment, Operation, Put, Results, Step } from "./operations";
export type { Consistency, Options, Tls } from "./options";
export type { ScanOptions } from "./scan";
export { type Data, Item, type Written } from "./values";
export type { Watcher, WatchOptions } from "./watch";
