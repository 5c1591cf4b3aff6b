import { lazy, Suspense } from "react";
import { Route, Switch, useLocation } from "wouter";
import { Page } from "../components/Page";
import { Failure, Loading } from "../components/Placeholder";
import { useLastValue } from "../hooks/useLastValue";
import { useQueryParameter } from "../hooks/useQueryParameter";
import { useScheduler } from "./api";
import { AppList } from "./AppList";
import { AppPage } from "./AppPage";
import { type AppStatus, type Kind, kindOf } from "./model";
import { crumbsOf, idOfSafeName, lastSegment } from "./paths";
import { ProjectPage } from "./ProjectPage";
import "./apps.css";

const Editor = lazy(() => import("../editor/Editor"));

/** Excludes `..`, with which a link could aim the actions at another group than the title names. */
const GROUP_ID = /^(\/[a-z0-9][a-z0-9.-]*)*/;

/** All screens below `/apps` and `/jobs`. */
export default function AppRoutes() {
  const [path] = useLocation();
  const kind = path.startsWith("/jobs") ? "job" : "app";
  const group = GROUP_ID.exec(useQueryParameter("group")[0])?.[0];
  return (
    <Suspense key={kind} fallback={<Loading />}>
      <Switch>
        <Route path="/:list/new">
          <Editor kind={kind} />
        </Route>
        <Route path="/:list/:name/:section?">
          {({ name, section }) => (
            <AppRoute key={name} id={idOfSafeName(name)} kind={kind} section={section} />
          )}
        </Route>
        <Route>
          {group ? <ProjectPage key={group} group={group} kind={kind} /> : <AppList kind={kind} />}
        </Route>
      </Switch>
    </Suspense>
  );
}

function AppRoute({ id, kind, section = "" }: { id: string; kind: Kind; section?: string }) {
  const { data, error: statusError } = useScheduler<AppStatus>(
    `/mezzo/v1/apps/${encodeURIComponent(id)}`,
  );
  const info = useScheduler<{ frameworkId?: string }>("/v2/info");
  // Logs and edits stay on the screen while the scheduler is unavailable.
  const status = useLastValue(data);
  const frameworkId = useLastValue(info.data?.frameworkId);
  const error = statusError ?? info.error;

  if (!status || !frameworkId || (error && error.status < 500)) {
    return (
      <Page title={lastSegment(id)} crumbs={crumbsOf(id, kind)}>
        {error ? (
          <Failure title={`Could not show this ${kind}`}>{error.message}</Failure>
        ) : (
          <Loading />
        )}
      </Page>
    );
  }
  if (section === "edit") return <Editor kind={kindOf(status.app)} status={status} />;
  return <AppPage status={status} frameworkId={frameworkId} section={section} error={error} />;
}
