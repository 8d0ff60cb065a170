// The reports that a node gathers from all nodes and gateways.

import type { JSX } from "preact";

import { get } from "./api/http";
import { visible } from "./bytes";
import { Incomplete } from "./loaded";
import { setParameters, useRoute } from "./route";

export interface NodeReport<T> {
  id: number;
  name: string;
  report: T | null;
  error: string | null;
}

export async function gather<T>(path: string, signal: AbortSignal): Promise<NodeReport<T>[]> {
  return (await get<{ nodes: NodeReport<T>[] }>(`/v1/cluster/${path}`, signal)).nodes;
}

/** Whether the node filter in the address, a name or an id, lets a node pass. */
export function useNodeFilter(): (node: { id: number; name: string }) => boolean {
  const selected = useRoute().parameters.get("node");
  return ({ id, name }) => !selected || selected === name || selected === String(id);
}

export function NodeFilter({ nodes }: { nodes: NodeReport<unknown>[] }): JSX.Element {
  const selected = useRoute().parameters.get("node") ?? "";
  const isShown = useNodeFilter();
  const value = selected && (nodes.find(isShown)?.name ?? selected);
  return (
    <select aria-label="Shown nodes" value={value} onChange={(event) => setParameters({ node: event.currentTarget.value })}>
      <option value="">All nodes</option>
      {[...new Set([...nodes.map(({ name }) => name), value])].filter(Boolean).map((name) => <option key={name} value={name}>{name}</option>)}
    </select>
  );
}

export function MissingReports({ nodes }: { nodes: NodeReport<unknown>[] }): JSX.Element | null {
  if (nodes.length === 0) return <Incomplete>The cluster has no such node.</Incomplete>;
  const missing = nodes.filter(({ error }) => error !== null);
  if (missing.length === 0) return null;
  return <Incomplete>{visible(missing.map(({ name, error }) => `No report from ${name}: ${error}.`).join(" "))}</Incomplete>;
}
