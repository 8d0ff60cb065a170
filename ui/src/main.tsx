// Shows the login page or the UI, as the session demands.

import { render } from "preact";

import { CallerContext } from "./access";
import { start, whoami } from "./api/login";
import { session } from "./api/session";
import { Frame } from "./frame";
import { Loaded } from "./loaded";
import { LogIn } from "./pages/login";
import { useQuery } from "./query";
import { useStore } from "./store";
import "./style.css";

const POLL_MS = 2000;

function Starting() {
  const query = useQuery(["start"], POLL_MS, (signal) => start(signal).then(() => null));
  return <main><Loaded query={query} what="kvorum">{() => null}</Loaded></main>;
}

function LoggedIn() {
  const query = useQuery(["whoami"], POLL_MS, whoami);
  if (!query.data) return <main><Loaded query={query} what="kvorum">{() => null}</Loaded></main>;
  return <CallerContext.Provider value={query.data}><Frame /></CallerContext.Provider>;
}

function Root() {
  const current = useStore(session);
  if (current.state === "starting") return <Starting />;
  return current.state === "in" ? <LoggedIn /> : <LogIn reason={current.reason} />;
}

render(<Root />, document.body);
