// The roles of the cluster and their grants. Each dialog makes one atomic change.

import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { type Role, send } from "../api";
import { visible } from "../bytes";
import { FormDialog } from "../form";
import { type Column, Table } from "../parts";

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

export function RoleTable({ roles, onDone }: { roles: Role[]; onDone: (what: string) => void }): JSX.Element {
  const [task, setTask] = useState<Task>();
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
      <Table label="Roles" columns={columns} rows={rows} id={(row) => rows.indexOf(row)} />
      {task && <RoleDialog task={task} onDone={onDone} onClose={() => setTask(undefined)} />}
    </>
  );
}

function RoleDialog({ task: { action, role, grant }, onDone, onClose }: { task: Task; onDone: (what: string) => void; onClose: () => void }): JSX.Element {
  const run = async (fields: FormData) => {
    const name = role || String(fields.get("name"));
    const path = `/v1/roles/${encodeURIComponent(name)}`;
    const verbs = fields.getAll("verb").map(String);
    const typed = { keyspaces: fields.get("keyspaces"), prefix: fields.get("prefix"), verbs };
    if (action === "Remove") await send("DELETE", path);
    else if (verbs.length === 0) throw new Error("Choose at least one permission.");
    else if (action === "Add") await send("PUT", path, { grants: [typed] });
    else if (action === "Grant") await send("POST", `${path}/grants`, typed);
    else if (grant) await send("DELETE", `${path}/grants?keyspaces=${encodeURIComponent(grant.keyspaces)}&prefix=${encodeURIComponent(grant.prefix)}&verbs=${verbs.join(",")}`);
    onDone(`The role ${name} was ${action === "Remove" ? "removed" : "saved"}.`);
  };
  const revokes = action === "Revoke";
  return (
    <FormDialog title={role ? `Role ${role}` : "New role"} action={action} run={run} onClose={onClose}>
      {action === "Remove" ? <p>Remove this role with all its grants?</p> : (
        <>
          <div class="fields">
            {!role && <label>Name<input name="name" required autocomplete="off" /></label>}
            <label>Keyspaces<input name="keyspaces" required disabled={revokes} defaultValue={grant?.keyspaces ?? "*"} /></label>
            <label>Key prefix<input name="prefix" placeholder="all keys" disabled={revokes} defaultValue={grant?.prefix ?? ""} /></label>
          </div>
          <fieldset class="roles">
            <legend>Permissions to {revokes ? "revoke" : "grant"}</legend>
            {(revokes && grant ? grant.verbs : VERBS).map((verb) => <label key={verb}><input type="checkbox" name="verb" value={verb} />{verb}</label>)}
          </fieldset>
        </>
      )}
    </FormDialog>
  );
}
