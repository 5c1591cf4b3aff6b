import type { ReactNode } from "react";
import "./Facts.css";

/** A list of labelled values. */
export function Facts({ children }: { children: ReactNode }) {
  return <dl className="facts">{children}</dl>;
}

/** Shows nothing if the value is missing. */
export function Fact({ label, children }: { label: string; children: ReactNode }) {
  if (!children && children !== 0) return null;
  return (
    <>
      <dt>{label}</dt>
      <dd>{children}</dd>
    </>
  );
}
