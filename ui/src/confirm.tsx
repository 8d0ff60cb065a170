// The dialog of an administrative command: its settings, the plan from a dry run, then the confirmation.

import type { ComponentChildren } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";

import type { Plan } from "./api/cluster";
import { harmless } from "./api/failure";
import { type Method, send } from "./api/http";
import { Failed, notify, useChange } from "./change";
import { Dialog, Retype } from "./form";
import { Moves } from "./moves";
import { Sentence } from "./parts";

export function Confirm({ action, subject, method = "POST", path, body, irreversible = false, retype, check, children, onClose }: {
  action: string;
  subject: string;
  method?: Method;
  path: string;
  body?: unknown;
  irreversible?: boolean;
  /** A name that must be typed to confirm. */
  retype?: string | undefined;
  /** Refuses the command if its subject is no longer as the user saw it. */
  check?: () => Promise<void>;
  /** The fields that make up `body`. Without any, the plan is fetched at once. */
  children?: ComponentChildren;
  onClose: () => void;
}) {
  const [planned, setPlanned] = useState<{ request: string; plan: Plan }>();
  const [typed, setTyped] = useState("");
  const [executing, setExecuting] = useState(false);
  const change = useChange();
  const title = `${action} ${subject}`;
  // Editing a field discards the plan, so only a reviewed request can be confirmed.
  const request = JSON.stringify([path, body]);
  const plan = planned?.request === request ? planned.plan : undefined;
  const showPlan = () => change.run(async () => setPlanned({ request, plan: await harmless(send<Plan>(method, `${path}?dry_run=true`, body)) }));
  const execute = () => change.run(async () => {
    setExecuting(true);
    try {
      await check?.();
      await send(method, path, body);
      notify(`${title}: accepted.`);
      onClose();
    } finally {
      setExecuting(false);
      setPlanned(undefined);
    }
  });
  useLayoutEffect(() => {
    if (!children) void showPlan();
  }, []);
  const submit = (event: Event) => {
    event.preventDefault();
    if (!plan) void showPlan();
  };
  // The confirmation is no submit button and sits elsewhere, so a repeated Enter or click cannot skip the plan.
  return (
    <Dialog title={title} busy={executing} onClose={onClose}>
      <form class="editor" onSubmit={submit}>
        {children && <fieldset class="fields" disabled={executing}>{children}</fieldset>}
        <Failed change={change} />
        {plan && (
          <div class={irreversible ? "notice warning" : "notice"} role="status">
            {plan.notes.map((note) => <Sentence key={note} text={note} />)}
            {plan.moves.length === 0 && <Sentence text="No replicas move" />}
          </div>
        )}
        {plan && plan.moves.length > 0 && <Moves moves={plan.moves} planned />}
        {plan && retype && <Retype name={retype} value={typed} onInput={setTyped} />}
        <div class="actions">
          {plan && (
            <button type="button" class={irreversible ? "danger" : "primary"} disabled={change.busy || typed !== (retype ?? "")} onClick={execute}>{action}</button>
          )}
          {!plan && <button type="submit" disabled={change.busy}>Show plan</button>}
          <button type="button" class="quiet" disabled={executing} onClick={onClose}>Cancel</button>
        </div>
      </form>
    </Dialog>
  );
}
