import { type RefObject, useEffect, useEffectEvent, useReducer, useState } from "react";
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

  // `plan` may be a new function in each render, which must not plan the form again.
  const hasPlan = plan !== undefined;
  const planForm = useEffectEvent(() =>
    form.current?.matches(":valid") ? plan?.(new FormData(form.current)) : undefined,
  );

  useEffect(() => {
    let isCurrent = true;
    async function update() {
      const next: Answer = { edits };
      try {
        next.preview = await planForm();
      } catch (error) {
        next.error = errorMessage(error);
      }
      if (isCurrent) setAnswer(next);
    }

    const timer = setTimeout(update, edits === 0 || !hasPlan ? 0 : DELAY_MS);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [edits, hasPlan]);

  return {
    preview: answer?.preview ?? {},
    error: answer?.error,
    isLoading: hasPlan && answer?.edits !== edits,
    onEdit,
    setHarms: (harms: Harm[]) => setAnswer({ edits, preview: { ...answer?.preview, harms } }),
  };
}
