// The panels that add a user and change one.

import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { useCaller } from "../access";
import { Failure, asFailure, explain, refusal } from "../api/failure";
import { send } from "../api/http";
import { type Role, type Token, type User, type Users, userPath, userRolePath } from "../api/users";
import { Failed, notify, useChange } from "../change";
import { Form, FormDialog } from "../form";
import { useFormDraft } from "../form-draft";
import { dateTime } from "../format";
import { Command, Panel } from "../parts";
import { refresh } from "../query";
import { go, to } from "../route";

function Roles({ roles, has, onToggle }: { roles: Role[]; has: (role: string) => boolean; onToggle: (role: string) => void }): JSX.Element {
  return (
    <fieldset class="roles">
      <legend>Roles</legend>
      {roles.map(({ name }) => <label key={name} class="check"><input type="checkbox" checked={has(name)} onChange={() => onToggle(name)} />{name}</label>)}
    </fieldset>
  );
}

function Password({ value, required, onInput }: { value: string; required: boolean; onInput: (value: string) => void }): JSX.Element {
  return (
    <label>
      Password
      <input type="password" autocomplete="new-password" maxLength={512} required={required} value={value} onInput={(event) => onInput(event.currentTarget.value)} />
    </label>
  );
}

export function NewUser({ roles }: { roles: Role[] }): JSX.Element {
  const [name, setName] = useFormDraft("new user", "");
  const [password, setPassword] = useState("");
  const [chosen, setChosen] = useFormDraft<string[]>("new user roles", []);
  const add = async () => {
    await send("PUT", userPath(name), { roles: chosen, ...(password && { password }) });
    notify(`${name} was added.`);
    go(to("users"));
  };
  const toggle = (role: string) => setChosen(chosen.includes(role) ? chosen.filter((one) => one !== role) : [...chosen, role]);
  return (
    <Panel label="New user" title="New user" back={to("users")}>
      <Form action="Add" onSubmit={add} onCancel={() => go(to("users"))}>
        <label>
          Name
          <input required maxLength={255} autocomplete="off" spellcheck={false} value={name} onInput={(event) => setName(event.currentTarget.value)} />
        </label>
        <Password value={password} required={false} onInput={setPassword} />
        <p class="muted">Without one, the user logs in by tokens and certificates only.</p>
        <Roles roles={roles} has={(role) => chosen.includes(role)} onToggle={toggle} />
      </Form>
    </Panel>
  );
}

export function OneUser({ user, data }: { user: User; data: Users }): JSX.Element {
  const isOwn = user.name === useCaller().user;
  const [password, setPassword] = useState("");
  const savePassword = async () => {
    await send("PUT", userPath(user.name, "/password"), { password });
    setPassword("");
    notify(`${user.name} has a new password.`);
  };
  return (
    <Panel label="User" title={user.name} aside={user.disabled && <span class="warning">disabled</span>} back={to("users")}>
      <RolesForm user={user} roles={data.roles} />
      <Form action="Change password" tone="plain" onSubmit={savePassword}>
        <Password value={password} required onInput={setPassword} />
      </Form>
      {data.issues_tokens && !user.disabled && <Issue name={user.name} />}
      {isOwn ? <p class="muted">This is you: only another admin can remove you.</p> : <Access user={user} />}
    </Panel>
  );
}

/** Only the boxes that were toggled are sent, one by one. The others follow the server. */
function RolesForm({ user, roles }: { user: User; roles: Role[] }): JSX.Element {
  const [edits, setEdits] = useFormDraft<ReadonlyMap<string, boolean>>(`roles of ${user.name}`, new Map());
  const has = (role: string) => edits.get(role) ?? user.roles.includes(role);
  const toggle = (role: string) => {
    const toggled = new Map(edits);
    if (!toggled.delete(role)) toggled.set(role, !has(role));
    setEdits(toggled);
  };
  const save = async () => {
    // Grants come first, so that an administrator can exchange one of their own roles.
    const wanted = [...edits].filter(([role, grants]) => grants !== user.roles.includes(role)).toSorted((a, b) => Number(b[1]) - Number(a[1]));
    const done: string[] = [];
    for (const [role, grants] of wanted) {
      await send(grants ? "PUT" : "DELETE", userRolePath(user.name, role)).catch((error: unknown) => {
        const { status, code, executed } = asFailure(error);
        throw done.length === 0 ? error : new Failure(`${user.name} ${done.join(" and ")}, but for ${role}: ${explain(error)}`, status || -1, code, executed);
      });
      done.push(`${grants ? "got" : "lost"} the role ${role}`);
    }
    await refresh(["users"]);
    setEdits(new Map());
    if (done.length === 0) throw refusal("Nothing was saved: the user has exactly these roles.");
    notify(`${user.name} ${done.join(" and ")}.`);
  };
  return <Form action="Save roles" tone="plain" onSubmit={save}><Roles roles={roles} has={has} onToggle={toggle} /></Form>;
}

function Access({ user: { name, disabled } }: { user: User }): JSX.Element {
  const [asking, setAsking] = useState<"Disable" | "Remove">();
  const enabling = useChange();
  const enable = async () => {
    await send("DELETE", userPath(name, "/disabled"));
    notify(`${name} was enabled.`);
  };
  const confirm = async () => {
    await (asking === "Remove" ? send("DELETE", userPath(name)) : send("PUT", userPath(name, "/disabled")));
    notify(`${name} was ${asking === "Remove" ? "removed" : "disabled"}.`);
    setAsking(undefined);
    if (asking === "Remove") go(to("users"));
  };
  return (
    <div class="actions">
      <Failed change={enabling} />
      {disabled ? <button type="button" onClick={() => enabling.run(enable)}>Enable</button> : <button type="button" class="quiet" onClick={() => setAsking("Disable")}>Disable …</button>}
      <button type="button" class="quiet" onClick={() => setAsking("Remove")}>Remove …</button>
      {asking && (
        <FormDialog title={`${asking} ${name}`} action={asking} tone="danger" onSubmit={confirm} onCancel={() => setAsking(undefined)}>
          <p>Open connections of {name} lose their permissions at once.</p>
        </FormDialog>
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

function Issue({ name }: { name: string }): JSX.Element {
  const [ttl, setTtl] = useState<number>(DAY_S);
  const [token, setToken] = useState<Token>();
  const issue = async () => setToken(await send<Token>("POST", userPath(name, "/tokens"), { ttl_s: ttl }));
  const revoke = async () => {
    await send("POST", "/v1/revocations", { token: token?.token });
    setToken(undefined);
    notify("The token was revoked.");
  };
  if (token) {
    return (
      <Form key="revoke" action="Revoke it" tone="plain" onSubmit={revoke}>
        <div class="notice" role="status">
          <b>A token for {name}, until {dateTime(token.until_s * 1000)}.</b> It is shown only now.
          <Command text={token.token} />
        </div>
      </Form>
    );
  }
  return (
    <Form key="issue" action="Issue a token" tone="plain" onSubmit={issue}>
      <label class="short">
        Token, valid for
        <select value={String(ttl)} onChange={(event) => setTtl(Number(event.currentTarget.value))}>
          {TIMES.map(([seconds, words]) => <option key={seconds} value={String(seconds)}>{words}</option>)}
        </select>
      </label>
    </Form>
  );
}
