import { SearchX } from "lucide-react";
import type { Remote } from "../api/hooks";
import { Loaded } from "./Loaded";
import { Page, type PageLink } from "./Page";
import { Empty } from "./Placeholder";

interface MissingPageProps {
  kind: string;
  id: string;
  list: PageLink;
  remote: Remote<unknown>;
}

/** Stands in for the page of an object that is still loading or does not exist. */
export function MissingPage({ kind, id, list, remote }: MissingPageProps) {
  return (
    <Page title={kind} crumbs={[list]}>
      <Loaded remote={remote}>
        {() => (
          <Empty icon={SearchX} title={`${kind} not found`}>
            <code>{id}</code> does not exist, has been removed, or is hidden from you by the ACLs.
          </Empty>
        )}
      </Loaded>
    </Page>
  );
}
