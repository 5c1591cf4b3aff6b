import type { ReactNode } from "react";
import "./Stats.css";

/** A strip of key figures. */
export function Stats({ children }: { children: ReactNode }) {
  return <dl className="stats">{children}</dl>;
}

interface StatProps {
  label: string;
  detail?: ReactNode;
  children: ReactNode;
}

export function Stat({ label, detail, children }: StatProps) {
  return (
    <div>
      <dt className="muted">{label}</dt>
      <dd className="figure">{children}</dd>
      {detail && <dd className="stat-detail">{detail}</dd>}
    </div>
  );
}
