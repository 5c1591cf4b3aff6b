import { connection } from "../api/connection";
import { type RequestError, RETRY_DELAY_MS } from "../api/multiplexer";
import type { ReadFile } from "../api/protocol";
import { decodeChunk, endOf } from "../files/bytes";
import { readRange } from "../files/read";
import { Excerpt } from "./Excerpt";
import { LINE_BYTES_MAX, wholeLines } from "./lines";
import type { LogSource, LogTask } from "./source";

/** Amount of earlier output that is read at first, and for each request for older lines. */
const PAGE_BYTES = 32 * 1024;

/** Follows the standard output or the standard error of a task. */
export class LogFile {
  excerpt = new Excerpt();
  /** The reason why no output arrives. */
  error?: string;
  hasAnswered = false;
  readonly source: LogSource;
  readonly #onChange: () => void;
  #firstOffset = -PAGE_BYTES;
  #cancel?: () => void;

  constructor(source: LogSource, onChange: () => void) {
    this.source = source;
    this.#onChange = onChange;
    this.resume();
  }

  get isPaused(): boolean {
    return !this.#cancel;
  }

  update(task: LogTask): void {
    this.source.task = task;
  }

  pause(): void {
    this.#cancel?.();
    this.#cancel = undefined;
  }

  resume(): void {
    // Evaluated again after each reconnect, so that no line is lost or repeated.
    const request = () => ({ ...this.#from(this.excerpt.end ?? this.#firstOffset), follow: true });
    this.#cancel ??= connection.open("readFile", request, {
      onData: (chunk) => {
        this.excerpt.append(decodeChunk(chunk), Date.now());
        this.#report();
      },
      onEnd: () => this.#report(),
      onError: (error) => this.#fail(error),
    });
  }

  /** Discards all lines and reads from `offset`, by default near the end. */
  restart(offset = -PAGE_BYTES): void {
    this.pause();
    this.excerpt = new Excerpt();
    this.hasAnswered = false;
    this.#firstOffset = offset;
    this.resume();
  }

  async loadOlder(count: number): Promise<void> {
    const { excerpt } = this;
    const { start } = excerpt;
    const length = Math.min(start, PAGE_BYTES);
    const bytes = await readRange({ ...this.#from(start - length), length });
    if (excerpt.start === start) excerpt.prepend(bytes, count);
  }

  /** Bisects the file on the agent for an offset shortly before the first line at `time`. */
  async offsetOf(time: number): Promise<number> {
    let low = 0;
    let high = endOf(await readRange({ ...this.#from(-1), length: 1 }));
    while (high - low > LINE_BYTES_MAX) {
      const middle = Math.floor((low + high) / 2);
      const { data, offset } = await readRange({
        ...this.#from(middle),
        length: 2 * LINE_BYTES_MAX,
      });
      const found = wholeLines(data, offset).find((line) => line.time)?.time ?? Infinity;
      if (found < time) low = middle;
      else high = middle;
    }
    return low;
  }

  #from(offset: number): ReadFile {
    const { task, stream } = this.source;
    return {
      frameworkId: task.frameworkId,
      taskId: task.taskId,
      path: stream,
      offset,
      withRotated: true,
    };
  }

  #fail({ status, message }: RequestError): void {
    // The agent has yet to create the file, or to report the task to a new leader.
    const isEarly = status === 404 && this.source.task.endedAt === null;
    if (isEarly) {
      const timer = setTimeout(() => {
        this.pause();
        this.resume();
      }, RETRY_DELAY_MS);
      this.#cancel = () => clearTimeout(timer);
    }
    this.#report(message);
  }

  #report(error?: string): void {
    this.error = error;
    this.hasAnswered = true;
    this.#onChange();
  }
}
