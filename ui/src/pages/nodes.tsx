// Who is here, and who holds what.

import { useState } from "preact/hooks";

import { grantsIn, useCaller } from "../access";
import type { Cluster, Keyspace, Layout, Node, Partition } from "../api/cluster";
import { get } from "../api/http";
import { ago, exact, many } from "../format";
import { KeyspaceChoice, NoKeyspace, useKeyspace } from "../keyspace";
import { Loaded } from "../loaded";
import { Status, uiOf } from "../parts";
import { type Query, useQuery } from "../query";
import { go, to } from "../route";
import { type Column, Table } from "../table";
import { Membership } from "./membership";

const SLOTS = 16_384;

export function Nodes({ cluster, keyspaces }: { cluster: Query<Cluster>; keyspaces: Query<Keyspace[]> }) {
  return (
    <>
      <h1>Nodes</h1>
      <Loaded query={cluster} what="the nodes">
        {({ nodes, gateways }) => {
          const columns = [...nodes, ...gateways].some((node) => node.region) ? COLUMNS : COLUMNS.filter((column) => column !== REGION);
          return (
            <>
              <Table label="Nodes" columns={columns} rows={nodes} id={(node) => node.id} />
              {gateways.length > 0 && (
                <>
                  <h2>Gateways</h2>
                  <p class="muted">Gateways hold no data and forward requests to the nodes.</p>
                  <Table label="Gateways" columns={columns} rows={gateways} id={(gateway) => gateway.id} />
                </>
              )}
              <Membership />
              <Loaded query={keyspaces} what="the keyspaces">{(all) => <Placement nodes={nodes} keyspaces={all} />}</Loaded>
            </>
          );
        }}
      </Loaded>
    </>
  );
}

function Placement({ nodes, keyspaces }: { nodes: Node[]; keyspaces: Keyspace[] }) {
  const caller = useCaller();
  // The choice leads on to the other pages, so a keyspace that the user can use comes first.
  const isUsable = ({ name }: Keyspace) => Number(grantsIn(caller, name).length > 0);
  const { name, keyspace } = useKeyspace(keyspaces.toSorted((a, b) => isUsable(b) - isUsable(a)));
  return (
    <>
      <div class="heading">
        <h2>Partition placement</h2>
        <KeyspaceChoice keyspaces={keyspaces} name={name} onChange={(ks) => go(to("nodes", { ks }))} />
      </div>
      {keyspace ? <LoadedRing nodes={nodes} keyspace={keyspace} /> : <NoKeyspace name={name} />}
    </>
  );
}

function LoadedRing({ nodes, keyspace }: { nodes: Node[]; keyspace: Keyspace }) {
  const query = useQuery(["layout", keyspace.name], 2000, (signal) => get<Layout>(`/v1/layout?keyspace=${encodeURIComponent(keyspace.name)}`, signal));
  return <Loaded query={query} what="the placement">{(layout) => <Ring nodes={nodes} layout={layout} keyspace={keyspace} />}</Loaded>;
}

function Name({ node }: { node: Node }) {
  const address = uiOf(node);
  return address ? <a href={address}>{node.name}</a> : <>{node.name}</>;
}

const port = (of: (node: Node) => number) => (node: Node) => {
  const number = of(node);
  return node.host && number ? <code class="word">{`${node.host}:${number}`}</code> : "–";
};

const REGION: Column<Node> = { name: "Region", cell: (node) => node.region || "–" };

const COLUMNS: Column<Node>[] = [
  { name: "Node", cell: (node) => <Name node={node} /> },
  { name: "State", cell: (node) => <Status node={node} /> },
  REGION,
  { name: "Version", cell: (node) => (node.build ? <code class="word">{node.build}</code> : "unknown") },
  { name: "Last seen", cell: (node) => (node.last_seen_s ? ago(node.last_seen_s * 1000) : "never") },
  { name: "Redis", cell: port((node) => node.resp_port) },
  { name: "gRPC", cell: port((node) => node.grpc_port) },
  { name: "HTTP", cell: port((node) => node.http_port) },
  { name: "Peers", cell: port((node) => node.peer_port) },
];

/** One row per node, one cell per partition, as wide as it has slots. */
function Ring({ nodes, layout, keyspace }: { nodes: Node[]; layout: Layout; keyspace: Keyspace }) {
  const [chosen, setChosen] = useState<Partition | null>(null);
  const strong = keyspace.mode === "strong";
  const held = (node: Node) => layout.partitions.filter((one) => one.replicas.includes(node.id));
  const first = (node: Node) =>
    layout.partitions.filter((one) => (strong ? one.leader : one.replicas[0]) === node.id).length;
  const leaderless = strong ? layout.partitions.filter((one) => one.leader === null).length : 0;
  return (
    <section class="ring">
      <div class="rows" onMouseLeave={() => setChosen(null)}>
        {nodes.map((node) => (
          <div key={node.id} class="row">
            <b>{node.name}</b>
            <svg
              viewBox={`0 0 ${SLOTS} 24`}
              preserveAspectRatio="none"
              role="img"
              aria-label={`${node.name} holds ${held(node).length} of ${layout.partitions.length} partitions`}
            >
              {layout.partitions.map((one) => (
                <rect
                  key={one.first_slot}
                  x={one.first_slot + 12}
                  width={Math.max(one.last_slot - one.first_slot + 1 - 24, 8)}
                  height="24"
                  class={`${role(one, node, strong)}${one === chosen ? " chosen" : ""}`}
                  onMouseEnter={() => setChosen(one)}
                  onClick={() => setChosen(one)}
                />
              ))}
            </svg>
            <span class="muted">
              {strong ? `leads ${first(node)}` : `first of ${first(node)}`}, holds {held(node).length}
            </span>
          </div>
        ))}
        <div class="row scale muted" aria-hidden="true">
          <b />
          <span>
            <i>slot 0</i>
            <i>{exact(SLOTS / 2)}</i>
            <i>{exact(SLOTS - 1)}</i>
          </span>
          <span />
        </div>
      </div>
      <p class="legend">
        <span><i class="swatch first" aria-hidden="true" /> {strong ? "leader" : "preferred replica"}</span>
        <span><i class="swatch first-soft" aria-hidden="true" /> replica</span>
        {leaderless > 0 && <span class="warning">{many(leaderless, "partition")} without a known leader</span>}
      </p>
      <p class="muted detail">
        {chosen
          ? `Slots ${exact(chosen.first_slot)} to ${exact(chosen.last_slot)}: on nodes ${chosen.replicas.join(", ")}${
              strong ? `, leader ${chosen.leader ?? "unknown"}` : ""
            }.`
          : `${many(layout.partitions.length, "partition")}, layout version ${layout.version}.`}
      </p>
    </section>
  );
}

function role(partition: Partition, node: Node, strong: boolean): string {
  if (!partition.replicas.includes(node.id)) return "none";
  return (strong ? partition.leader : partition.replicas[0]) === node.id ? "leads" : "holds";
}
