import { Boxes, CalendarClock, Plus } from "lucide-react";
import { LinkButton } from "../components/Button";
import { Loaded } from "../components/Loaded";
import { Page } from "../components/Page";
import { Empty } from "../components/Placeholder";
import { formatCount } from "../format";
import { AppTree } from "./AppTree";
import type { Kind } from "./model";
import { LIST_TITLES } from "./paths";
import { useAppList } from "./useAppList";

export function AppList({ kind }: { kind: Kind }) {
  const { page, error, text, controls } = useAppList({ kind });
  return (
    <Page
      title={LIST_TITLES[kind]}
      command={`mezzo ${kind} ls`}
      status={page && <span className="muted">{formatCount(page.total, kind)}</span>}
      actions={<NewApp kind={kind} />}
    >
      {controls}
      <Loaded remote={{ data: page, error }}>
        {({ apps }) =>
          apps.length > 0 ? (
            <AppTree kind={kind} root="" apps={apps} />
          ) : (
            <NoApps kind={kind} text={text} />
          )
        }
      </Loaded>
    </Page>
  );
}

export function NewApp({ kind }: { kind: Kind }) {
  return (
    <LinkButton variant="primary" icon={Plus} href={`/${kind}s/new`}>
      New {kind}
    </LinkButton>
  );
}

export function NoApps({ kind, text }: { kind: Kind; text: string }) {
  if (text) return <Empty title={`No ${kind} matches “${text}”`} />;
  return kind === "app" ? (
    <Empty icon={Boxes} title="No apps yet" command="mezzo app create web --image nginx -p 80">
      An app is a service that Mezzo keeps running, and updates without downtime.
    </Empty>
  ) : (
    <Empty icon={CalendarClock} title="No jobs yet" command="mezzo job create hello -- echo hello">
      A job runs tasks until they succeed, once or on a schedule.
    </Empty>
  );
}
