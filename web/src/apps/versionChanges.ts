/** Compares stored versions of an app, in the notation of the scheduler's plans. */

import { differences } from "./json";
import { type App, type ConfigFile, definitionOf, type FieldChange } from "./model";

/** Maximum number of characters that a change quotes from each version of a file. */
const EXCERPT_LENGTH = 400;

export function versionChanges(before: App, after: App): FieldChange[] {
  const contents = (after.mezzo.files ?? []).flatMap((file) => {
    const old = before.mezzo.files?.find(
      ({ path, container }) => path === file.path && container === file.container,
    );
    return old && old.content !== file.content ? [changedLines(old, file)] : [];
  });
  return [...differences(comparedFields(before), comparedFields(after)), ...contents];
}

/** Includes the versions of secrets, which a rollback restores. */
function comparedFields(app: App) {
  const files = app.mezzo.files?.map(({ content, ...settings }) => settings);
  return {
    ...definitionOf(app),
    secretVersions: app.secretVersions,
    mezzo: { ...app.mezzo, files },
  };
}

/** Returns the lines from the first difference to the last. */
function changedLines(before: ConfigFile, after: ConfigFile): FieldChange {
  const removed = before.content.split("\n");
  const added = after.content.split("\n");
  while (removed.length > 0 && removed.at(-1) === added.at(-1)) {
    removed.pop();
    added.pop();
  }
  let first = 0;
  while (first < removed.length && removed[first] === added[first]) first++;
  return {
    path: `mezzo.files[${after.path}]:${first + 1}`,
    old: excerpt(removed.slice(first)),
    new: excerpt(added.slice(first)),
  };
}

function excerpt(lines: string[]): string | null {
  if (lines.length === 0) return null;
  const text = lines.join("\n");
  return text.length > EXCERPT_LENGTH ? `${text.slice(0, EXCERPT_LENGTH)}…` : text;
}
