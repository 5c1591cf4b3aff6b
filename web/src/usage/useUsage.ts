import { useEffect, useState } from "react";
import { connection } from "../api/connection";
import type { RequestError } from "../api/multiplexer";
import type { UsageFilter } from "../api/protocol";
import { type Series, withReply } from "./series";

interface AgentUsage {
  agentId: string;
  series: Series[];
  error?: RequestError;
}

/** Follows the usage of containers. Returns an entry for each filter that has an answer. */
export function useUsage(filters: UsageFilter[]): AgentUsage[] {
  const [answers, setAnswers] = useState(new Map<string, AgentUsage>());
  const keys = filters.map((filter) => JSON.stringify(filter));

  useEffect(() => {
    setAnswers((old) => new Map([...old].filter(([key]) => keys.includes(key))));
    const cancellations = filters.map((filter) =>
      follow(filter, (usage) =>
        setAnswers((old) => new Map(old).set(JSON.stringify(filter), usage)),
      ),
    );
    return () => cancellations.forEach((cancel) => cancel());
  }, [keys.join()]);

  return keys.flatMap((key) => answers.get(key) ?? []);
}

function follow(filter: UsageFilter, onChange: (usage: AgentUsage) => void): () => void {
  const { agentId } = filter;
  let known = new Map<string, Series>();
  let series: Series[] = [];

  // Each attempt begins with the agent's whole history.
  function startAttempt() {
    known = new Map();
    return filter;
  }

  return connection.open("usageHistory", startAttempt, {
    onData(reply) {
      known = withReply(known, reply, Date.now() / 1000);
      series = [...known.values()];
      onChange({ agentId, series });
    },
    onError: (error) => onChange({ agentId, series, error }),
  });
}
