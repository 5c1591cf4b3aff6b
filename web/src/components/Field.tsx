import type { ReactNode } from "react";
import "./Field.css";

interface FieldProps {
  label: string;
  hint?: ReactNode;
  children: ReactNode;
}

/** Labels the form control in `children`. */
export function Field({ label, hint, children }: FieldProps) {
  return (
    <div className="field">
      <label>
        <span>{label}</span>
        {children}
      </label>
      {hint && <small>{hint}</small>}
    </div>
  );
}
