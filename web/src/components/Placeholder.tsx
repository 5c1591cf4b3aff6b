/** Stand-ins for content that is empty, still loading, or unavailable. */

import { CircleAlert, Inbox, type LucideIcon } from "lucide-react";
import type { ReactNode } from "react";
import { Command } from "./Copy";
import "./Placeholder.css";

interface EmptyProps {
  title: string;
  icon?: LucideIcon;
  /** Command that creates the first item. */
  command?: string;
  children?: ReactNode;
}

export function Empty({ title, icon: Icon = Inbox, command, children }: EmptyProps) {
  return (
    <div className="placeholder">
      <Icon />
      <strong>{title}</strong>
      {children && <div className="muted">{children}</div>}
      {command && <Command text={command} />}
    </div>
  );
}

export function Failure({
  title = "Could not load this view",
  children,
}: {
  title?: string;
  children: ReactNode;
}) {
  return (
    <div role="alert">
      <Empty title={title} icon={CircleAlert}>
        {children}
      </Empty>
    </div>
  );
}

export function Loading() {
  return (
    <div className="skeleton" role="status" aria-label="Loading">
      <span />
      <span />
      <span />
    </div>
  );
}
