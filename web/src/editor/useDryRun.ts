import { useEffect, useState } from "react";
import { connectionStatus } from "../api/connection";
import type { AppDefaults } from "../api/protocol";
import { apply, Refusal } from "../apps/api";
import type { Apply } from "../apps/model";
import { errorMessage } from "../format";
import type { Preview } from "../harms/model";
import { useStore } from "../store";
import { withDefaults } from "./defaults";
import { locate, parse, type Problem } from "./document";

/** The pause in typing after which the text is checked. */
const DELAY_MS = 300;

export interface DryRun {
  /** The checked text, which lags behind the user's typing. */
  text: string;
  problems: Problem[];
  preview?: Preview;
  /** A refusal that concerns no field. */
  error?: string;
}

/** Lets the scheduler validate and plan `text`. The result is undefined until the first answer. */
export function useDryRun(
  text: string | undefined,
  mode: Apply["mode"],
  defaults?: AppDefaults,
): DryRun | undefined {
  const [result, setResult] = useState<DryRun>();
  const { state: connectionState } = useStore(connectionStatus);

  useEffect(() => {
    if (text === undefined) return setResult(undefined);
    let isCurrent = true;
    const timer = setTimeout(async () => {
      const answer = await dryRun(text, mode, defaults);
      if (isCurrent) setResult(answer);
    }, DELAY_MS);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [text, mode, defaults, connectionState]);

  return result;
}

async function dryRun(text: string, mode: Apply["mode"], defaults?: AppDefaults): Promise<DryRun> {
  const { definition, syntaxError } = parse(text);
  if (syntaxError) return { text, problems: [syntaxError] };
  try {
    const preview = await apply({
      definition: withDefaults(definition, defaults),
      mode,
      defaults: "mezzo",
      dryRun: true,
    });
    return { text, problems: [], preview };
  } catch (error) {
    const fields = error instanceof Refusal ? error.fields : [];
    const problems = fields.map(({ path, message }) => locate(text, path, message));
    return { text, problems, error: problems.length === 0 ? errorMessage(error) : undefined };
  }
}
