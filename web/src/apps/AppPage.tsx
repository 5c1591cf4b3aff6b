import { Redirect, useLocation } from "wouter";
import { Notice } from "../components/Notice";
import { Page } from "../components/Page";
import { useShortcuts } from "../hooks/useShortcuts";
import { Journal } from "../journal/Journal";
import { OpenProblems } from "../journal/OpenProblems";
import { TaskList } from "../tasks/TaskTable";
import { AppActions } from "./actions/AppActions";
import { JobActions } from "./actions/JobActions";
import type { AppProps } from "./api";
import { AppLogs } from "./AppLogs";
import { AppOverview } from "./AppOverview";
import { AppVersions } from "./AppVersions";
import { AppWarnings } from "./AppWarnings";
import { DeploymentOutcome } from "./DeploymentProgress";
import { JobOverview } from "./JobOverview";
import { type Kind, kindOf } from "./model";
import { appPath, crumbsOf, lastSegment, taskIdPrefix } from "./paths";
import { AppBadge } from "./states";
import { UnknownInstances } from "./UnknownInstances";

const SECTIONS = [
  { name: "", label: "Overview", Content: Overview },
  { name: "logs", label: "Logs", Content: AppLogs },
  { name: "versions", label: "Versions", Content: AppVersions },
  { name: "events", label: "Events", Content: Events },
  { name: "tasks", label: "Tasks", Content: Tasks },
];

interface AppPageProps extends AppProps {
  section: string;
  /** The reason why `status` is out of date. */
  error?: Error;
}

export function AppPage({ status, frameworkId, section, error }: AppPageProps) {
  const { id } = status.app;
  const kind = kindOf(status.app);
  const path = appPath(id, kind);
  const [location, navigate] = useLocation();
  useShortcuts({
    l: () => document.activeElement?.closest("[data-logs]") ?? navigate(`${path}/logs`),
  });

  const Content = SECTIONS.find(({ name }) => name === section)?.Content;
  // A link from a task cannot know whether the task belongs to a job.
  if (!Content || !location.startsWith(path)) return <Redirect to={path} replace />;
  return (
    <Page
      title={lastSegment(id)}
      crumbs={crumbsOf(id, kind)}
      command={commandOf(section, kind, id)}
      status={<AppBadge status={status} />}
      actions={kind === "job" ? <JobActions status={status} /> : <AppActions status={status} />}
      tabs={SECTIONS.map(({ name, label }) => ({ label, href: name ? `${path}/${name}` : path }))}
      fill={section === "logs" || section === "tasks"}
    >
      {error && (
        <Notice tone="warning">
          The state of this {kind} is out of date: {error.message}
        </Notice>
      )}
      <UnknownInstances status={status} />
      <AppWarnings status={status} />
      <DeploymentOutcome running={status.deployment} />
      <Content status={status} frameworkId={frameworkId} />
    </Page>
  );
}

function commandOf(section: string, kind: Kind, id: string): string {
  if (section === "tasks") return "mezzo ps --all";
  if (section === "events") return `mezzo events ${id}`;
  return `mezzo ${section === "versions" ? "app" : kind} ${section || "show"} ${id}`;
}

function Overview(props: AppProps) {
  const { id, mezzo } = props.status.app;
  return (
    <>
      <OpenProblems app={id} />
      {mezzo.job ? <JobOverview {...props} job={mezzo.job} /> : <AppOverview {...props} />}
    </>
  );
}

function Events({ status }: AppProps) {
  return <Journal app={status.app.id} />;
}

function Tasks({ status, frameworkId }: AppProps) {
  return <TaskList scope={{ frameworkId, idPrefix: taskIdPrefix(status.app.id) }} />;
}
