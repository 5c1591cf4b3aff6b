import { X } from "lucide-react";
import { type ReactNode, useLayoutEffect, useRef } from "react";
import { createPortal } from "react-dom";
import { IconButton } from "./Button";
import "./Dialog.css";

interface DialogProps {
  title: string;
  onClose: () => void;
  children: ReactNode;
}

/** A modal dialog that is open for as long as it is rendered. */
export function Dialog({ title, onClose, children }: DialogProps) {
  const ref = useRef<HTMLDialogElement>(null);

  useLayoutEffect(() => {
    const dialog = ref.current;
    dialog?.showModal();
    // Closing returns the focus to the element that opened the dialog.
    return () => dialog?.close();
  }, []);

  return createPortal(
    <dialog ref={ref} className="dialog" aria-label={title} closedby="any" onCancel={onClose}>
      <h2>{title}</h2>
      {children}
      <IconButton icon={X} label="Close" onClick={onClose} />
    </dialog>,
    document.body,
  );
}
