import { Notice } from "../components/Notice";
import { Diff } from "./Diff";
import type { AppChange } from "./model";

const EFFECTS: Record<AppChange["kind"], string> = {
  create: "will be created",
  restart: "will replace its instances",
  revert: "will return to an earlier configuration",
  resize: "will resize its instances in place",
  scale: "will be scaled",
  configure: "will change without a restart",
  unchanged: "will stay as it is",
};

export function PlannedChanges({ changes }: { changes: AppChange[] }) {
  return changes.map(({ id, kind, fields }) => (
    <div key={id} className="stack">
      <Notice tone={kind === "unchanged" ? "idle" : "good"}>
        <strong>{id}</strong> {EFFECTS[kind]}.
      </Notice>
      {fields.length > 0 && <Diff changes={fields} />}
    </div>
  ));
}
