import type { FieldChange } from "./model";

export function Diff({ changes }: { changes: FieldChange[] }) {
  return (
    <dl className="diff mono">
      {changes.map((change) => (
        <div key={change.path}>
          <dt>{change.path}</dt>
          <dd>
            {change.old !== null && <del data-tone="bad">{JSON.stringify(change.old)}</del>}
            {change.new !== null && <ins data-tone="good">{JSON.stringify(change.new)}</ins>}
          </dd>
        </div>
      ))}
    </dl>
  );
}
