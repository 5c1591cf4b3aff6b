import { type SyntheticEvent, useState } from "react";
import { errorMessage } from "../format";

/** Runs `run` when a form is submitted. Unlike React's form actions, it keeps the input after a failure. */
export function useSubmit(run: (form: FormData) => Promise<unknown>) {
  const [isPending, setPending] = useState(false);
  const [error, setError] = useState<string>();

  async function onSubmit(event: SyntheticEvent<HTMLFormElement>) {
    event.preventDefault();
    event.stopPropagation();
    if (isPending) return;
    setPending(true);
    setError(undefined);
    try {
      await run(new FormData(event.currentTarget));
    } catch (failure) {
      setError(errorMessage(failure));
    } finally {
      setPending(false);
    }
  }

  return { onSubmit, isPending, error };
}
