import type { ReactNode } from "react";
import { formatPercent } from "../format";
import "./Meter.css";

interface MeterProps {
  label: string;
  value: number;
  max: number;
  /** Text beside the bar; the percentage by default. */
  children?: ReactNode;
}

export function Meter({ label, value, max, children }: MeterProps) {
  const fraction = max > 0 ? Math.min(value / max, 1) : 0;
  return (
    <span className="meter">
      <span role="meter" aria-label={label} aria-valuenow={Math.round(fraction * 100)}>
        <span style={{ width: `${fraction * 100}%` }} />
      </span>
      {children ?? formatPercent(fraction)}
    </span>
  );
}
