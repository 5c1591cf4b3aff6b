import type { LogStream, TaskRow } from "../api/protocol";

export const STREAMS: LogStream[] = ["stdout", "stderr"];

export interface LogTask extends TaskRow {
  /** Tells the task's lines from the lines of other tasks. */
  label?: string;
}

export interface LogQuery {
  /** A regular expression, which the agents apply. */
  pattern?: string;
  stream?: LogStream;
  /** The time at which reading begins, in Unix milliseconds. By default it begins at the end. */
  time?: number;
}

/** Returns the pattern that matches a text in any case. */
export function patternOf(text: string): string {
  return text && `(?i)${text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")}`;
}
