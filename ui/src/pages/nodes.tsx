// Who is here, and who holds what.

import { useState } from "preact/hooks";

import { type Keyspace, type Layout, type Node, type Partition, get } from "../api";
import { ago, exact, many } from "../format";
import { Choice, type Column, Status, Table, Trouble, uiOf } from "../parts";
import { usePoll } from "../poll";
import { go, to, useRoute } from "../route";
import { Membership } from "./membership";

const SLOTS = 16_384;

export function Nodes({ nodes, gateways, keyspaces, admin }: {
  nodes: Node[];
  gateways: Node[];
  keyspaces: Keyspace[];
  admin: boolean;
}) {
  const wanted = useRoute().parameters.get("ks");
  const keyspace = keyspaces.find((one) => one.name === wanted) ?? keyspaces[0];
  const name = keyspace?.name ?? "default";
  const { data: layout, failure } = usePoll(`layout ${name}`, 2000, (signal) =>
    get<Layout>(`/v1/layout?keyspace=${encodeURIComponent(name)}`, signal),
  );
  const columns = [...nodes, ...gateways].some((node) => node.region) ? COLUMNS : COLUMNS.filter((column) => column !== REGION);
  return (
    <>
      <h1>Nodes</h1>
      <Table label="Nodes" columns={columns} rows={nodes} id={(node) => node.id} />
      {gateways.length > 0 && (
        <>
          <h2>Gateways</h2>
          <p class="muted">Gateways hold no data and forward requests to the nodes.</p>
          <Table label="Gateways" columns={columns} rows={gateways} id={(gateway) => gateway.id} />
        </>
      )}
      <Membership admin={admin} />
      <div class="heading">
        <h2>Partition placement</h2>
        {keyspaces.length > 1 && (
          <Choice
            label="Keyspace"
            options={keyspaces.map((one) => [one.name, one.name] as const)}
            value={name}
            onChange={(chosen) => go(to("nodes", { ks: chosen }))}
          />
        )}
      </div>
      <Trouble failure={failure} />
      {layout && keyspace && <Ring nodes={nodes} layout={layout} keyspace={keyspace} />}
    </>
  );
}

function Name({ node }: { node: Node }) {
  const address = uiOf(node);
  return address ? <a href={address}>{node.name}</a> : <>{node.name}</>;
}

const port = (of: (node: Node) => number) => (node: Node) => {
  const number = of(node);
  return node.host && number ? <code>{`${node.host}:${number}`}</code> : "–";
};

const REGION: Column<Node> = { name: "Region", cell: (node) => node.region || "–" };

const COLUMNS: Column<Node>[] = [
  { name: "Node", cell: (node) => <Name node={node} /> },
  { name: "State", cell: (node) => <Status node={node} /> },
  REGION,
  { name: "Version", cell: (node) => (node.build ? <code>{node.build}</code> : "unknown") },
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
