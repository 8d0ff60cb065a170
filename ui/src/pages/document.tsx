// A text that the node serves. A plain link to it would make the browser ask for a password, and remember it.

import type { JSX } from "preact";
import { useMemo } from "preact/hooks";

import { askText } from "../api/http";
import { indented } from "../json";
import { Loaded } from "../loaded";
import { useQuery } from "../query";

const POLL_MS = 60_000;

export function DocumentPage({ title, path }: { title: string; path: string }): JSX.Element {
  const query = useQuery(["document", path], POLL_MS, (signal) => askText(path, { signal }));
  const text = useMemo(() => query.data && (indented(query.data, Infinity) ?? query.data), [query.data]);
  return (
    <>
      <div class="heading">
        <h1>{title}</h1>
        <code class="muted">GET {path}</code>
      </div>
      <Loaded query={query} what={path}>{() => <pre class="value document" tabIndex={0}>{text}</pre>}</Loaded>
    </>
  );
}
