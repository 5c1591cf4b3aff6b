/** Asks the schedulers what a call to the master would do to their apps and services. */

import { RequestError } from "../api/multiplexer";
import { request } from "../apps/api";
import { errorMessage } from "../format";
import type { Action, Harm, Impact, Preview } from "./model";

const SCHEDULERS = [
  { framework: "marathon", title: "app scheduler", path: "/mezzo/v1/impact" },
  { framework: "services", title: "service scheduler", path: "/v1/impact" },
];

/** Asks all schedulers, or only the one with the name `framework`. Throws a scheduler's refusal. */
export async function impactOf(action: Action, framework?: string): Promise<Preview> {
  const asked = SCHEDULERS.filter((known) => (framework ?? known.framework) === known.framework);
  const answers = await Promise.all(asked.map((scheduler) => ask(scheduler, action)));
  const refusal = answers.find((answer) => answer.refusal)?.refusal;
  if (refusal) throw new Error(refusal);

  const stopped = answers.flatMap((answer) => answer.stopped ?? []);
  return {
    harms: answers.flatMap((answer) => answer.harms ?? []),
    effects: stopped.map(({ kind, name, instance, reason }) => {
      const subject = kind === "app" ? `${name}.${instance}` : `${instance} of ${name}`;
      return `${subject} cannot move: ${reason}`;
    }),
  };
}

/** A scheduler that does not answer is a harm. */
async function ask(
  { title, path }: (typeof SCHEDULERS)[number],
  action: Action,
): Promise<Partial<Impact>> {
  try {
    return await request<Impact>("POST", path, action);
  } catch (error) {
    if (error instanceof RequestError && error.code === "noScheduler") return {};
    const message = `the ${title} cannot report the harms of this change`;
    const remedy = errorMessage(error);
    const harm: Harm = { id: path, kind: "unchecked", name: title, message, remedy };
    return { harms: [harm] };
  }
}
