// The login page.

import type { JSX } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";

import { asFailure, reasonIn } from "../api/failure";
import { logIn, logInByCertificate } from "../api/login";
import { Sentence, useFocus } from "../parts";

/** `reason` tells why the last login has ended. */
export function LogIn({ reason }: { reason: string }): JSX.Element {
  const field = useFocus<HTMLInputElement>();
  const [user, setUser] = useState("");
  const [secret, setSecret] = useState("");
  const [message, setMessage] = useState(reason);
  const [busy, setBusy] = useState(false);
  useLayoutEffect(() => void (document.title = "Log in · kvorum"), []);
  const attempt = async (request: () => Promise<void>) => {
    if (busy) return;
    setBusy(true);
    setMessage("");
    await request().catch((error: unknown) => setMessage(`You are not logged in: ${reasonIn(asFailure(error).message)}.`));
    setBusy(false);
  };
  const enter = (event: Event) => {
    event.preventDefault();
    void attempt(() => logIn(user.trim(), user.trim() ? secret : secret.trim()));
  };
  return (
    <main class="login">
      <h1>kvorum</h1>
      {message ? <div class="notice bad" role="alert"><Sentence text={message} /></div> : <p>This node requires authentication.</p>}
      <form onSubmit={enter}>
        <label>
          User
          <input autocomplete="username" placeholder="leave empty for a token" value={user} onInput={(event) => setUser(event.currentTarget.value)} ref={field} />
        </label>
        <label>
          Password or token
          <input type="password" required autocomplete="current-password" value={secret} onInput={(event) => setSecret(event.currentTarget.value)} />
        </label>
        <button type="submit" class="primary" aria-disabled={busy}>Log in</button>
        {location.protocol === "https:" && <button type="button" onClick={() => attempt(logInByCertificate)}>Use my certificate</button>}
      </form>
      <p class="muted">Credentials are kept until you log out or close this tab.</p>
    </main>
  );
}
