/** The common layout of all answers to "Why does it not run?". */

import { RefreshCw } from "lucide-react";
import type { ReactNode } from "react";
import type { Reloadable } from "../api/hooks";
import { IconButton } from "../components/Button";
import { Card } from "../components/Card";
import { Loaded } from "../components/Loaded";
import { Time } from "../components/Time";
import { formatCount, formatNumber } from "../format";
import "./Answer.css";

export const QUESTION = "Why does it not run?";
const NAMES_MAX = 3;

interface AnswerProps<T> {
  title?: string;
  remote: Reloadable<T>;
  children: (data: T) => ReactNode;
}

/** Shows an answer with its age. Answers are not live, because they may scan all agents. */
export function Answer<T>({ title = QUESTION, remote, children }: AnswerProps<T>) {
  const actions = (
    <>
      {remote.updatedAt && (
        <span className="muted">
          Checked <Time at={remote.updatedAt} />
        </span>
      )}
      <IconButton icon={RefreshCw} label="Check again" onClick={remote.reload} />
    </>
  );
  return (
    <Card title={title} actions={actions}>
      <div className="answer stack">
        <Loaded remote={remote}>{children}</Loaded>
      </div>
    </Card>
  );
}

export interface Reason {
  cause: string;
  remedy?: string;
  /** Number of agents with this reason. */
  count: number;
  /** Names of some of these agents. */
  hosts: string[];
}

export function Reasons({ reasons }: { reasons: Reason[] }) {
  if (reasons.length === 0) return null;
  return (
    <ul className="reasons">
      {reasons
        .toSorted((left, right) => right.count - left.count)
        .map((reason) => (
          <ReasonItem key={reason.cause} {...reason} />
        ))}
    </ul>
  );
}

function ReasonItem({ cause, remedy, count, hosts }: Reason) {
  const named = hosts.slice(0, NAMES_MAX);
  return (
    <li>
      <div>
        <strong>{cause}</strong>
        <p className="muted">{remedy}</p>
      </div>
      <div>
        {formatCount(count, "agent")}
        <p className="muted">
          {named.join(", ")}
          {count > named.length && ` and ${formatNumber(count - named.length)} more`}
        </p>
      </div>
    </li>
  );
}
