import { type ReactNode, useState } from "react";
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
  /** Performs the action. If it throws, the dialog stays open and shows the error. */
  run: (form: FormData) => Promise<unknown>;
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
  const { label, title, variant, run, confirmText = "", command, children, onClose } = props;
  const [typed, setTyped] = useState("");
  const { onSubmit, isPending, error } = useSubmit((form) => run(form).then(onClose));
  return (
    <Dialog title={title} onClose={onClose}>
      <form className="stack" onSubmit={onSubmit}>
        {children}
        {confirmText && (
          <Field label={`Type “${confirmText}” to confirm`}>
            <input value={typed} onChange={(event) => setTyped(event.target.value)} />
          </Field>
        )}
        {command && <Command text={command} />}
        {error && <Notice tone="bad">{error}</Notice>}
        <footer className="row">
          <Button onClick={onClose}>Cancel</Button>
          <Button
            type="submit"
            variant={variant === "danger" ? "danger" : "primary"}
            disabled={isPending || typed !== confirmText}
          >
            {props.submitLabel ?? label}
          </Button>
        </footer>
      </form>
    </Dialog>
  );
}
