// Running a change, and telling how it went.

import type { ComponentChildren, JSX } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

import { explain } from "./api/failure";
import { Backticks } from "./parts";
import { refresh } from "./query";
import { useStore, userStore } from "./store";

export interface Change {
  busy: boolean;
  /** Why the last run failed, with its outcome. */
  failure: string | undefined;
  /** Runs one action at a time, and then reloads what the page shows. */
  run: (action: () => Promise<void>) => Promise<void>;
}

export function useChange(): Change {
  const [state, setState] = useState<{ busy: boolean; failure?: string }>({ busy: false });
  const running = useRef(false);
  const mounted = useRef(true);
  useLayoutEffect(() => () => void (mounted.current = false), []);
  const run = async (action: () => Promise<void>) => {
    if (running.current) return;
    running.current = true;
    dismiss();
    setState({ busy: true });
    try {
      await action();
      setState({ busy: false });
    } catch (error) {
      // The user may have moved on while waiting, and must still learn of it.
      if (mounted.current) setState({ busy: false, failure: explain(error) });
      else toast.set({ text: explain(error), failed: true });
    }
    running.current = false;
    void refresh();
  };
  return { busy: state.busy, failure: state.failure, run };
}

/** A notice that scrolls into view when it appears. */
export function Alert({ tone = "bad", children }: { tone?: "bad" | "warning"; children: ComponentChildren }): JSX.Element {
  const element = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => void element.current?.scrollIntoView({ block: "nearest" }), []);
  return <div ref={element} class={`notice ${tone}`} role="alert">{children}</div>;
}

export function Failed({ change: { failure } }: { change: Change }): JSX.Element | null {
  return failure ? <Alert><p class="sentence"><Backticks text={failure} /></p></Alert> : null;
}

const TOAST_MS = 15_000;
const toast = userStore<{ text: string; failed: boolean } | null>(null);

/** Reports a result at the edge of the window, wherever the page is scrolled to. */
export function notify(text: string): void {
  toast.set({ text, failed: false });
}

export function dismiss(): void {
  toast.set(null);
}

export function Toast(): JSX.Element {
  const shown = useStore(toast);
  useEffect(() => {
    if (!shown || shown.failed) return undefined;
    const timer = window.setTimeout(dismiss, TOAST_MS);
    return () => window.clearTimeout(timer);
  }, [shown]);
  return (
    <div class="toast" aria-live="polite">
      {shown && (
        <p class={shown.failed ? "notice bad" : "notice"}>
          <span>{shown.text}</span>
          <button type="button" class="quiet" onClick={dismiss}>Dismiss</button>
        </p>
      )}
    </div>
  );
}
