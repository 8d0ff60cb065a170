// The users of the cluster: who they are, what they may do, and how they log in.

import type { JSX } from "preact";
import { useState } from "preact/hooks";

import type { Keyspace } from "../api/cluster";
import { get, send } from "../api/http";
import type { User, Users } from "../api/users";
import { notify } from "../change";
import { Form } from "../form";
import { Loaded } from "../loaded";
import { Empty } from "../parts";
import { useQuery } from "../query";
import { to, useRoute } from "../route";
import { type Column, Table } from "../table";
import { RoleTable } from "./roles";
import { NewUser, OneUser } from "./user";

const USERS: Column<User>[] = [
  { name: "User", cell: (user) => <a href={to("users", { user: user.name })}>{user.name}</a> },
  { name: "Roles", cell: (user) => user.roles.join(", ") || "none" },
  { name: "Login methods", cell: (user) => (user.disabled ? <span class="warning">disabled</span> : user.logins.join(", ") || "none") },
];

export function UsersPage({ keyspaces }: { keyspaces: Keyspace[] | undefined }): JSX.Element {
  const query = useQuery(["users"], 3000, (signal) => get<Users>("/v1/users", signal));
  return (
    <>
      <div class="heading">
        <h1>Users</h1>
        <a class="button" href={to("users", { new: "1" })}>Add a user</a>
      </div>
      <Loaded query={query} what="the users">{(data) => <Content data={data} keyspaces={keyspaces} />}</Loaded>
    </>
  );
}

function Content({ data, keyspaces }: { data: Users; keyspaces: Keyspace[] | undefined }): JSX.Element {
  const { parameters } = useRoute();
  const isNew = parameters.has("new");
  const wanted = parameters.get("user");
  const chosen = data.users.find((user) => user.name === wanted);
  return (
    <>
      {wanted && !chosen && <p class="notice">There is no user {wanted}.</p>}
      <div class={isNew || chosen ? "keys opened" : "keys"}>
        <section class="browser" aria-label="All users">
          <Table label="Users" columns={USERS} rows={data.users} id={(user) => user.name} />
          {data.users.length === 0 && <Empty>No users yet. You logged in with a token that carries its own roles.</Empty>}
        </section>
        {isNew && <NewUser roles={data.roles} />}
        {!isNew && chosen && <OneUser key={chosen.name} user={chosen} data={data} />}
      </div>
      <RoleTable roles={data.roles} keyspaces={keyspaces} />
      <h2>Users file</h2>
      <p>
        {data.file ? <>Edits of <code>{data.file}</code> on this node apply to the cluster.</> : "This node has none."}{" "}
        Nodes that show the digest <code>{data.digest}</code> here have the same users.
      </p>
      {data.users.some(({ logins }) => logins.includes("token")) && <Revoke />}
    </>
  );
}

function Revoke(): JSX.Element {
  const [token, setToken] = useState("");
  const revoke = async () => {
    await send("POST", "/v1/revocations", { token: token.trim() });
    setToken("");
    notify("The token was revoked.");
  };
  return (
    <>
      <h2>Revoke a token</h2>
      <div class="revoke">
        <Form action="Revoke" tone="plain" onSubmit={revoke}>
          <label>
            The whole token
            <input required autocomplete="off" spellcheck={false} value={token} onInput={(event) => setToken(event.currentTarget.value)} />
          </label>
        </Form>
      </div>
    </>
  );
}
