import { formatDuration } from "../format";
import { useNow } from "../hooks/useNow";

interface SilenceProps {
  /** Time of the agent's last answer: Unix time in seconds, or an RFC 3339 timestamp. */
  since: number | string;
}

/** Shows a clause such as "10.0.0.21 has not answered for 4 s". */
export function Silence({ host, since }: SilenceProps & { host: string }) {
  return (
    <>
      {host} has not answered for <Duration since={since} />
    </>
  );
}

/** Shows the length of a silence after the name of a state. Shows nothing if the agent answers. */
export function SilentFor({ since }: { since?: SilenceProps["since"] | null }) {
  if (!since) return null;
  return (
    <span className="muted" title="Time since the agent's last answer">
      {" "}
      <Duration since={since} />
    </span>
  );
}

function Duration({ since }: SilenceProps) {
  const seconds = useNow() - (typeof since === "number" ? since : Date.parse(since) / 1000);
  // Within a notice, screen readers would otherwise announce every second.
  return <span aria-live="off">{formatDuration(seconds)}</span>;
}
