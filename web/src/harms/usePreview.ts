import { type RefObject, useEffect, useReducer, useState } from "react";
import { errorMessage } from "../format";
import type { Harm, Preview } from "./model";

/** The pause in typing after which the form is planned again. */
const DELAY_MS = 200;

export type Planner = (form: FormData) => Promise<Preview | undefined>;

interface Answer {
  /** The number of edits that the form had when it was planned. */
  edits: number;
  preview?: Preview;
  error?: string;
}

/** Keeps the plan of a form current. The caller reports each edit of the form. */
export function usePreview(form: RefObject<HTMLFormElement | null>, plan?: Planner) {
  const [edits, onEdit] = useReducer((count: number) => count + 1, 0);
  const [answer, setAnswer] = useState<Answer>();

  useEffect(() => {
    let isCurrent = true;
    async function update() {
      const next: Answer = { edits };
      try {
        if (form.current?.matches(":valid"))
          next.preview = await plan?.(new FormData(form.current));
      } catch (error) {
        next.error = errorMessage(error);
      }
      if (isCurrent) setAnswer(next);
    }

    const timer = setTimeout(update, edits === 0 || !plan ? 0 : DELAY_MS);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [edits]);

  return {
    preview: answer?.preview ?? {},
    error: answer?.error,
    isLoading: plan !== undefined && answer?.edits !== edits,
    onEdit,
    setHarms: (harms: Harm[]) => setAnswer({ edits, preview: { ...answer?.preview, harms } }),
  };
}
