// A dialog that makes one change, and stays open with the reason if that fails.

import type { ComponentChildren, JSX } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";

import { explain } from "./api";

export function FormDialog({ title, action, run, onClose, children }: {
  title: string;
  action: string;
  run: (fields: FormData) => Promise<void>;
  onClose: () => void;
  children: ComponentChildren;
}): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  const [failure, setFailure] = useState<string>();
  const [busy, setBusy] = useState(false);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const submit = async (event: Event & { currentTarget: HTMLFormElement }) => {
    event.preventDefault();
    setBusy(true);
    try {
      await run(new FormData(event.currentTarget));
      dialog.current?.close();
    } catch (error) {
      setFailure(explain(error));
    }
    setBusy(false);
  };
  return (
    <dialog ref={dialog} aria-label={title} onClose={onClose}>
      <form class="editor" onSubmit={submit}>
        <h2>{title}</h2>
        {failure && <p class="notice bad" role="alert">{failure}</p>}
        {children}
        <div class="actions">
          <button type="submit" class={action === "Remove" ? "danger" : "primary"} disabled={busy}>{action}</button>
          <button type="button" class="quiet" onClick={() => dialog.current?.close()}>Cancel</button>
        </div>
      </form>
    </dialog>
  );
}
