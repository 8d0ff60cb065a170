// The pages, and who may see each.

import type { ComponentChildren } from "preact";

import { hasAny } from "./access";
import type { Cluster, Keyspace } from "./api/cluster";
import type { Caller, Verb } from "./api/login";
import { Loaded } from "./loaded";
import { ActivityPage } from "./pages/activity";
import { ConsolePage } from "./pages/console";
import { DocumentPage } from "./pages/document";
import { Keys } from "./pages/keys/page";
import { Keyspaces } from "./pages/keyspaces";
import { LogPage } from "./pages/log";
import { Nodes } from "./pages/nodes";
import { Overview } from "./pages/overview";
import { PubSubPage } from "./pages/pubsub";
import { RepairPage } from "./pages/repair";
import { UsersPage } from "./pages/users";
import type { Query } from "./query";

/** What the frame has read for all pages. */
export interface Shared {
  caller: Caller;
  cluster: Query<Cluster>;
  keyspaces: Query<Keyspace[]>;
}

export interface Page {
  name: string;
  title: string;
  /** Its link is in the footer. */
  minor?: boolean;
  /** Its address names a keyspace. */
  inKeyspace?: boolean;
  /** Absent if every user may see it. */
  needs?: { has: (caller: Caller) => boolean; otherwise: string };
  render: (shared: Shared) => ComponentChildren;
}

const DATA: Verb[] = ["read", "write", "delete", "scan"];

const keys = {
  has: (caller: Caller) => !caller.keyspaces || Object.keys(caller.keyspaces).some((name) => hasAny(caller, name, DATA)),
  otherwise: "This page requires a permission on keys.",
};
const admin = { has: (caller: Caller) => caller.may_administer, otherwise: "This page requires the admin permission." };
const metrics = { has: (caller: Caller) => caller.may_see_metrics, otherwise: "This page requires the metrics permission." };

function withUsable({ caller, keyspaces }: Shared, render: (usable: Keyspace[]) => ComponentChildren): ComponentChildren {
  if (!caller.keyspaces) return <p class="notice warning" role="status">This node does not know the keyspaces yet.</p>;
  return <Loaded query={keyspaces} what="the keyspaces">{(all) => render(all.filter(({ name }) => hasAny(caller, name, DATA)))}</Loaded>;
}

export const PAGES: [Page, ...Page[]] = [
  { name: "", title: "Overview", render: ({ cluster }) => <Overview cluster={cluster} /> },
  { name: "nodes", title: "Nodes", inKeyspace: true, render: ({ cluster, keyspaces }) => <Nodes cluster={cluster} keyspaces={keyspaces} /> },
  { name: "keyspaces", title: "Keyspaces", render: ({ keyspaces }) => <Keyspaces query={keyspaces} /> },
  { name: "keys", title: "Keys", inKeyspace: true, needs: keys, render: (shared) => withUsable(shared, (usable) => <Keys keyspaces={usable} />) },
  { name: "console", title: "Console", inKeyspace: true, needs: keys, render: (shared) => withUsable(shared, (usable) => <ConsolePage keyspaces={usable} />) },
  {
    name: "pubsub",
    title: "Pub/Sub",
    needs: {
      has: ({ channels }) => channels.some(({ verbs }) => verbs.includes("read") || verbs.includes("write")),
      otherwise: "This page requires a permission on channels.",
    },
    render: ({ caller }) => <PubSubPage keyspace={Object.keys(caller.keyspaces ?? {})[0] ?? "default"} />,
  },
  { name: "repair", title: "Repair", needs: metrics, render: ({ cluster }) => <RepairPage nodes={cluster.data?.nodes ?? []} /> },
  { name: "activity", title: "Activity", needs: admin, render: () => <ActivityPage /> },
  { name: "log", title: "Log", needs: admin, render: ({ cluster }) => <LogPage nodes={cluster.data ? [...cluster.data.nodes, ...cluster.data.gateways] : []} /> },
  {
    name: "users",
    title: "Users",
    needs: { has: (caller) => caller.may_change_users, otherwise: "Managing users requires admin permissions and a node with authentication enabled." },
    render: ({ keyspaces }) => <UsersPage keyspaces={keyspaces.data} />,
  },
  { name: "api", title: "API", minor: true, render: () => <DocumentPage key="api" title="API" path="/openapi.json" /> },
  { name: "metrics", title: "Metrics", minor: true, needs: metrics, render: () => <DocumentPage key="metrics" title="Metrics" path="/metrics" /> },
];

export function isOpenTo(caller: Caller, { needs }: Page): boolean {
  return needs?.has(caller) ?? true;
}
