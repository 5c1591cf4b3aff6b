/** Splits the bytes of a log into lines. */

import { plainText } from "./ansi";

/** Longer lines are broken, so that the number of lines limits the memory. */
export const LINE_BYTES_MAX = 4096;
/** A time that comes later in a line is probably part of the message. */
const TIME_COLUMN_MAX = 100;
const NEWLINE = 0x0a;

/** RFC 3339 and its relatives: `2026-03-01T12:00:00.5Z`, `2026/03/01 12:00:00`. */
const ISO_TIME = /(\d{4})[-/](\d\d)[-/](\d\d)[T ](\d\d:\d\d:\d\d)(?:[.,](\d+))? ?([+-]\d\d:?\d\d)?/;
/** The access logs of web servers: `01/Mar/2026:12:00:00 +0000`. */
const COMMON_LOG_TIME = /(\d\d)\/(\w{3})\/(\d{4}):(\d\d:\d\d:\d\d [+-]\d{4})/;

const decoder = new TextDecoder();

export interface Line {
  /** Position of the line's first byte in the file. */
  offset: number;
  /** The line with its control sequences. */
  raw: string;
  text: string;
  /** The time that the line itself states, in Unix milliseconds. Agents record no times. */
  time: number | undefined;
}

/** Returns the lines of `data`, which starts at `offset`. The last line may be incomplete. */
export function splitLines(data: Uint8Array, offset: number): Line[] {
  const lines: Line[] = [];
  for (let start = 0, end; start < data.length; start = end) {
    end = start + lineLength(data.subarray(start, start + LINE_BYTES_MAX + 1));
    const whole = decoder.decode(data.subarray(start, end)).trimEnd();
    // Progress bars overwrite their line after a carriage return.
    const raw = whole.slice(whole.lastIndexOf("\r") + 1);
    const text = plainText(raw);
    lines.push({ offset: offset + start, raw, text, time: statedTime(text) });
  }
  return lines;
}

/** Like {@link splitLines}, for data that may start in the middle of a line. Omits that line. */
export function wholeLines(data: Uint8Array, offset: number): Line[] {
  const lines = splitLines(data, offset);
  return offset > 0 && lines.length > 1 ? lines.slice(1) : lines;
}

function lineLength(data: Uint8Array): number {
  const length = data.indexOf(NEWLINE) + 1;
  if (length > 0 || data.length <= LINE_BYTES_MAX) return length || data.length;
  const characterStart = data.findLastIndex((byte) => (byte & 0xc0) !== 0x80);
  return Math.max(characterStart, LINE_BYTES_MAX - 3);
}

/** A time without a zone counts as UTC, which is the zone of most containers. */
function statedTime(text: string): number | undefined {
  const start = text.slice(0, TIME_COLUMN_MAX);
  const iso = ISO_TIME.exec(start);
  if (iso) {
    const [, year, month, day, clock, fraction = "0", zone = "Z"] = iso;
    return Date.parse(`${year}-${month}-${day}T${clock}.${fraction}${zone}`) || undefined;
  }
  const common = COMMON_LOG_TIME.exec(start);
  return (common && Date.parse(common.slice(1).join(" "))) || undefined;
}
