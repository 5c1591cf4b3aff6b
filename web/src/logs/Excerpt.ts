import type { LogPage, LogPosition, LogStream } from "../api/protocol";
import { formatBytes } from "../format";
import { splitLines } from "./lines";

/** The period that a page without times is assumed to cover, so that such tasks take turns. */
const UNTIMED_PAGE_MS = 60_000;

export interface Line {
  key: number;
  /** The line with its control sequences. */
  raw: string;
  stream: LogStream;
  /** Unix milliseconds. Null if the agent has recorded no time. */
  time: number | null;
  /** The time by which lines are merged. It never decreases within a task, even if a clock does. */
  rank: number;
}

/** One end of an excerpt. */
export interface Edge {
  /** Unknown until the agent has answered. */
  position?: LogPosition;
  /** The nearest rank that a line beyond this end can have. */
  rank: number;
  hasMore: boolean;
}

/** The lines of one page. Only the ends of a page are positions at which reading can resume. */
interface Block {
  lines: Line[];
  before: Edge;
  after: Edge;
}

/** Consecutive lines of one task. The excerpt can grow and shrink at both ends. */
export class Excerpt {
  static #nextKey = 0;
  older: Edge;
  newer: Edge;
  readonly #blocks: Block[] = [];

  constructor(older: Edge, newer: Edge) {
    this.older = older;
    this.newer = newer;
  }

  get lines(): Line[] {
    return this.#blocks.flatMap((block) => block.lines);
  }

  /** Adds a page that was read backward from {@link older}. */
  prepend(page: LogPage, now: number): void {
    const lines = Excerpt.#linesOf(page.chunks.toReversed());
    let { rank } = this.older;
    for (const line of lines.toReversed()) {
      rank = Math.min(rank, line.time ?? now);
      line.rank = rank;
    }
    if (lines[0]?.time === null) rank -= UNTIMED_PAGE_MS;

    this.#blocks.unshift(...blockOf(lines, page.end, this.older.position ?? page.newest));
    this.older = { position: page.end, rank, hasMore: !isLast(page) };
    this.newer.position ??= page.newest;
    this.newer.rank = Math.max(this.newer.rank, lines.at(-1)?.rank ?? -Infinity);
  }

  /** Adds a page that was read forward from {@link newer}. */
  append(page: LogPage, now: number): void {
    const lines = Excerpt.#linesOf([...gapOf(page), ...page.chunks]);
    let { rank } = this.newer;
    for (const line of lines) {
      rank = Math.max(rank, line.time ?? now);
      line.rank = rank;
    }

    this.#blocks.push(...blockOf(lines, this.newer.position, page.start));
    this.newer = { position: page.start, rank, hasMore: this.newer.hasMore && !isLast(page) };
  }

  /** Drops the oldest pages that have only unwanted lines. Returns false if there is no such page. */
  dropOldest(unwanted: Set<Line>): boolean {
    const count = countUnwanted(this.#blocks, unwanted);
    this.older = this.#blocks.splice(0, count).at(-1)?.after ?? this.older;
    return count > 0;
  }

  /** Like {@link dropOldest}, at the other end. */
  dropNewest(unwanted: Set<Line>): boolean {
    const count = countUnwanted(this.#blocks.toReversed(), unwanted);
    this.newer = this.#blocks.splice(this.#blocks.length - count)[0]?.before ?? this.newer;
    return count > 0;
  }

  static #linesOf(chunks: LogPage["chunks"]): Line[] {
    return chunks.flatMap(({ text, stream, time }) =>
      splitLines(text).map((raw) => ({ key: Excerpt.#nextKey++, raw, stream, time, rank: 0 })),
    );
  }
}

function isLast({ start, end }: LogPage): boolean {
  return start.stdout === end.stdout && start.stderr === end.stderr;
}

function blockOf(lines: Line[], start: LogPosition | undefined, end: LogPosition): Block[] {
  const first = lines[0];
  const last = lines.at(-1);
  if (!first || !last) return [];

  const before = { position: start, rank: first.rank, hasMore: true };
  return [{ lines, before, after: { position: end, rank: last.rank, hasMore: true } }];
}

function countUnwanted(blocks: Block[], unwanted: Set<Line>): number {
  const index = blocks.findIndex(({ lines }) => lines.some((line) => !unwanted.has(line)));
  return index < 0 ? blocks.length : index;
}

function gapOf({ deletedBytes, chunks: [next] }: LogPage): LogPage["chunks"] {
  if (deletedBytes === 0 || !next) return [];
  return [{ ...next, text: `[${formatBytes(deletedBytes)} of output were rotated away]` }];
}
