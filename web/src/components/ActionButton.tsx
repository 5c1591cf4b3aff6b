import { type ReactNode, useRef, useState } from "react";
import { Refusal } from "../apps/api";
import { type Harm, ownersOfLostData, unseen, withFlags } from "../harms/model";
import { PreviewList } from "../harms/PreviewList";
import { type Planner, usePreview } from "../harms/usePreview";
import { useSubmit } from "../hooks/useSubmit";
import { type Appearance, Button } from "./Button";
import { Command } from "./Copy";
import { Dialog } from "./Dialog";
import { Field } from "./Field";
import { Notice } from "./Notice";

interface ActionProps extends Appearance {
  label: string;
  /** Verb on the dialog's submit button; `label` by default. */
  submitLabel?: string;
  title: string;
  /** Asks the schedulers what the action would do. */
  plan?: Planner;
  /** Performs the action. If it throws, the dialog stays open and shows the error. */
  run: (form: FormData, confirmed: Harm[]) => Promise<unknown>;
  /** Text that the user must type to confirm an action that cannot be undone. */
  confirmText?: string;
  /** Equivalent `mezzo` command. */
  command?: string;
  /** Reason why the user may not perform the action. */
  denied?: string | null;
  /** Description of the consequences, and form fields. */
  children?: ReactNode;
}

/** A button that asks for confirmation and input before it changes the cluster. */
export function ActionButton(props: ActionProps) {
  const { label, variant, icon, denied } = props;
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <Button variant={variant} icon={icon} denied={denied} onClick={() => setOpen(true)}>
        {label}
      </Button>
      {isOpen && <ActionDialog {...props} onClose={() => setOpen(false)} />}
    </>
  );
}

function ActionDialog(props: ActionProps & { onClose: () => void }) {
  const { label, title, variant, plan, run, command, children, onClose } = props;
  const formRef = useRef<HTMLFormElement>(null);
  const { preview, isLoading, onEdit, setHarms, ...planning } = usePreview(formRef, plan);
  const { harms = [] } = preview;

  const [typed, setTyped] = useState("");
  const [accepted, setAccepted] = useState<Harm[]>([]);
  const confirmText = props.confirmText || ownersOfLostData(harms);
  const needsAcceptance = !confirmText && harms.some(({ impliedBy }) => impliedBy !== "request");
  const hasAccepted = unseen(harms, accepted).length === 0;

  function askAgain(latest: Harm[]): never {
    setHarms(latest);
    setTyped("");
    throw new Error("Nothing was changed. Check the harms, and confirm again.");
  }

  async function submit(form: FormData) {
    // The master knows no harms, so its calls need this last look.
    const latest = (await plan?.(form))?.harms ?? [];
    if (unseen(latest, harms).length > 0) askAgain(latest);

    try {
      await run(form, harms);
    } catch (error) {
      if (error instanceof Refusal && error.harms.length > 0) askAgain([...harms, ...error.harms]);
      throw error;
    }
    onClose();
  }

  const { onSubmit, isPending, error = planning.error } = useSubmit(submit);
  const isConfirmed = (!confirmText || typed === confirmText) && (!needsAcceptance || hasAccepted);
  return (
    <Dialog title={title} onClose={onClose}>
      <form ref={formRef} className="stack" onSubmit={onSubmit} aria-busy={isLoading}>
        <div style={{ display: "contents" }} onChange={onEdit}>
          {children}
        </div>
        <PreviewList preview={preview} />
        {confirmText && (
          <Field label={`Type “${confirmText}” to confirm`}>
            <input value={typed} onChange={(event) => setTyped(event.target.value)} />
          </Field>
        )}
        {needsAcceptance && (
          <label className="row">
            <input
              type="checkbox"
              checked={hasAccepted}
              onChange={({ target }) => setAccepted(target.checked ? harms : [])}
            />
            Accept this harm
          </label>
        )}
        {command && <Command text={withFlags(command, harms)} />}
        {error && <Notice tone="bad">{error}</Notice>}
        <footer className="row">
          <Button onClick={onClose}>Cancel</Button>
          <Button
            type="submit"
            variant={variant === "danger" || harms.length > 0 ? "danger" : "primary"}
            disabled={isPending || isLoading || !isConfirmed}
          >
            {props.submitLabel ?? label}
          </Button>
        </footer>
      </form>
    </Dialog>
  );
}
