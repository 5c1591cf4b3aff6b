import type { ReactNode } from "react";
import { type Tone, ToneIcon } from "./Badge";
import "./Notice.css";

/** A message that screen readers announce when it appears. */
export function Notice({ tone, children }: { tone: Tone; children: ReactNode }) {
  return (
    <div className="notice" data-tone={tone} role={tone === "bad" ? "alert" : "status"}>
      <ToneIcon tone={tone} />
      <div>{children}</div>
    </div>
  );
}
