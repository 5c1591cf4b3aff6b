import { useLayoutEffect, useRef } from "react";
import { Router, useLocation } from "wouter";
import { connectionStatus } from "../api/connection";
import { session } from "../api/session";
import { Notice } from "../components/Notice";
import { Loading } from "../components/Placeholder";
import { Time } from "../components/Time";
import { BASE } from "../paths";
import { themePreference } from "../preferences";
import { useStore } from "../store";
import { ErrorBoundary } from "./ErrorBoundary";
import { LoginPage } from "./LoginPage";
import { Routes } from "./Routes";
import { Sidebar } from "./Sidebar";
import "./App.css";

export function App() {
  const login = useStore(session);
  const theme = useStore(themePreference);

  useLayoutEffect(() => {
    document.documentElement.dataset.theme = theme;
  }, [theme]);

  return (
    <Router base={BASE}>
      {login.state === "missing" ? <LoginPage reason={login.reason} /> : <Shell />}
    </Router>
  );
}

function Shell() {
  const status = useStore(connectionStatus);
  const [path] = useLocation();
  const main = useRef<HTMLElement>(null);

  useLayoutEffect(() => {
    main.current?.scrollTo({ top: 0 });
    // The link that had the focus has disappeared with the previous page.
    if (document.activeElement === document.body) main.current?.focus();
  }, [path]);

  return (
    <div className="shell">
      <a className="button skip-link" href="#main">
        Skip to content
      </a>
      <Sidebar />
      <div className="shell-content">
        {status.state === "lost" && <Reconnecting since={status.since} />}
        <main id="main" ref={main} tabIndex={-1} data-stale={status.state === "lost"}>
          <ErrorBoundary resetKey={path}>
            {status.state === "connecting" ? <Loading /> : <Routes />}
          </ErrorBoundary>
        </main>
      </div>
    </div>
  );
}

function Reconnecting({ since }: { since: number }) {
  return (
    <Notice tone="warning">
      <strong>Lost the connection to the leading master. Reconnecting…</strong> Running tasks are
      not affected.{" "}
      <span aria-live="off">
        This page was last updated <Time at={since} />.
      </span>
    </Notice>
  );
}
