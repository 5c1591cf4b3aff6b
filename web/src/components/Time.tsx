import { formatDuration } from "../format";
import { useNow } from "../hooks/useNow";

const LOCAL = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });
/** Differences below this many seconds may be due to the browser's clock. */
const CLOCK_TOLERANCE = 5;

interface TimeProps {
  /** Unix time in seconds, or an RFC 3339 timestamp. */
  at: number | string;
  /** Shows the local time instead of the distance from now. */
  absolute?: boolean;
}

/** Shows a time, with UTC on hover. */
export function Time({ at, absolute }: TimeProps) {
  const now = useNow();
  const date = new Date(typeof at === "number" ? at * 1000 : at);
  if (Number.isNaN(date.getTime())) return null;
  const local = LOCAL.format(date);
  const utc = date.toISOString();
  return (
    <time dateTime={utc} title={`${local}\n${utc}`}>
      {absolute ? local : formatAge(now - date.getTime() / 1000)}
    </time>
  );
}

function formatAge(seconds: number): string {
  if (Math.abs(seconds) < CLOCK_TOLERANCE) return "just now";
  return seconds > 0 ? `${formatDuration(seconds)} ago` : `in ${formatDuration(-seconds)}`;
}
