// The size of a collection in the key list. It costs a request, so only rows in view ask for it.

import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import { type Collection, get } from "../api";
import { many } from "../format";
import { NOUNS } from "./collection";

export function CollectionSize({ path, version }: { path: string; version: string }): JSX.Element {
  const element = useRef<HTMLSpanElement>(null);
  const [text, setText] = useState("");
  useEffect(() => {
    const ending = new AbortController();
    const observer = new IntersectionObserver((entries) => {
      if (!entries.some((entry) => entry.isIntersecting)) return;
      observer.disconnect();
      get<Collection>(`${path}?limit=1&max_bytes=0`, ending.signal).then(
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
