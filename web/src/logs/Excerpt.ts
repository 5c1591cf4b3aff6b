import { type Bytes, endOf, join } from "../files/bytes";
import { formatBytes } from "../format";
import { type Line, splitLines, wholeLines } from "./lines";

export interface RankedLine extends Line {
  /** Position among the lines of other files: the stated time, or else the time of arrival. */
  rank: number;
}

/** Consecutive lines of one file. The excerpt can grow and shrink at both ends. */
export class Excerpt {
  lines: RankedLine[] = [];
  /** The bytes of the last line, which the next chunk may continue. */
  #tail?: Bytes;
  /** Offset before which rotation is known to have deleted everything. */
  #oldest = 0;

  get start(): number {
    return this.lines[0]?.offset ?? 0;
  }

  /** The offset at which reading continues; unknown before the first chunk. */
  get end(): number | undefined {
    return this.#tail && endOf(this.#tail);
  }

  get hasOlder(): boolean {
    return this.start > this.#oldest;
  }

  append(chunk: Bytes, now: number): void {
    if (chunk.data.length === 0) return;
    const { end } = this;
    const { data, offset } = join(this.#tail, chunk);
    const added = (end === undefined ? wholeLines : splitLines)(data, offset);
    const lastOffset = added.at(-1)?.offset ?? offset;
    this.#tail = { offset: lastOffset, data: data.slice(lastOffset - offset) };

    const last = this.lines.at(-1);
    if (end === undefined || chunk.offset < end) this.lines = [];
    else if (chunk.offset > end) added.unshift(gap(end, chunk.offset));
    else if (last?.offset === offset) Object.assign(last, added.shift());
    this.lines = this.lines.concat(ranked(added, last?.rank ?? 0, now));
  }

  /** Adds at most `count` lines from bytes that end at {@link start}. */
  prepend({ data, offset }: Bytes, count: number): void {
    const older = wholeLines(data, offset).filter((line) => line.offset < this.start);
    if (older.length === 0) this.#oldest = this.start;
    this.lines = ranked(older.slice(-count), 0, this.lines[0]?.rank ?? 0).concat(this.lines);
  }

  keepNewest(count: number): void {
    this.lines = this.lines.slice(-count);
  }

  keepOldest(count: number): void {
    const [firstDropped] = this.lines.splice(count);
    if (firstDropped) this.#tail = { offset: firstDropped.offset, data: new Uint8Array() };
  }
}

/** Ranks never decrease, so that merging keeps the order within each file. */
function ranked(lines: Line[], lowest: number, highest: number): RankedLine[] {
  let rank = Math.max(lowest, lines.find((line) => line.time)?.time ?? highest);
  return lines.map((line) => {
    rank = Math.max(lowest, Math.min(highest, Math.max(rank, line.time ?? rank)));
    return { ...line, rank };
  });
}

function gap(from: number, to: number): Line {
  const text = `[${formatBytes(to - from)} of output were rotated away]`;
  return { offset: from, raw: text, text, time: undefined };
}
