import { useLocation } from "wouter";
import { Card } from "../components/Card";
import { Loaded } from "../components/Loaded";
import { Page } from "../components/Page";
import { useQueryParameter } from "../hooks/useQueryParameter";
import { useShortcuts } from "../hooks/useShortcuts";
import { Journal } from "../journal/Journal";
import { OpenProblems } from "../journal/OpenProblems";
import { Backups } from "../volumes/Backups";
import { ProjectVolumes } from "../volumes/ProjectVolumes";
import { GroupActions } from "./actions/GroupActions";
import { NewApp, NoApps } from "./AppList";
import { ProjectLogs } from "./AppLogs";
import { AppTree } from "./AppTree";
import { AppWarnings } from "./AppWarnings";
import { type AppStatus, type Kind, kindOf } from "./model";
import { crumbsOf, groupPath, lastSegment, LIST_TITLES } from "./paths";
import { ReleaseList } from "./ReleaseList";
import { useAppList } from "./useAppList";

const SECTIONS = [
  { name: "", label: "Overview", command: "app ls" },
  { name: "logs", label: "Logs", command: "app logs" },
  { name: "events", label: "Events", command: "events" },
] as const;

/** Shows a group, with its releases if it is a project. `kind` is the list that leads here. */
export function ProjectPage({ group, kind }: { group: string; kind: Kind }) {
  const [tab] = useQueryParameter("tab");
  const section = SECTIONS.find(({ name }) => name === tab) ?? SECTIONS[0];
  const tabPath = (name: string) => groupPath(group, kind) + (name && `&tab=${name}`);
  const [, navigate] = useLocation();
  useShortcuts({
    l: () => document.activeElement?.closest("[data-logs]") ?? navigate(tabPath("logs")),
  });

  return (
    <Page
      title={lastSegment(group)}
      crumbs={crumbsOf(group, kind)}
      command={`mezzo ${section.command} ${group}`}
      actions={
        <>
          <GroupActions group={group} kind={kind} />
          <NewApp kind={kind} />
        </>
      }
      tabs={SECTIONS.map(({ name, label }) => ({
        label,
        href: tabPath(name),
        isCurrent: name === section.name,
      }))}
      fill={section.name === "logs"}
    >
      {section.name === "" && <Overview group={group} kind={kind} />}
      {section.name === "logs" && <ProjectLogs group={group} />}
      {section.name === "events" && <Journal app={group} />}
    </Page>
  );
}

function Overview({ group, kind }: { group: string; kind: Kind }) {
  const { page, error, text, controls } = useAppList({ group });
  return (
    <>
      <OpenProblems app={group} />
      {controls}
      <Loaded remote={{ data: page, error }}>
        {({ apps }) => (
          <>
            {apps.map((status) => (
              <AppWarnings key={status.app.id} status={status} />
            ))}
            {apps.length === 0 && <NoApps kind={kind} text={text} />}
            <Members group={group} kind="app" apps={apps} />
            <Members group={group} kind="job" apps={apps} />
            <ProjectVolumes id={group} />
            <Backups id={group} isGroup />
            <ReleaseList group={group} />
          </>
        )}
      </Loaded>
    </>
  );
}

function Members({ group, kind, apps }: { group: string; kind: Kind; apps: AppStatus[] }) {
  const members = apps.filter(({ app }) => kindOf(app) === kind);
  if (members.length === 0) return null;
  return (
    <Card title={LIST_TITLES[kind]} flush>
      <AppTree kind={kind} root={group} apps={members} />
    </Card>
  );
}
