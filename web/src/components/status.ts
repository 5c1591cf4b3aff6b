/** The states of a table's rows, and the problems behind them. */

import { formatList } from "../format";
import type { Tone } from "./Badge";
import type { StateWord } from "./stateWords";

const URGENCY: Tone[] = ["bad", "warning", "busy", "idle", "good"];

export interface Status {
  tone: Tone;
  label: StateWord;
}

export interface Problem {
  tone: Tone;
  subject: string;
  /** The cause and the next step. */
  text: string;
}

export function worstFirst<T>(items: T[], statusOf: (item: T) => { tone: Tone }): T[] {
  const rank = (item: T) => URGENCY.indexOf(statusOf(item).tone);
  return items.toSorted((left, right) => rank(left) - rank(right));
}

/** Returns one problem for each text, because one cause often affects all rows. */
export function mergeProblems(problems: Problem[]): Problem[] {
  const merged = new Map<string, { tone: Tone; subjects: Set<string> }>();
  for (const { tone, subject, text } of worstFirst(problems, (problem) => problem)) {
    const group = merged.get(text) ?? { tone, subjects: new Set() };
    merged.set(text, group);
    group.subjects.add(subject);
  }
  return Array.from(merged, ([text, { tone, subjects }]) => ({
    tone,
    subject: formatList([...subjects]),
    text,
  }));
}
