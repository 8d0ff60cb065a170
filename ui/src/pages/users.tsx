// The users of the cluster: who they are, what they may do, and how they log in.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";

import { type Caller, Failure, type Role, type Token, type User, type Users, get, send } from "../api";
import { dateTime } from "../format";
import { Command, type Column, Empty, Sure, Table, Trouble, useFocus } from "../parts";
import { usePoll } from "../poll";
import { go, to, useRoute } from "../route";
import { RoleTable } from "./roles";

const pathOf = (name: string) => `/v1/users/${encodeURIComponent(name)}`;

export function UsersPage({ name, caller, alone }: { name: string; caller: Caller; alone: boolean }) {
  const { parameters } = useRoute();
  const { data, failure, refresh } = usePoll("users", 10_000, (signal) => get<Users>("/v1/users", signal));
  const [done, setDone] = useState<string>();
  if (!data) return failure ? <Trouble failure={failure} /> : <Empty>Loading …</Empty>;
  const isNew = parameters.has("new");
  const chosen = data.users.find((user) => user.name === parameters.get("user"));
  const changed = (what: string) => {
    setDone(what);
    refresh();
  };
  return (
    <>
      <div class="heading">
        <h1>Users</h1>
        <a class="button" href={to("users", { new: "1" })}>Add a user</a>
      </div>
      <Trouble failure={failure} />
      {done && (
        <p class="notice" role="status">
          <b>{done}</b> {alone ? "" : "This applies to all nodes."}
        </p>
      )}
      <div class={isNew || chosen ? "keys opened" : "keys"}>
        <section class="browser" aria-label="All users">
          <Table label="Users" columns={USERS} rows={data.users} id={(user) => user.name} />
          {data.users.length === 0 && <Empty>No users yet. You logged in with a token that carries its own roles.</Empty>}
        </section>
        {isNew && <NewUser roles={data.roles} onDone={changed} />}
        {!isNew && chosen && <OneUser key={chosen.name} user={chosen} data={data} isOwn={chosen.name === caller.user} onDone={changed} />}
      </div>
      <RoleTable roles={data.roles} onDone={changed} />
      <h2>Users file</h2>
      <p>
        {data.file ? <>Edits of <code>{data.file}</code> on {name} apply to the cluster.</> : `${name} has none.`}{" "}
        {!alone && <>Nodes that show the digest <code>{data.digest}</code> here have the same users.</>}
      </p>
      {data.issues_tokens && <Revoke onDone={changed} />}
    </>
  );
}

const USERS: Column<User>[] = [
  { name: "User", cell: (user) => <a href={to("users", { user: user.name })}>{user.name}</a> },
  { name: "Roles", cell: (user) => user.roles.join(", ") || "none" },
  { name: "Login methods", cell: (user) => (user.disabled ? "disabled" : user.logins.join(", ") || "none") },
];

/** A form that makes one change, and says what was wrong if it was refused. */
function Change({ children, action, run, primary = false }: {
  children: ComponentChildren;
  action: string;
  run: () => Promise<void>;
  primary?: boolean;
}) {
  const [failure, setFailure] = useState<string>();
  const submit = async (event: Event) => {
    event.preventDefault();
    try {
      await run();
      setFailure(undefined);
    } catch (error) {
      setFailure((error as Failure).message);
    }
  };
  return (
    <form class="editor" onSubmit={submit}>
      {failure && <p class="notice bad" role="alert">{failure}</p>}
      {children}
      <div class="actions">
        <button type="submit" class={primary ? "primary" : ""}>{action}</button>
        {primary && <button type="button" class="quiet" onClick={() => go(to("users"))}>Cancel</button>}
      </div>
    </form>
  );
}

function Roles({ roles, chosen, onChange }: { roles: Role[]; chosen: string[]; onChange: (chosen: string[]) => void }) {
  const toggle = (name: string) => onChange(chosen.includes(name) ? chosen.filter((one) => one !== name) : [...chosen, name]);
  return (
    <fieldset class="roles">
      <legend>Roles</legend>
      {roles.map(({ name }) => (
        <label key={name}>
          <input type="checkbox" checked={chosen.includes(name)} onChange={() => toggle(name)} />
          {name}
        </label>
      ))}
    </fieldset>
  );
}

function Password({ value, required, onInput }: { value: string; required: boolean; onInput: (value: string) => void }) {
  return (
    <label>
      Password
      <input type="password" autocomplete="new-password" maxLength={512} required={required} value={value} onInput={(event) => onInput(event.currentTarget.value)} />
    </label>
  );
}

function NewUser({ roles, onDone }: { roles: Role[]; onDone: (what: string) => void }) {
  const first = useFocus<HTMLInputElement>();
  const [name, setName] = useState("");
  const [password, setPassword] = useState("");
  const [chosen, setChosen] = useState<string[]>([]);
  const add = async () => {
    await send("PUT", pathOf(name), { roles: chosen, ...(password && { password }) });
    onDone(`${name} was added.`);
    go(to("users"));
  };
  return (
    <section class="key" aria-label="New user">
      <header>
        <a class="back" href={to("users")} aria-label="Close">←</a>
        <h2>New user</h2>
      </header>
      <Change action="Add" run={add} primary>
        <label>
          Name
          <input ref={first} required maxLength={255} autocomplete="off" spellcheck={false} value={name} onInput={(event) => setName(event.currentTarget.value)} />
        </label>
        <Password value={password} required={false} onInput={setPassword} />
        <p class="muted">Without one, the user logs in by tokens and certificates only.</p>
        <Roles roles={roles} chosen={chosen} onChange={setChosen} />
      </Change>
    </section>
  );
}

function OneUser({ user, data, isOwn, onDone }: { user: User; data: Users; isOwn: boolean; onDone: (what: string) => void }) {
  const [roles, setRoles] = useState(user.roles);
  const [password, setPassword] = useState("");
  const saveRoles = async () => {
    await send("PUT", `${pathOf(user.name)}/roles`, { roles });
    onDone(`${user.name} has new roles.`);
  };
  const savePassword = async () => {
    await send("PUT", `${pathOf(user.name)}/password`, { password });
    setPassword("");
    onDone(`${user.name} has a new password.`);
  };
  return (
    <section class="key" aria-label="User">
      <header>
        <a class="back" href={to("users")} aria-label="Close">←</a>
        <h2>{user.name}</h2>
      </header>
      <Change action="Save roles" run={saveRoles}>
        <Roles roles={data.roles} chosen={roles} onChange={setRoles} />
      </Change>
      <Change action="Change password" run={savePassword}>
        <Password value={password} required onInput={setPassword} />
      </Change>
      {data.issues_tokens && !user.disabled && <Issue name={user.name} onDone={onDone} />}
      {isOwn ? <p class="muted">This is you: only another admin can remove you.</p> : <Remove name={user.name} onDone={onDone} />}
    </section>
  );
}

function Remove({ name, onDone }: { name: string; onDone: (what: string) => void }) {
  const [asking, setAsking] = useState(false);
  const [failure, setFailure] = useState<string>();
  const remove = async () => {
    setAsking(false);
    try {
      await send("DELETE", pathOf(name));
      onDone(`${name} was removed.`);
      go(to("users"));
    } catch (error) {
      setFailure((error as Failure).message);
    }
  };
  return (
    <div class="actions">
      {failure && <p class="notice bad" role="alert">{failure}</p>}
      {asking ? (
        <Sure question={`Remove ${name}? Open connections lose their permissions at once.`} action="Remove" onYes={remove} onNo={() => setAsking(false)} />
      ) : (
        <button type="button" class="quiet" onClick={() => setAsking(true)}>Remove …</button>
      )}
    </div>
  );
}

const DAY_S = 86_400;
const TIMES = [
  [3600, "an hour"],
  [DAY_S, "a day"],
  [30 * DAY_S, "30 days"],
  [365 * DAY_S, "a year"],
] as const;

function Issue({ name, onDone }: { name: string; onDone: (what: string) => void }) {
  const [ttl, setTtl] = useState<number>(DAY_S);
  const [token, setToken] = useState<Token>();
  const issue = async () => setToken(await send<Token>("POST", `${pathOf(name)}/tokens`, { ttl_s: ttl }));
  const revoke = async () => {
    if (!token) return;
    await send("DELETE", `/v1/tokens/${encodeURIComponent(token.id)}?until_s=${token.until_s}`);
    setToken(undefined);
    onDone("The token was revoked.");
  };
  if (token) {
    return (
      <Change action="Revoke it" run={revoke}>
        <div class="notice" role="status">
          <b>A token for {name}, until {dateTime(token.until_s * 1000)}.</b> It is shown only now.
          <Command text={token.token} />
        </div>
      </Change>
    );
  }
  return (
    <Change action="Issue a token" run={issue}>
      <label class="short">
        Token, valid for
        <select value={String(ttl)} onChange={(event) => setTtl(Number(event.currentTarget.value))}>
          {TIMES.map(([seconds, words]) => (
            <option key={seconds} value={String(seconds)}>{words}</option>
          ))}
        </select>
      </label>
    </Change>
  );
}

function Revoke({ onDone }: { onDone: (what: string) => void }) {
  const [text, setText] = useState("");
  const revoke = async () => {
    const { id, query } = named(text.trim());
    await send("DELETE", `/v1/tokens/${encodeURIComponent(id)}${query}`);
    setText("");
    onDone("The token was revoked.");
  };
  return (
    <>
      <h2>Revoke a token</h2>
      <div class="revoke">
        <Change action="Revoke" run={revoke}>
          <label>
            The token, or its id
            <input required autocomplete="off" spellcheck={false} value={text} onInput={(event) => setText(event.currentTarget.value)} />
          </label>
        </Change>
      </div>
    </>
  );
}

/** The id of a token and when it ends; a text without dots is an id itself. */
function named(text: string): { id: string; query: string } {
  const claims = text.split(".")[1];
  if (claims === undefined) return { id: text, query: "" };
  try {
    const { jti, exp } = JSON.parse(atob(claims.replaceAll("-", "+").replaceAll("_", "/"))) as { jti?: string; exp?: number };
    if (jti) return { id: jti, query: exp ? `?until_s=${exp}` : "" };
  } catch {
    // It is told below.
  }
  throw new Failure("Only a token with an id (jti) can be revoked.", -1, "PAGE", "no");
}
