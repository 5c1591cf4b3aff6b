/** Requests to the schedulers, which the master relays. */

import { useEffect } from "react";
import { connection } from "../api/connection";
import { type Reloadable, type Remote, useCall, useWatch } from "../api/hooks";
import { RequestError } from "../api/multiplexer";
import type { SchedulerResponse } from "../api/protocol";
import { useWindow } from "../api/useWindow";
import { confirming, type Harm } from "../harms/model";
import type {
  Apply,
  AppPage,
  AppStatus,
  Detail,
  Kind,
  Plan,
  Project,
  Remove,
  Replace,
  Restart,
  Rollback,
  Scale,
} from "./model";
import { taskIdPrefix } from "./paths";

/** The scheduler's `AppPage::SIZE`. */
export const PAGE_SIZE = 100;

interface RefusalBody {
  message?: string;
  details?: Detail[];
  harms?: Harm[];
}

/** A response of the scheduler with an error status. */
export class Refusal extends RequestError {
  /** The errors of the validator. */
  readonly fields: { path: string; message: string }[];
  /** The harms that the request has not confirmed. */
  readonly harms: Harm[];

  constructor({ status, body }: SchedulerResponse) {
    const { message = `The scheduler answered with status ${status}.`, details = [] }: RefusalBody =
      body ?? {};
    const fields = details.map(({ path, errors }) => ({ path, message: errors.join(", and ") }));
    super({
      status,
      message: fields.map((field) => `${field.path}: ${field.message}`).join("; ") || message,
    });
    this.fields = fields;
    this.harms = (body as RefusalBody | undefined)?.harms ?? [];
  }
}

export async function request<T>(method: string, path: string, body?: unknown): Promise<T> {
  const response = await connection.call("scheduler", { method, path, body });
  if (response.status >= 400) throw new Refusal(response);
  return response.body as T;
}

export function apply(body: Partial<Apply>) {
  return request<Plan>("POST", "/mezzo/v1/apply", body);
}

interface Changes {
  apply: Apply;
  rollback: Rollback;
  restart: Restart;
  scale: Scale;
  replace: Replace;
  remove: Remove;
}

/** Returns the `plan` and the `run` of a dialog whose change the scheduler can plan. */
export function planned<K extends keyof Changes>(
  change: K,
  id: string,
  bodyOf: (form: FormData) => Partial<Changes[K]>,
  onDone?: (plan: Plan) => void,
) {
  const path = `/mezzo/v1/${change}${id}`;
  const body = (form: FormData) => ({ ...bodyOf(form), force: form.has("force") || undefined });
  return {
    plan: async (form: FormData) => request<Plan>("POST", path, { ...body(form), dryRun: true }),
    async run(form: FormData, confirmed: Harm[]) {
      const plan = await request<Plan>("POST", confirming(path, confirmed), body(form));
      onDone?.(plan);
    },
  };
}

/** Like `planned`, for a merge patch of one app. */
export function plannedUpdate(id: string, patchOf: (form: FormData) => object) {
  return planned("apply", "", (form) => ({
    definition: { id, ...patchOf(form) },
    mode: "update" as const,
  }));
}

/** Follows the response to a `GET`. */
export function useScheduler<T>(path: string): Reloadable<T> {
  return unwrap(useWatch("schedulerWatch", { path }));
}

/** Reads a response that does not change, or that is too expensive to follow. */
export function useSchedulerOnce<T>(path: string): Reloadable<T> {
  return unwrap(useCall("scheduler", { method: "GET", path }));
}

/** Reads `path` again `delayMs` after each answer or error. */
export function useSchedulerRepeatedly<T>(path: string, delayMs: number): Remote<T> {
  const remote = useCall("scheduler", { method: "GET", path });
  const { updatedAt, error, reload } = remote;
  useEffect(() => {
    if (!updatedAt && !error) return;
    const timer = setTimeout(reload, delayMs);
    return () => clearTimeout(timer);
  }, [updatedAt, error]);

  return unwrap(remote);
}

function unwrap<T>({ data, ...remote }: Reloadable<SchedulerResponse>): Reloadable<T> {
  if (data && data.status >= 400) return { ...remote, error: new Refusal(data) };
  return { ...remote, data: data?.body as T | undefined };
}

interface PageQuery {
  group?: string;
  kind?: Kind;
  text: string;
  order?: "attention";
  first?: number;
}

function pagePath({ group = "", first = 0, ...filter }: PageQuery): string {
  const query = new URLSearchParams({ ...filter, first: String(first) });
  return `/mezzo/v1/page/${encodeURIComponent(group)}?${query}`;
}

export function useAppPage(query: PageQuery): Remote<AppPage> {
  return useScheduler(pagePath(query));
}

/** Follows the project that is the group `id`, or that holds the app `id`. */
export function useProject(id: string): Remote<Project> {
  return useScheduler(`/mezzo/v1/projects${id}`);
}

/** An app, with the id of the framework that runs its tasks. */
export interface AppProps {
  status: AppStatus;
  frameworkId: string;
}

/** Follows the newest tasks of an app. Only the master remembers the tasks that have ended. */
export function useAppTasks({ status, frameworkId }: AppProps, count: number, state?: string) {
  const filter = { frameworkId, idPrefix: taskIdPrefix(status.app.id), state };
  return useWindow({ table: "tasks", filter, first: 0, count });
}
