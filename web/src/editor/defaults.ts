/** Completes a developer's new definition, as `cli/src/app/defaults.rs` does. */

import type { AppDefaults } from "../api/protocol";
import { asArray, isObject, type JsonObject, valueAt } from "../apps/json";

/** The fields of a group that list its members. */
const MEMBERS = ["apps", "pods", "groups"];

/** Completes an app, a group, or a list of these. The scheduler reports the invalid parts. */
export function withDefaults(definition: unknown, defaults?: AppDefaults): unknown {
  if (!defaults?.roles[0]) return definition;
  return completeMember(definition, `/${defaults.roles[0]}`, defaults);
}

function completeMember(member: unknown, parent: string, defaults: AppDefaults): unknown {
  if (Array.isArray(member)) return member.map((item) => completeMember(item, parent, defaults));
  if (!isObject(member)) return member;

  const id = absolute(member.id, parent);
  const completed: JsonObject = { ...member, id };
  const lists = MEMBERS.filter((field) => field in member);
  if (lists.length === 0) return completeApp(completed, parent, defaults);

  for (const field of lists) {
    completed[field] = completeMember(member[field], String(id ?? parent), defaults);
  }
  return completed;
}

function completeApp(app: JsonObject, parent: string, { roles, user }: AppDefaults): JsonObject {
  const { id, dependencies } = app;
  if (typeof id !== "string") return app;

  const completed = { ...app };
  // The scheduler allows a role only in the top-level group of the same name.
  completed.role ??= roles.find((role) => id.startsWith(`/${role}/`));
  if (!hasImage(app)) completed.user ??= user;
  if (Array.isArray(dependencies)) {
    completed.dependencies = dependencies.map((path) => absolute(path, parent));
  }
  return completed;
}

/** The scheduler resolves the paths that begin with a dot. */
function absolute(path: unknown, group: string): unknown {
  const isRelative = typeof path === "string" && /^[^/.]/.test(path);
  return isRelative ? `${group.replace(/\/$/, "")}/${path}` : path;
}

function hasImage(app: JsonObject): boolean {
  const containers = asArray(app.containers);
  if (containers.length > 0) return containers.every((container) => valueAt(container, ["image"]));
  return Boolean(valueAt(app, ["container", "docker", "image"]));
}
