/** Reads, changes and compares JSON values of unknown shape. */

import type { FieldChange } from "./model";

export type JsonObject = Record<string, unknown>;

/** The keys and indexes that lead to a value. */
export type Path = readonly (string | number)[];

export function isObject(value: unknown): value is JsonObject {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

export const asObject = (value: unknown): JsonObject => (isObject(value) ? value : {});
export const asArray = (value: unknown): unknown[] => (Array.isArray(value) ? value : []);

export function valueAt(root: unknown, path: Path): unknown {
  return path.reduce<unknown>(
    (value, key) => (typeof key === "number" ? asArray(value)[key] : asObject(value)[key]),
    root,
  );
}

/** Returns a copy of `root` with `value` at `path`. `undefined` removes the field or the item. */
export function withValue(root: unknown, [key, ...rest]: Path, value: unknown): unknown {
  if (key === undefined) return value;
  const old = valueAt(root, [key]);
  if (old === undefined && value === undefined) return root;
  const child = withValue(old, rest, value);
  if (typeof key === "string") return { ...asObject(root), [key]: child };
  return asArray(root).toSpliced(key, 1, ...(child === undefined ? [] : [child]));
}

/** Lists the innermost values that differ, with paths such as `healthChecks[0].path`. */
export function differences(before: unknown, after: unknown, path = ""): FieldChange[] {
  if (JSON.stringify(before) === JSON.stringify(after)) return [];
  if (Array.isArray(before) && Array.isArray(after) && before.length === after.length) {
    return before.flatMap((item, index) => differences(item, after[index], `${path}[${index}]`));
  }
  const [left, right] = [before ?? {}, after ?? {}];
  if (isObject(left) && isObject(right)) {
    return Object.keys({ ...right, ...left }).flatMap((key) =>
      differences(left[key], right[key], path ? `${path}.${key}` : key),
    );
  }
  return [{ path, old: before ?? null, new: after ?? null }];
}
