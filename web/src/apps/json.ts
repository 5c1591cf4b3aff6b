/** Reads and changes JSON values of unknown shape. */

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

/** Returns `current` with the differences from `old` to `edited`. A list changes as a whole. */
export function withEdits(current: unknown, old: unknown, edited: unknown): unknown {
  if (JSON.stringify(old) === JSON.stringify(edited)) return current;
  if (!isObject(current) || !isObject(edited)) return edited;

  const keys = Object.keys({ ...edited, ...current });
  const merge = (key: string) => withEdits(current[key], asObject(old)[key], edited[key]);
  return Object.fromEntries(keys.map((key) => [key, merge(key)]));
}
