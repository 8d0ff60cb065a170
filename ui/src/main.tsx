// The frame around all pages: where one is, how the cluster is, which node answers.

import { render } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

import { type Caller, type Failure, type Keyspace, type Node, type Problems, canLogOut, get, logIn, logOut, onRefused } from "./api";
import { ActivityPage } from "./pages/activity";
import { ConsolePage } from "./pages/console";
import { Keys } from "./pages/keys";
import { Keyspaces } from "./pages/keyspaces";
import { LogPage } from "./pages/log";
import { Nodes } from "./pages/nodes";
import { Overview } from "./pages/overview";
import { PubSubPage } from "./pages/pubsub";
import { RepairPage } from "./pages/repair";
import { UsersPage } from "./pages/users";
import { Dot, Empty, type Health, toneOf, uiOf, useFocus } from "./parts";
import { usePoll } from "./poll";
import { to, useRoute } from "./route";
import "./style.css";
import { toggleTheme, useDark } from "./theme";

const PAGES = [
  ["", "Overview"],
  ["nodes", "Nodes"],
  ["keyspaces", "Keyspaces"],
  ["keys", "Keys"],
  ["console", "Console"],
  ["pubsub", "Pub/Sub"],
  ["repair", "Repair"],
  ["activity", "Activity"],
  ["log", "Log"],
  ["users", "Users"],
] as const;

interface Cluster {
  nodes: Node[];
  gateways: Node[];
  health: Problems;
}

function App() {
  const { page } = useRoute();
  const { data: cluster, failure } = usePoll<Cluster>("cluster", 1000, async (signal) => {
    const [{ nodes, gateways }, health] = await Promise.all([
      get<{ nodes: Node[]; gateways: Node[] }>("/v1/nodes", signal),
      get<Problems>("/v1/problems", signal),
    ]);
    return { nodes, gateways, health };
  });
  const { data: keyspaces, refresh } = usePoll("keyspaces", 2000, async (signal) => {
    return (await get<{ keyspaces: Keyspace[] }>("/v1/keyspaces", signal)).keyspaces;
  });
  const { data: caller } = usePoll("caller", 10_000, (signal) => get<Caller>("/v1/whoami", signal));
  const title = PAGES.find(([name]) => name === page)?.[1] ?? "Overview";
  const own = cluster?.nodes.find((node) => node.id === cluster.health.node);
  const name = own?.name ?? "this node";
  const problems = cluster?.health.problems.length ?? 0;
  useEffect(() => {
    const mark = failure?.isSilence ? "✕ " : problems > 0 ? `(${problems}) ` : "";
    document.title = `${mark}${title} · ${name} · kvorum`;
  }, [title, name, problems, failure]);
  return (
    <>
      <a class="skip" href="#content" onClick={(event) => { event.preventDefault(); document.querySelector("main")?.focus(); }}>
        Skip to content
      </a>
      <Head page={page} cluster={cluster} own={own} failure={failure} caller={caller} />
      <main id="content" tabIndex={-1}>
        {failure?.isSilence && <Silence own={own} nodes={cluster?.nodes ?? []} />}
        <Content page={page} cluster={cluster} keyspaces={keyspaces} name={name} caller={caller} onKeyspaces={refresh} />
      </main>
      <footer>
        kvorum {own?.build || cluster?.health.build}
        <a href="../openapi.json">API</a>
        <a href="../metrics">Metrics</a>
      </footer>
    </>
  );
}

function Content({ page, cluster, keyspaces, name, caller, onKeyspaces }: {
  page: string;
  cluster: Cluster | undefined;
  keyspaces: Keyspace[] | undefined;
  name: string;
  caller: Caller | undefined;
  onKeyspaces: () => void;
}) {
  const admin = caller?.may_administer ?? false;
  if (page === "log") return <LogPage />;
  if (page === "activity") return <ActivityPage />;
  if (page === "users" && caller && !caller.may_change_users) {
    return <Empty>Managing users requires admin permissions and a node with authentication enabled.</Empty>;
  }
  if (cluster && caller && page === "users") return <UsersPage name={name} caller={caller} alone={cluster.nodes.length === 1} />;
  if (cluster && page === "repair") return <RepairPage nodes={cluster.nodes} />;
  if (cluster && keyspaces && page === "nodes") {
    return <Nodes nodes={cluster.nodes} gateways={cluster.gateways} keyspaces={keyspaces} admin={admin} />;
  }
  if (keyspaces && page === "keyspaces") return <Keyspaces keyspaces={keyspaces} admin={admin} onChange={onKeyspaces} />;
  if (keyspaces && page === "keys") return <Keys keyspaces={keyspaces} />;
  if (keyspaces && page === "console") return <ConsolePage keyspaces={keyspaces} />;
  if (keyspaces && page === "pubsub") return <PubSubPage keyspace={keyspaces[0]?.name ?? "default"} />;
  if (PAGES.some(([known]) => known !== "" && known === page)) return <p class="empty">Loading …</p>;
  return <Overview nodes={cluster?.nodes} health={cluster?.health} admin={admin} />;
}

function Head({ page, cluster, own, failure, caller }: {
  page: string;
  cluster: Cluster | undefined;
  own: Node | undefined;
  failure: Failure | undefined;
  caller: Caller | undefined;
}) {
  const dark = useDark();
  const nav = useRef<HTMLElement>(null);
  const pages = PAGES.filter(([name]) => name !== "users" || caller?.may_change_users);
  // On a narrow screen the pages do not all fit. To scroll a link into view would let Tab begin there.
  useEffect(() => {
    const [all, current] = [nav.current, nav.current?.querySelector<HTMLElement>("[aria-current]")];
    if (all && current) all.scrollLeft = current.offsetLeft - all.offsetLeft - (all.clientWidth - current.offsetWidth) / 2;
  }, [page, pages.length]);
  const health: Health = failure?.isSilence ? "bad" : cluster ? toneOf(cluster.nodes, cluster.health) : "unknown";
  return (
    <header class="head">
      <a class="brand" href={to("")} aria-label="kvorum, overview">
        <Dot health={health} />
        kvorum
      </a>
      <nav aria-label="Pages" ref={nav}>
        {pages.map(([name, title]) => (
          <a key={name} href={to(name)} aria-current={name === page ? "page" : undefined}>
            {title}
          </a>
        ))}
      </nav>
      <div class="corner">
        {caller?.user && <span class="caller" title={`Logged in as ${caller.user}`}>{caller.user}</span>}
        {canLogOut() && <button type="button" class="quiet" onClick={logOut}>Log out</button>}
        {cluster && own && cluster.nodes.length > 1 && <Others nodes={cluster.nodes} own={own} />}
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
function Others({ nodes, own }: { nodes: Node[]; own: Node }) {
  const move = (event: Event & { currentTarget: HTMLSelectElement }) => {
    const node = nodes.find((one) => String(one.id) === event.currentTarget.value);
    const address = node && uiOf(node);
    event.currentTarget.value = String(own.id);
    if (address) location.href = `${address}${location.hash}`;
  };
  return (
    <select aria-label="Connected node" value={String(own.id)} onChange={move}>
      {nodes.map((node) => (
        <option key={node.id} value={String(node.id)} disabled={!uiOf(node)}>
          {node.name}
        </option>
      ))}
    </select>
  );
}

/** The node that served this page is gone: what is below is old. */
function Silence({ own, nodes }: { own: Node | undefined; nodes: Node[] }) {
  const others = nodes.filter((node) => node.id !== own?.id && uiOf(node));
  return (
    <div class="notice bad" role="alert">
      <b>{own?.name ?? "The node"} is unreachable.</b> Showing the last data received.
      {others.length > 0 && (
        <>
          {" "}Ask{" "}
          {others.map((node, at) => (
            <>
              {at > 0 && " or "}
              <a href={`${uiOf(node)}${location.hash}`}>{node.name}</a>
            </>
          ))}
          .
        </>
      )}
    </div>
  );
}

function LogIn({ onDone }: { onDone: () => void }) {
  const field = useFocus<HTMLInputElement>();
  const [user, setUser] = useState("");
  const [secret, setSecret] = useState("");
  const enter = (event: Event) => {
    event.preventDefault();
    logIn(user.trim(), user.trim() ? secret : secret.trim());
    onDone();
  };
  return (
    <main class="login">
      <h1>kvorum</h1>
      <p>This node requires authentication.</p>
      <form onSubmit={enter}>
        <label>
          User
          <input autocomplete="username" placeholder="leave empty for a token" value={user} onInput={(event) => setUser(event.currentTarget.value)} ref={field} />
        </label>
        <label>
          Password or token
          <input type="password" required autocomplete="current-password" value={secret} onInput={(event) => setSecret(event.currentTarget.value)} />
        </label>
        <button type="submit" class="primary">Log in</button>
      </form>
      <p class="muted">Credentials are kept until this tab is closed.</p>
    </main>
  );
}

function Root() {
  const [refused, setRefused] = useState(false);
  useLayoutEffect(() => onRefused(() => setRefused(true)), []);
  return refused ? <LogIn onDone={() => setRefused(false)} /> : <App />;
}

render(<Root />, document.body);
