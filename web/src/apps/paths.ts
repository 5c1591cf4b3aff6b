/** Like a task's id, a route spells `/shop/web` as `shop_web`, so that further segments can follow. */

import type { PageLink } from "../components/Page";
import type { Kind } from "./model";

export const LIST_TITLES = { app: "Apps", job: "Jobs" };

const INSTANCE_SEPARATOR = ".instance-";

const safeName = (id: string) => id.slice(1).replaceAll("/", "_");

export function idOfSafeName(name: string): string {
  return `/${name.split("_").filter(Boolean).join("/")}`;
}

export function appPath(id: string, kind: Kind = "app"): string {
  // `/apps/new` is the editor.
  return `/${kind}s/${id === "/new" ? "_new" : encodeURIComponent(safeName(id))}`;
}

export function groupPath(group: string, kind: Kind): string {
  return `/${kind}s?group=${group}`;
}

export function lastSegment(id: string): string {
  return id.slice(id.lastIndexOf("/") + 1);
}

/** Returns `/a` and `/a/b` for `/a/b/c`. */
export function groupsOf(id: string): string[] {
  return Array.from(id.matchAll(/\//g), ({ index }) => id.slice(0, index)).slice(1);
}

/** Returns the levels above an app or group. */
export function crumbsOf(id: string, kind: Kind): PageLink[] {
  const groups = groupsOf(id).map((group) => ({
    label: lastSegment(group),
    href: groupPath(group, kind),
  }));
  return [{ label: LIST_TITLES[kind], href: `/${kind}s` }, ...groups];
}

export function taskIdPrefix(id: string): string {
  return safeName(id) + INSTANCE_SEPARATOR;
}

export function groupTaskIdPrefix(group: string): string {
  return safeName(`${group}/`);
}

/** Returns the id of a task's app, if the task's id has the app scheduler's format. */
export function appOfTask(taskId: string): string | undefined {
  const end = taskId.lastIndexOf(INSTANCE_SEPARATOR);
  return end > 0 ? idOfSafeName(taskId.slice(0, end)) : undefined;
}

/** Returns the UUID that the tasks of one instance share. */
export function instanceIdOf(taskId: string): string {
  return taskId.split(INSTANCE_SEPARATOR).at(-1)?.split(".")[0] ?? taskId;
}

/** Returns the beginning of the instance's UUID, as `mezzo app show` prints it. */
export function shortInstanceId(taskId: string): string {
  return instanceIdOf(taskId).slice(0, 8);
}

/** Like `shortInstanceId`, with the name of the container if the task is part of a pod. */
export function shortTaskId(taskId: string): string {
  const container = taskId.split(".").at(-2);
  return shortInstanceId(taskId) + (container === "_app" ? "" : ` ${container}`);
}
