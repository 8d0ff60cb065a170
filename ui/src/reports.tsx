// The reports that a node gathers from all nodes and gateways.

import type { JSX } from "preact";

import { get } from "./api";
import { visible } from "./bytes";
import { replace, to, useRoute } from "./route";

export interface NodeReport<T> {
  id: number;
  name: string;
  report: T | null;
  error: string | null;
}

export async function gather<T>(path: string, signal: AbortSignal): Promise<NodeReport<T>[]> {
  return (await get<{ nodes: NodeReport<T>[] }>(`/v1/cluster/${path}`, signal)).nodes;
}

/** Whether the node filter in the address lets a node pass. */
export function useNodeFilter(): (id: number) => boolean {
  const selected = useRoute().parameters.get("node");
  return (id) => !selected || selected === String(id);
}

export function NodeFilter({ nodes }: { nodes: NodeReport<unknown>[] }): JSX.Element {
  const { page, parameters } = useRoute();
  return (
    <select aria-label="Shown nodes" value={parameters.get("node") ?? ""} onChange={(event) => replace(to(page, { node: event.currentTarget.value }))}>
      <option value="">All nodes</option>
      {nodes.map(({ id, name }) => <option key={id} value={String(id)}>{name}</option>)}
    </select>
  );
}

export function MissingReports({ nodes }: { nodes: NodeReport<unknown>[] }): JSX.Element | null {
  const missing = nodes.filter(({ error }) => error !== null);
  if (missing.length === 0) return null;
  return <p class="notice bad" role="status">{visible(missing.map(({ name, error }) => `No report from ${name}: ${error}.`).join(" "))}</p>;
}
