// Forms and dialogs that make one change, and stay open with the reason if that fails.

import type { ComponentChildren, JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";

import { type Change, Failed, dismiss, useChange } from "./change";

/** A modal dialog, open as long as it is rendered. A change that was sent cannot be cancelled, so it stays while `busy`. Escape discards no draft. */
export function Dialog({ title, busy, hasDraft = false, onClose, children }: { title: string; busy: boolean; hasDraft?: boolean; onClose: () => void; children: ComponentChildren }): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const opener = document.activeElement;
    // The result of the last change would pass for that of this one.
    dismiss();
    dialog.current?.showModal();
    return () => queueMicrotask(() => opener instanceof HTMLElement && opener.focus({ preventScroll: true }));
  }, []);
  return (
    <dialog ref={dialog} aria-label={title} onCancel={(event) => busy && event.preventDefault()} onClose={onClose}
      onKeyDown={(event) => hasDraft && event.key === "Escape" && event.preventDefault()}>
      <h2>{title}</h2>
      {children}
    </dialog>
  );
}

interface FormProps {
  action: string;
  tone?: "primary" | "danger" | "plain";
  disabled?: boolean;
  onSubmit: () => Promise<void>;
  onCancel?: () => void;
  /** Further buttons or a hint. */
  extra?: ComponentChildren;
  /** For an owner that starts changes of its own. */
  change?: Change;
  children?: ComponentChildren;
}

export function Form({ action, tone = "primary", disabled = false, onSubmit, onCancel, extra, change: given, children }: FormProps): JSX.Element {
  const own = useChange();
  const change = given ?? own;
  const submit = (event: Event) => {
    event.preventDefault();
    if (!disabled) void change.run(onSubmit);
  };
  // What is typed while a change is under way would be lost when it succeeds.
  return (
    <form class="editor" onSubmit={submit} onBeforeInput={(event) => change.busy && event.preventDefault()}>
      {children}
      <Failed change={change} />
      <div class="actions">
        <button type="submit" class={tone} disabled={disabled} aria-disabled={change.busy}>{action}</button>
        {onCancel && <button type="button" class="quiet" disabled={change.busy} onClick={onCancel}>Cancel</button>}
        {extra}
      </div>
    </form>
  );
}

export function FormDialog({ title, hasDraft = false, onCancel, change: given, ...form }: FormProps & { title: string; hasDraft?: boolean; onCancel: () => void }): JSX.Element {
  const own = useChange();
  const change = given ?? own;
  return (
    <Dialog title={title} busy={change.busy} hasDraft={hasDraft} onClose={onCancel}>
      <Form {...form} change={change} onCancel={onCancel} />
    </Dialog>
  );
}

/** Asks for a name before something is done that cannot be undone. */
export function Retype({ name, value, onInput }: { name: string; value: string; onInput: (value: string) => void }): JSX.Element {
  return (
    <label>
      Type {name} to confirm
      <input autocomplete="off" spellcheck={false} value={value} onInput={(event) => onInput(event.currentTarget.value)} />
    </label>
  );
}
