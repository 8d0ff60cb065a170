// The dialog of an administrative command: its settings, the plan from a dry run, then the confirmation.

import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";

import { type Failure, type Method, type Plan, send } from "./api";
import { Moves } from "./moves";
import { Sentence } from "./parts";

export interface Outcomes {
  /** Called with the title of the command that was executed. */
  onDone: (title: string) => void;
  onClose: () => void;
}

export function Confirm({ action, subject, method = "POST", path, body, irreversible = false, retype, children, onDone, onClose }: Outcomes & {
  action: string;
  subject: string;
  method?: Method;
  path: string;
  body?: unknown;
  irreversible?: boolean;
  /** A name that must be typed to confirm. */
  retype?: string;
  /** The fields that make up `body`. Without any, the plan is fetched at once. */
  children?: ComponentChildren;
}) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [planned, setPlanned] = useState<{ request: string; plan: Plan }>();
  const [failure, setFailure] = useState<string>();
  const [busy, setBusy] = useState(false);
  const [typed, setTyped] = useState("");
  const title = `${action} ${subject}`;
  // Editing a field discards the plan, so only a reviewed request can be confirmed.
  const request = JSON.stringify([path, body]);
  const plan = planned?.request === request ? planned.plan : undefined;
  const advance = async () => {
    setBusy(true);
    setFailure(undefined);
    try {
      if (plan) {
        await send(method, path, body);
        onDone(title);
        dialog.current?.close();
      } else {
        setPlanned({ request, plan: await send<Plan>(method, `${path}?dry_run=true`, body) });
      }
    } catch (error) {
      const { message, executed } = error as Failure;
      setFailure(plan && executed !== "no" ? `${message}. The command may have been executed.` : message);
      setPlanned(undefined);
    }
    setBusy(false);
  };
  useLayoutEffect(() => {
    dialog.current?.showModal();
    if (!children) void advance();
  }, []);
  const submit = (event: Event) => {
    event.preventDefault();
    if (!plan) void advance();
  };
  // The confirmation is no submit button and sits elsewhere, so a repeated Enter or click cannot skip the plan.
  return (
    <dialog ref={dialog} aria-label={title} onClose={onClose}>
      <form class="editor" onSubmit={submit}>
        <h2>{title}</h2>
        {children && <div class="fields">{children}</div>}
        {failure && <div class="notice bad" role="alert"><Sentence text={failure} /></div>}
        {plan && (
          <div class={irreversible ? "notice warning" : "notice"} role="status">
            {plan.notes.map((note) => <Sentence key={note} text={note} />)}
            {plan.moves.length === 0 && <Sentence text="No replicas move" />}
          </div>
        )}
        {plan && plan.moves.length > 0 && <Moves moves={plan.moves} planned />}
        {plan && retype && (
          <label>
            Type {retype} to confirm
            <input autocomplete="off" spellcheck={false} value={typed} onInput={(event) => setTyped(event.currentTarget.value)} />
          </label>
        )}
        <div class="actions">
          {plan && (
            <button type="button" class={irreversible ? "danger" : "primary"} disabled={busy || typed !== (retype ?? "")} onClick={advance}>{action}</button>
          )}
          {!plan && <button type="submit" disabled={busy}>Show plan</button>}
          <button type="button" class="quiet" onClick={() => dialog.current?.close()}>Cancel</button>
        </div>
      </form>
    </dialog>
  );
}

export function Accepted({ title }: { title: string | undefined }) {
  return title ? <p class="notice" role="status"><b>{title}:</b> accepted.</p> : null;
}
