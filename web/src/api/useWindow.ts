import { useEffect, useState } from "react";
import { connection } from "./connection";
import type { Remote } from "./hooks";
import type { Rows, Table, WindowQuery, WindowUpdate } from "./protocol";
import { applyUpdate, type ListWindow } from "./window";

/** Follows a part of a list. After a change of `query`, the old rows stay until the new rows arrive. */
export function useWindow<T extends Table>(query: WindowQuery<T>): Remote<ListWindow<Rows[T]>> {
  const [remote, setRemote] = useState<Remote<ListWindow<Rows[T]>>>({});
  const queryKey = JSON.stringify(query);

  useEffect(() => {
    let rows: Rows[T][] = [];
    return connection.open("window", () => query, {
      onData(update) {
        const { total, sortable } = update;
        rows = applyUpdate(rows, update as WindowUpdate<Rows[T]>);
        setRemote({ data: { queryKey, first: query.first, rows, total, sortable } });
      },
      onError: (error) => setRemote({ error }),
    });
  }, [queryKey]);

  return remote;
}
