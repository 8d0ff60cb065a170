// The roles of the cluster and their grants. Each dialog makes one atomic change.

import type { JSX } from "preact";

import type { Keyspace } from "../api/cluster";
import { harmless, refusal } from "../api/failure";
import { get, send } from "../api/http";
import { type Role, rolePath } from "../api/users";
import { visible } from "../bytes";
import { notify } from "../change";
import { FormDialog } from "../form";
import { useFormDraft } from "../form-draft";
import { type Column, Table } from "../table";

const BUILT_IN = ["admin", "metrics", "operator"];
const VERBS = ["read", "write", "delete", "scan", "txn", "admin", "metrics"];

/** A role has a row for each of its grants, or one without a grant. */
interface Row {
  role: string;
  grant?: Role["grants"][number];
}

interface Task extends Row {
  action: "Add" | "Grant" | "Revoke" | "Remove";
}

export function RoleTable({ roles, keyspaces }: { roles: Role[]; keyspaces: Keyspace[] | undefined }): JSX.Element {
  const [task, setTask] = useFormDraft<Task | undefined>("role dialog", undefined);
  const rows = roles.flatMap(({ name: role, grants }): Row[] => (grants.length > 0 ? grants.map((grant) => ({ role, grant })) : [{ role }]));
  const button = (action: Task["action"], row: Row) => (
    <button type="button" class="quiet" aria-label={`${action}: role ${row.role}`} onClick={() => setTask({ action, ...row })}>{action} …</button>
  );
  const actions = (row: Row) => {
    if (BUILT_IN.includes(row.role)) return <span class="muted">built in</span>;
    return <>{button("Grant", row)}{row.grant && button("Revoke", row)}{button("Remove", row)}</>;
  };
  const columns: Column<Row>[] = [
    { name: "Role", cell: (row) => row.role },
    { name: "Keyspaces", cell: ({ grant }) => grant && (grant.keyspaces === "*" ? "all" : <code>{visible(grant.keyspaces)}</code>) },
    { name: "Keys", cell: ({ grant }) => grant && (grant.prefix === "" ? "all" : <code>{visible(grant.prefix)}…</code>) },
    { name: "Permissions", cell: ({ grant }) => grant?.verbs.join(", ") ?? "none" },
    { name: "Actions", figure: true, cell: actions },
  ];
  return (
    <>
      <div class="heading">
        <h2>Roles</h2>
        <button type="button" onClick={() => setTask({ action: "Add", role: "" })}>New role</button>
      </div>
      <Table label="Roles" columns={columns} rows={rows} />
      {task && <RoleDialog task={task} roles={roles} keyspaces={keyspaces} onClose={() => setTask(undefined)} />}
    </>
  );
}

/** What is allowed in a grant, but probably not meant. */
function doubts(pattern: string, prefix: string, keyspaces: Keyspace[] | undefined): string[] {
  const matcher = new RegExp(`^${pattern.replace(/[^*\w]/g, "\\$&").replace(/\*+/g, ".*")}$`);
  const isUnknown = pattern !== "" && keyspaces && !["@channels", ...keyspaces.map(({ name }) => name)].some((name) => matcher.test(name));
  return [
    isUnknown && `No keyspace matches “${pattern}”.`,
    /[*?[]/.test(prefix) && `A prefix is no pattern: this covers only keys that begin with the very characters “${prefix}”.`,
    prefix !== prefix.trim() && "The prefix begins or ends with a space, which is part of it.",
  ].filter((doubt) => typeof doubt === "string");
}

function RoleDialog({ task, roles, keyspaces, onClose }: { task: Task; roles: Role[]; keyspaces: Keyspace[] | undefined; onClose: () => void }): JSX.Element {
  const { action, role, grant } = task;
  const grantsIn = (listed: Role[]) => JSON.stringify(listed.find((one) => one.name === role)?.grants);
  const [draft, setDraft] = useFormDraft(task, { seen: grantsIn(roles), name: role, pattern: grant?.keyspaces ?? "*", prefix: grant?.prefix ?? "", verbs: [] as string[], accepted: "" });
  const { seen, name, pattern, prefix, verbs, accepted } = draft;
  const update = (changed: Partial<typeof draft>) => setDraft({ ...draft, ...changed });
  const remove = async () => {
    const present = await harmless(get<{ roles: Role[] }>("/v1/users"));
    if (grantsIn(present.roles) !== seen) throw refusal("Nothing was removed: the role has changed since you opened this dialog. Close it and look again.");
    await send("DELETE", rolePath(name));
  };
  const revokes = action === "Revoke";
  const doubted = action === "Add" || action === "Grant" ? doubts(pattern, prefix, keyspaces) : [];
  const isAccepted = doubted.length === 0 || accepted === doubted.join();
  const run = async () => {
    const typed = { keyspaces: pattern, prefix, verbs };
    if (action === "Remove") await remove();
    else if (verbs.length === 0) throw refusal("Nothing was saved: choose at least one permission.");
    else if (action === "Add") await send("PUT", rolePath(name), { grants: [typed] });
    else if (action === "Grant") await send("POST", rolePath(name, "/grants"), typed);
    else await send("DELETE", rolePath(name, "/grants", { ...typed, verbs: verbs.join(",") }));
    notify(`The role ${name} was ${action === "Remove" ? "removed" : "saved"}.`);
    onClose();
  };
  const toggle = (verb: string) => update({ verbs: verbs.includes(verb) ? verbs.filter((one) => one !== verb) : [...verbs, verb] });
  return (
    <FormDialog title={role ? `Role ${role}` : "New role"} action={action} tone={action === "Remove" ? "danger" : "primary"} disabled={!isAccepted} onSubmit={run} onCancel={onClose}>
      {action === "Remove" ? <p>Remove this role with all its grants?</p> : (
        <>
          <div class="fields">
            {!role && <label>Name<input required autocomplete="off" value={name} onInput={(event) => update({ name: event.currentTarget.value })} /></label>}
            <label>Keyspaces<input required disabled={revokes} value={pattern} onInput={(event) => update({ pattern: event.currentTarget.value })} /></label>
            <label>Key prefix<input placeholder="all keys" disabled={revokes} value={prefix} onInput={(event) => update({ prefix: event.currentTarget.value })} /></label>
          </div>
          <fieldset class="roles">
            <legend>Permissions to {revokes ? "revoke" : "grant"}</legend>
            {(revokes && grant ? grant.verbs : VERBS).map((verb) => (
              <label key={verb} class="check"><input type="checkbox" checked={verbs.includes(verb)} onChange={() => toggle(verb)} />{verb}</label>
            ))}
          </fieldset>
          {doubted.length > 0 && (
            <div class="notice warning" role="status">
              {doubted.map((doubt) => <p key={doubt}>{visible(doubt)}</p>)}
              <label class="check"><input type="checkbox" checked={isAccepted} onChange={() => update({ accepted: isAccepted ? "" : doubted.join() })} />I mean it as typed</label>
            </div>
          )}
        </>
      )}
    </FormDialog>
  );
}
