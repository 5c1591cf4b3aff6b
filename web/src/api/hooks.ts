import { useEffect, useReducer, useState } from "react";
import { connection } from "./connection";
import type { Data, Params, RequestError } from "./multiplexer";
import type { Calls, Watches } from "./protocol";

/** A value from the master. `data` is undefined while it loads, and outlives a later error. */
export interface Remote<T> {
  data?: T;
  error?: RequestError;
  /** Arrival time of `data`, in Unix seconds. */
  updatedAt?: number;
}

export type Reloadable<T> = Remote<T> & { reload: () => void };

/** Follows a value for as long as the component is mounted. */
export function useWatch<M extends keyof Watches>(method: M, params: Params<M>) {
  return useRead(method, params);
}

/** Reads a value once. The call may be repeated, so it must not change anything. */
export function useCall<M extends keyof Calls>(method: M, params: Params<M>) {
  return useRead(method, params);
}

/** Returns the reason why the ACLs deny an action, if they do. */
export function usePermission(action: string, object?: string, role?: string): string | undefined {
  return useCall("permission", { action, object, role }).data ?? undefined;
}

function useRead<M extends keyof (Watches & Calls)>(
  method: M,
  params: Params<M>,
): Reloadable<Data<M>> {
  // Parameters are compared by value, so callers can pass object literals.
  const key = JSON.stringify([method, params]);
  const [answer, setAnswer] = useState<Remote<Data<M>> & { key: string }>({ key });
  const [attempt, reload] = useReducer((count: number) => count + 1, 0);

  useEffect(
    () =>
      connection.open(method, () => params, {
        onData: (data) => setAnswer({ key, data, updatedAt: Date.now() / 1000 }),
        onError: (error) =>
          setAnswer((old) => (old.key === key ? { ...old, error } : { key, error })),
      }),
    [key, attempt],
  );

  return answer.key === key ? { ...answer, reload } : { reload };
}
