import { Boxes, CalendarClock, Plus } from "lucide-react";
import { LinkButton } from "../components/Button";
import { TextFilter } from "../components/Filters";
import { Loaded } from "../components/Loaded";
import { Page } from "../components/Page";
import { Empty } from "../components/Placeholder";
import { formatCount } from "../format";
import { useLastValue } from "../hooks/useLastValue";
import { useQueryParameter } from "../hooks/useQueryParameter";
import { useAppPage } from "./api";
import { AppTree } from "./AppTree";
import { GroupActions } from "./actions/GroupActions";
import type { Kind } from "./model";
import { Pager } from "./Pager";
import { crumbsOf, lastSegment, LIST_TITLES } from "./paths";

/** Excludes `..`, with which a link could aim the actions at another group than the title names. */
const GROUP_ID = /^(\/[a-z0-9][a-z0-9.-]*)*/;

export function AppList({ kind }: { kind: Kind }) {
  const group = GROUP_ID.exec(useQueryParameter("group")[0])?.[0] ?? "";
  const [text, setText] = useQueryParameter("q");
  const [first, setFirst] = useQueryParameter("first", "0");
  const { data, error } = useAppPage({ group, kind, text, first: Number(first) });
  const page = useLastValue(data);

  function filter(text: string) {
    setText(text);
    setFirst("0");
  }

  return (
    <Page
      title={group ? lastSegment(group) : LIST_TITLES[kind]}
      crumbs={group ? crumbsOf(group, kind) : []}
      command={`mezzo ${kind} ls ${group}`.trim()}
      status={page && <span className="muted">{formatCount(page.total, kind)}</span>}
      actions={
        <>
          {group && <GroupActions group={group} kind={kind} />}
          <LinkButton variant="primary" icon={Plus} href={`/${kind}s/new`}>
            New {kind}
          </LinkButton>
        </>
      }
    >
      <div className="row">
        <TextFilter label="Filter by name" value={text} onChange={filter} />
        <Pager
          first={Number(first)}
          total={page?.total ?? 0}
          onChange={(first) => setFirst(String(first))}
        />
      </div>
      <Loaded remote={{ data: page, error }}>
        {({ apps }) =>
          apps.length > 0 ? (
            <AppTree kind={kind} root={group} apps={apps} />
          ) : (
            <NoApps kind={kind} text={text} />
          )
        }
      </Loaded>
    </Page>
  );
}

function NoApps({ kind, text }: { kind: Kind; text: string }) {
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
