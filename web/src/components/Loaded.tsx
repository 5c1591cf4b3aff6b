import type { ReactNode } from "react";
import type { Remote } from "../api/hooks";
import { Notice } from "./Notice";
import { Failure, Loading } from "./Placeholder";

interface LoadedProps<T> {
  remote: Remote<T>;
  children: (data: T) => ReactNode;
}

/** Shows a value from the master, or the reason why it is missing or out of date. */
export function Loaded<T>({ remote: { data, error }, children }: LoadedProps<T>) {
  if (data === undefined) return error ? <Failure>{error.message}</Failure> : <Loading />;
  return (
    <>
      {error && <Notice tone="warning">This view is out of date: {error.message}</Notice>}
      {children(data)}
    </>
  );
}
