import { Diff } from "../apps/Diff";
import type { AppChange } from "../apps/model";
import { Notice } from "../components/Notice";
import { lineNumber } from "./document";
import type { DryRun } from "./useDryRun";

const EFFECTS: Record<AppChange["kind"], string> = {
  create: "will be created",
  restart: "will replace its instances",
  revert: "will return to an earlier configuration",
  resize: "will resize its instances in place",
  scale: "will be scaled",
  configure: "will change without a restart",
  unchanged: "will stay as it is",
};

/** Shows what a deployment would change, or why the scheduler would refuse it. */
export function Plan({ dryRun }: { dryRun?: DryRun }) {
  if (!dryRun) return <p className="muted">The scheduler checks your changes while you type.</p>;
  const { text, problems, changes = [], error } = dryRun;
  return (
    <div className="plan stack">
      {error && <Notice tone="bad">{error}</Notice>}
      {problems.map(({ from, path, message }, index) => (
        <Notice key={index} tone="bad">
          <strong>Line {lineNumber(text, from)}:</strong> <code>{path.join(".")}</code> {message}
        </Notice>
      ))}
      {changes.map(({ id, kind, fields }) => (
        <div key={id} className="stack">
          <Notice tone={kind === "unchanged" ? "idle" : "good"}>
            <strong>{id}</strong> {EFFECTS[kind]}.
          </Notice>
          {fields.length > 0 && <Diff changes={fields} />}
        </div>
      ))}
    </div>
  );
}
