// The life cycle of the nodes, and the moves between them.

import { useState } from "preact/hooks";

import { type ClusterStatus, type Member, get } from "../api";
import { Accepted, Confirm } from "../confirm";
import { exact, size } from "../format";
import { Moves } from "../moves";
import { type Column, Sentence, Table, Trouble } from "../parts";
import { usePoll } from "../poll";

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

export function Membership({ admin }: { admin: boolean }) {
  const { data, failure, refresh } = usePoll("rebalance", 1000, (signal) => get<ClusterStatus>("/v1/cluster/rebalance", signal));
  const [command, setCommand] = useState<{ action: string; subject: string; path: string }>();
  const [accepted, setAccepted] = useState<string>();
  if (!data) return <Trouble failure={failure} />;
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
  const done = (title: string) => {
    setAccepted(title);
    refresh();
  };
  return (
    <>
      <h2>Membership</h2>
      <Trouble failure={failure} />
      <Accepted title={accepted} />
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
      {command && <Confirm {...command} irreversible={command.action === "Remove"} onDone={done} onClose={() => setCommand(undefined)} />}
    </>
  );
}
