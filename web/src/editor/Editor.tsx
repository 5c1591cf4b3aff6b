import { Rocket } from "lucide-react";
import { useLocation } from "wouter";
import { useCall } from "../api/hooks";
import { ForceField } from "../apps/actions/AppAction";
import { planned } from "../apps/api";
import { type Apply, type AppStatus, definitionOf, type Kind } from "../apps/model";
import { appPath, crumbsOf, lastSegment } from "../apps/paths";
import { ActionButton } from "../components/ActionButton";
import { Button } from "../components/Button";
import { Card } from "../components/Card";
import { Notice } from "../components/Notice";
import { Page } from "../components/Page";
import { withDefaults } from "./defaults";
import { DefinitionForm } from "./DefinitionForm";
import { print } from "./document";
import { JsonEditor } from "./JsonEditor";
import { Plan } from "./Plan";
import { TEMPLATES } from "./sections";
import { useDraft } from "./useDraft";
import { useDryRun } from "./useDryRun";
import "./editor.css";

/** Edits the app of `status`, or a new app or job. */
export default function Editor({ kind, status }: { kind: Kind; status?: AppStatus }) {
  const [, navigate] = useLocation();
  const app = status?.app;
  const mode = app ? "edit" : "create";
  const draft = useDraft(app?.id ?? kind, print(app ? definitionOf(app) : TEMPLATES[kind]));
  const { data: ownDefaults } = useCall("appDefaults", {});
  const defaults = app ? undefined : ownDefaults;
  const dryRun = useDryRun(draft.isEdited ? draft.text : undefined, mode, defaults);

  const body = (): Partial<Apply> => ({
    definition: withDefaults(JSON.parse(draft.text), defaults),
    mode,
    defaults: "mezzo",
  });
  const deploy = planned("apply", "", body, ({ changes: [first, second] }) => {
    draft.discard();
    navigate(first && !second ? appPath(first.id, kind) : `/${kind}s`);
  });

  const actions = (
    <>
      {draft.isEdited && (
        <Button variant="quiet" onClick={draft.discard}>
          Discard draft
        </Button>
      )}
      <ActionButton
        label="Deploy"
        title="Deploy this plan"
        variant="primary"
        icon={Rocket}
        {...deploy}
      >
        {status?.deployment && <ForceField />}
      </ActionButton>
    </>
  );
  const appCrumbs = app ? [{ label: lastSegment(app.id), href: appPath(app.id, kind) }] : [];
  return (
    <Page
      title={app ? `Edit ${lastSegment(app.id)}` : `New ${kind}`}
      crumbs={[...crumbsOf(app?.id ?? "", kind), ...appCrumbs]}
      command={app ? `mezzo ${kind} update ${app.id}` : `mezzo ${kind} create NAME`}
      status={draft.isEdited && <span className="tag">Draft saved in this browser</span>}
      actions={actions}
    >
      {app && draft.isStale && (
        <Notice tone="warning">
          The {kind} has changed since you began this draft. Correct the JSON to take that change
          over.
        </Notice>
      )}
      <div className="editor">
        <DefinitionForm
          kind={kind}
          isNew={!app}
          text={draft.text}
          original={draft.original}
          problems={dryRun?.problems ?? []}
          onChange={draft.edit}
        />
        <div className="stack">
          <Card title="JSON" flush>
            <JsonEditor text={draft.text} dryRun={dryRun} onChange={draft.edit} />
          </Card>
          <Card title="Plan" actions={<span className="muted">Dry run</span>}>
            <Plan dryRun={dryRun} />
          </Card>
        </div>
      </div>
    </Page>
  );
}
