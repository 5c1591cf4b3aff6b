import { useState } from "react";
import { isProxied, logInWithSecret, logInWithToken } from "../api/session";
import { Button } from "../components/Button";
import { Field } from "../components/Field";
import { Notice } from "../components/Notice";
import { useSubmit } from "../hooks/useSubmit";
import { useStore } from "../store";
import logo from "./logo.svg";
import "./LoginPage.css";

export function LoginPage({ reason }: { reason?: string }) {
  const needsLink = useStore(isProxied);
  return (
    <main className="login stack">
      <img src={logo} alt="" width={40} height={40} />
      <h1>Log in to Mezzo</h1>
      {needsLink ? <LinkAdvice reason={reason} /> : <LoginForm reason={reason} />}
    </main>
  );
}

function LinkAdvice({ reason }: { reason?: string }) {
  return (
    <div className="card stack">
      {reason && <Notice tone="warning">{reason}</Notice>}
      <p>
        Open the newest link that <code className="tag">mezzo ui</code> has printed. If that link is
        used up, run the command again.
      </p>
    </div>
  );
}

function LoginForm({ reason }: { reason?: string }) {
  const [usesToken, setUsesToken] = useState(false);
  const { onSubmit, isPending, error } = useSubmit((form) =>
    usesToken
      ? logInWithToken(String(form.get("token")))
      : logInWithSecret(String(form.get("principal")), String(form.get("secret"))),
  );

  return (
    <>
      <form className="card stack" onSubmit={onSubmit}>
        {reason && <Notice tone="warning">{reason}</Notice>}
        {usesToken ? (
          <Field label="Token">
            <input name="token" type="password" autoComplete="off" required autoFocus />
          </Field>
        ) : (
          <>
            <Field label="Principal">
              <input
                name="principal"
                autoComplete="username"
                autoCapitalize="none"
                required
                autoFocus
              />
            </Field>
            <Field label="Secret">
              <input name="secret" type="password" autoComplete="current-password" required />
            </Field>
          </>
        )}
        {error && <Notice tone="bad">{error}</Notice>}
        <Button type="submit" variant="primary" disabled={isPending}>
          Log in
        </Button>
        <Button variant="quiet" onClick={() => setUsesToken(!usesToken)}>
          Use a {usesToken ? "secret" : "token"} instead
        </Button>
      </form>
      <p className="muted">
        Or run <code className="tag">mezzo ui</code> for a link that logs you in.
      </p>
    </>
  );
}
