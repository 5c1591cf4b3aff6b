import { Card } from "../components/Card";
import { Loaded } from "../components/Loaded";
import { Page } from "../components/Page";
import { GroupActions } from "./actions/GroupActions";
import { NewApp, NoApps } from "./AppList";
import { AppTree } from "./AppTree";
import { AppWarnings } from "./AppWarnings";
import { type AppStatus, type Kind, kindOf } from "./model";
import { crumbsOf, lastSegment, LIST_TITLES } from "./paths";
import { ReleaseList } from "./ReleaseList";
import { useAppList } from "./useAppList";

/** Shows a group, with its releases if it is a project. `kind` is the list that leads here. */
export function ProjectPage({ group, kind }: { group: string; kind: Kind }) {
  const { page, error, text, controls } = useAppList({ group });
  return (
    <Page
      title={lastSegment(group)}
      crumbs={crumbsOf(group, kind)}
      command={`mezzo app ls ${group}`}
      actions={
        <>
          <GroupActions group={group} kind={kind} />
          <NewApp kind={kind} />
        </>
      }
    >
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
            <ReleaseList group={group} />
          </>
        )}
      </Loaded>
    </Page>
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
