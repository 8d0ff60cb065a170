// The life cycle of the nodes, and the moves between them.

import { useState } from "preact/hooks";

import { useCaller } from "../access";
import type { ClusterStatus, Member } from "../api/cluster";
import { get } from "../api/http";
import { Confirm } from "../confirm";
import { exact, size } from "../format";
import { Loaded } from "../loaded";
import { Moves } from "../moves";
import { Sentence } from "../parts";
import { useQuery } from "../query";
import { type Column, Table } from "../table";

type Action = "Drain" | "Undrain" | "Remove";

const ACTIONS: Record<Member["state"], Action[]> = {
  joining: ["Remove"],
  active: ["Drain", "Remove"],
  draining: ["Undrain", "Remove"],
  evicted: ["Remove"],
  removing: ["Undrain"],
  removed: [],
};

const REGION: Column<Member> = { name: "Region", cell: (member) => member.region || "–" };

const nameOf = (member: Member) => member.name || `node ${member.id}`;

export function Membership() {
  const query = useQuery(["rebalance"], 1000, (signal) => get<ClusterStatus>("/v1/cluster/rebalance", signal));
  return (
    <>
      <h2>Membership</h2>
      <Loaded query={query} what="the membership">{(data) => <Members data={data} />}</Loaded>
    </>
  );
}

function Members({ data }: { data: ClusterStatus }) {
  const admin = useCaller().may_administer;
  const [command, setCommand] = useState<{ action: string; subject: string; path: string }>();
  const button = (action: string, subject: string, path: string) => (
    <button key={action} type="button" class="quiet" aria-label={`${action} ${subject}`} onClick={() => setCommand({ action, subject, path })}>
      {action} …
    </button>
  );
  const columns: Column<Member>[] = [
    { name: "Node", cell: nameOf },
    { name: "State", cell: (member) => <span class={member.state === "active" ? "" : "warning"}>{member.state === "draining" && member.vacant ? "drained" : member.state}</span> },
    ...(data.nodes.some((member) => member.region) ? [REGION] : []),
    { name: "Zone", cell: (member) => member.zone || "–" },
    { name: "Metadata", cell: ({ id }) => (id === data.leader ? "leader" : data.voters.includes(id) ? "voter" : "–") },
    { name: "Max. feature level", figure: true, cell: (member) => member.max_feature_level || "–" },
    { name: "Weight", figure: true, cell: (member) => member.weight },
    { name: "Replicas", figure: true, cell: (member) => exact(member.replicas) },
    { name: "Data", figure: true, cell: (member) => (member.up ? size(member.used_bytes) : "–") },
  ];
  if (admin) {
    const cell = (member: Member) => ACTIONS[member.state].map((action) => button(action, nameOf(member), `/v1/cluster/nodes/${member.id}/${action.toLowerCase()}`));
    columns.push({ name: "Actions", figure: true, cell });
  }
  const isRemoval = command?.action === "Remove";
  return (
    <>
      {data.leader === null && <p class="notice bad">The metadata group has no leader. Moves and changes need a majority of nodes {data.voters.join(", ")}.</p>}
      <Table label="Membership" columns={columns} rows={data.nodes.filter((member) => member.state !== "removed")} id={(member) => member.id} />
      <div class="heading">
        <h2>Moves</h2>
        {admin && button("Rebalance", "the cluster", "/v1/cluster/rebalance")}
      </div>
      {data.moves.length > 0 && <Moves moves={data.moves} />}
      <div class="muted">
        {data.settled ? "Every partition is in place and fully replicated." : data.waiting_for.map((reason) => <Sentence key={reason} text={reason} />)}
      </div>
      {data.advice.map((advice) => <div key={advice} class="notice"><Sentence text={advice} /></div>)}
      {command && <Confirm {...command} irreversible={isRemoval} retype={isRemoval ? command.subject : undefined} onClose={() => setCommand(undefined)} />}
    </>
  );
}
