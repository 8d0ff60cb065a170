// The size of a collection in the key list. It costs a request, so only rows in view ask for it.

import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import { get } from "../../api/http";
import { type Collection, type KeyRef, collectionPath } from "../../api/keys";
import { many } from "../../format";
import { NOUNS } from "./collection";

export function CollectionSize({ target, version }: { target: KeyRef; version: string }): JSX.Element {
  const path = collectionPath(target, { limit: 1, max_bytes: 0 });
  const element = useRef<HTMLSpanElement>(null);
  const [text, setText] = useState("");
  useEffect(() => {
    const ending = new AbortController();
    const observer = new IntersectionObserver((entries) => {
      if (!entries.some((entry) => entry.isIntersecting)) return;
      observer.disconnect();
      get<Collection>(path, ending.signal).then(
        ({ size, type }) => setText(many(size, ...NOUNS[type])),
        // The key is gone, or the user may list it but not read it.
        () => setText("–"),
      );
    });
    if (element.current) observer.observe(element.current);
    return () => {
      observer.disconnect();
      ending.abort();
    };
  }, [path, version]);
  return <span ref={element} class="muted">{text}</span>;
}
