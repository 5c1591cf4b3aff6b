import { Notice } from "../components/Notice";
import { PreviewList } from "../harms/PreviewList";
import { lineNumber } from "./document";
import type { DryRun } from "./useDryRun";

/** Shows what a deployment would change, or why the scheduler would refuse it. */
export function Plan({ dryRun }: { dryRun?: DryRun }) {
  if (!dryRun) return <p className="muted">The scheduler checks your changes while you type.</p>;
  const { text, problems, preview = {}, error } = dryRun;
  return (
    <div className="plan stack">
      {error && <Notice tone="bad">{error}</Notice>}
      {problems.map(({ from, path, message }, index) => (
        <Notice key={index} tone="bad">
          <strong>Line {lineNumber(text, from)}:</strong> <code>{path.join(".")}</code> {message}
        </Notice>
      ))}
      <PreviewList preview={preview} />
    </div>
  );
}
