// The frame around all pages: where one is, how the cluster is, which node answers.

import type { JSX } from "preact";
import { useEffect, useLayoutEffect } from "preact/hooks";

import { useCaller } from "./access";
import type { Cluster, Keyspace, Node, Problems } from "./api/cluster";
import { get } from "./api/http";
import { logOut } from "./api/login";
import { Toast, useChange } from "./change";
import { time } from "./format";
import { lastKeyspace } from "./keyspace";
import { StaleContext } from "./loaded";
import { PAGES, type Page, isOpenTo } from "./pages";
import { Dot, Empty, type Health, uiOf } from "./parts";
import { useQuery } from "./query";
import { to, useRoute } from "./route";
import { useStore } from "./store";
import { toggleTheme, useDark } from "./theme";

async function loadCluster(signal: AbortSignal): Promise<Cluster> {
  const [{ nodes, gateways }, health] = await Promise.all([
    get<{ nodes: Node[]; gateways: Node[] }>("/v1/nodes", signal),
    get<Problems>("/v1/problems", signal),
  ]);
  return { nodes, gateways, health };
}

export function Frame(): JSX.Element {
  const route = useRoute();
  const caller = useCaller();
  const cluster = useQuery(["cluster"], 1000, loadCluster);
  const keyspaces = useQuery(["keyspaces"], 2000, async (signal) => (await get<{ keyspaces: Keyspace[] }>("/v1/keyspaces", signal)).keyspaces);
  const page = PAGES.find(({ name }) => name === route.page) ?? PAGES[0];
  const { nodes = [], gateways = [], health } = cluster.data ?? {};
  const own = [...nodes, ...gateways].find((node) => node.id === health?.node);
  const isSilent = cluster.failure?.isSilence ?? false;
  const problems = cluster.stale ? 0 : (health?.problems.length ?? 0);
  const title = `${isSilent ? "✕ " : problems > 0 ? `(${problems}) ` : ""}${page.title} · ${own?.name ?? "this node"} · kvorum`;
  useEffect(() => void (document.title = title), [title]);
  useLayoutEffect(() => void window.scrollTo(0, 0), [page]);
  const skip = (event: Event) => {
    event.preventDefault();
    document.querySelector("main")?.focus();
  };
  return (
    <>
      <a class="skip" href="#content" onClick={skip}>Skip to content</a>
      <Head page={page} nodes={nodes} own={own} health={isSilent ? "bad" : health && !cluster.stale ? health.verdict.health : "unknown"} />
      <main id="content" tabIndex={-1}>
        {isSilent && <Silence own={own} nodes={nodes} loadedMs={cluster.loadedMs} />}
        <StaleContext.Provider value={isSilent}>
          {isOpenTo(caller, page) ? page.render({ caller, cluster, keyspaces }) : <Empty>{page.needs?.otherwise}</Empty>}
        </StaleContext.Provider>
      </main>
      <footer>
        <span>kvorum {own?.build || health?.build}</span>
        <Links pages={PAGES.filter(({ minor }) => minor)} current={page} />
      </footer>
      <Toast />
    </>
  );
}

function Links({ pages, current }: { pages: Page[]; current: Page }): JSX.Element {
  const caller = useCaller();
  const ks = useStore(lastKeyspace);
  const link = (page: Page) => <a key={page.name} href={to(page.name, page.inKeyspace ? { ks } : {})} aria-current={page === current ? "page" : undefined}>{page.title}</a>;
  return <>{pages.filter((page) => isOpenTo(caller, page)).map(link)}</>;
}

function Head({ page, nodes, own, health }: { page: Page; nodes: Node[]; own: Node | undefined; health: Health }): JSX.Element {
  const caller = useCaller();
  const dark = useDark();
  const leaving = useChange();
  return (
    <header class="head">
      <a class="brand" href={to("")} aria-label="kvorum, overview">
        <Dot health={health} />
        kvorum
      </a>
      <nav aria-label="Pages"><Links pages={PAGES.filter(({ minor }) => !minor)} current={page} /></nav>
      <div class="corner">
        {caller.user && <span class="caller" title={`Logged in as ${caller.user}`}>{caller.user}</span>}
        {caller.login !== "none" && <button type="button" class="quiet" disabled={leaving.busy} onClick={() => leaving.run(logOut)}>Log out</button>}
        {own && nodes.length > 1 && <Others nodes={nodes.includes(own) ? nodes : [own, ...nodes]} own={own} />}
        <button type="button" class="quiet theme" onClick={toggleTheme} aria-label={dark ? "Light" : "Dark"} title={dark ? "Light" : "Dark"}>
          <svg viewBox="0 0 16 16" aria-hidden="true">
            <circle cx="8" cy="8" r="6.2" />
            <path d="M8 1.8a6.2 6.2 0 0 1 0 12.4z" />
          </svg>
        </button>
      </div>
    </header>
  );
}

/** Leads to the same page of another node. */
function Others({ nodes, own }: { nodes: Node[]; own: Node }): JSX.Element {
  const move = (event: Event & { currentTarget: HTMLSelectElement }) => {
    const node = nodes.find((one) => String(one.id) === event.currentTarget.value);
    const address = node && uiOf(node);
    event.currentTarget.value = String(own.id);
    if (address) location.href = `${address}${location.hash}`;
  };
  return (
    <select aria-label="Connected node" value={String(own.id)} onChange={move}>
      {nodes.map((node) => <option key={node.id} value={String(node.id)} disabled={!uiOf(node)}>{node.name}</option>)}
    </select>
  );
}

/** The node that served this page is gone: what is below is old. */
function Silence({ own, nodes, loadedMs }: { own: Node | undefined; nodes: Node[]; loadedMs: number }): JSX.Element {
  const others = nodes.filter((node) => node.id !== own?.id && uiOf(node));
  return (
    <div class="notice bad" role="alert">
      <b>{own?.name ?? "The node"} is unreachable.</b> {loadedMs > 0 && `Showing the last data received, as of ${time(loadedMs)}.`}
      {others.length > 0 && <> Ask {others.map((node, at) => <>{at > 0 && " or "}<a href={`${uiOf(node)}${location.hash}`}>{node.name}</a></>)}.</>}
    </div>
  );
}
