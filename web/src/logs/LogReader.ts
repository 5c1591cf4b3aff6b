import { type Multiplexer, type RequestError, RETRY_DELAY_MS } from "../api/multiplexer";
import type { LogPage, LogRequest } from "../api/protocol";
import { Excerpt } from "./Excerpt";
import type { LogQuery, LogTask } from "./source";

/** Time by which a task's lines may lie outside the period that the master reports for the task. */
const CLOCK_TOLERANCE_MS = 60_000;

export type Direction = "older" | "newer";

/** Fills the excerpt of one task, with at most one request in each direction. */
export class LogReader {
  task: LogTask;
  readonly excerpt: Excerpt;
  /** The reason why no output arrives. */
  error?: RequestError;
  /** True while the position of the query's time is unknown. */
  #mustSeek = false;
  /** True if the task can write nothing after the output that the agent has reported. */
  #isComplete: boolean;
  readonly #query: LogQuery;
  readonly #connection: Multiplexer;
  readonly #onChange: () => void;
  readonly #cancel: Partial<Record<Direction, () => void>> = {};

  constructor(task: LogTask, query: LogQuery, connection: Multiplexer, onChange: () => void) {
    this.task = task;
    this.#isComplete = task.endedAt !== null;
    this.#query = query;
    this.#connection = connection;
    this.#onChange = onChange;

    // These bounds spare the requests for a task until the view reaches its period.
    const start = (task.startedAt ?? 0) * 1000 - CLOCK_TOLERANCE_MS;
    const end = (task.endedAt ?? Infinity) * 1000 + CLOCK_TOLERANCE_MS;
    const { time = Infinity } = query;
    const closed = { rank: -Infinity, hasMore: false };
    if (time >= end) {
      this.excerpt = new Excerpt({ rank: end, hasMore: true }, closed);
    } else if (time <= start) {
      this.excerpt = new Excerpt(closed, { rank: start, hasMore: true });
    } else {
      this.excerpt = new Excerpt({ rank: time, hasMore: true }, { rank: time, hasMore: true });
      this.#mustSeek = true;
    }
  }

  /** Requests the next page, unless a request in this direction is open. */
  read(direction: Direction): void {
    const { excerpt } = this;
    if (this.#mustSeek) {
      this.#seek();
    } else if (direction === "older") {
      const range = () => ({ end: excerpt.older.position, backward: true });
      this.#open("older", "readLog", range, (page) => excerpt.prepend(page, Date.now()));
    } else {
      this.#readForward("readLog");
    }
  }

  /** Receives new output, if the excerpt reaches the end of a running task's output. */
  follow(): void {
    const { position, hasMore } = this.excerpt.newer;
    if (position && !hasMore && !this.#isComplete) this.#readForward("followLog");
  }

  /** Ends {@link follow}. Later output counts as unread. */
  pause(): void {
    if (this.#isComplete || this.excerpt.newer.hasMore) return;
    this.cancel("newer");
    this.excerpt.newer.hasMore = true;
  }

  cancel(direction: Direction): void {
    this.#cancel[direction]?.();
    delete this.#cancel[direction];
    this.error = undefined;
  }

  #seek(): void {
    const range = () => ({ since: this.#query.time, backward: true, pattern: "" });
    this.#open("older", "readLog", range, ({ start }) => {
      this.excerpt.older.position = start;
      this.excerpt.newer.position = start;
      this.#mustSeek = false;
    });
  }

  #readForward(method: "readLog" | "followLog"): void {
    const range = () => ({ start: this.excerpt.newer.position });
    this.#open("newer", method, range, (page) => this.excerpt.append(page, Date.now()));
  }

  #open(
    direction: Direction,
    method: "readLog" | "followLog",
    range: () => Partial<LogRequest>,
    onPage: (page: LogPage) => void,
  ): void {
    const { frameworkId, taskId } = this.task;
    const { pattern, stream } = this.#query;
    // Evaluated again after each reconnect, so that no line is lost or repeated.
    const request = () => ({ frameworkId, taskId, pattern, stream, ...range() });

    this.#cancel[direction] ??= this.#connection.open(method, request, {
      onData: (page) => {
        onPage(page);
        this.#report();
      },
      onEnd: () => {
        delete this.#cancel[direction];
        if (method === "followLog") this.#isComplete = true;
        this.#report();
      },
      onError: (error) => {
        // The agent has yet to create the sandbox, or to report the task to a new leader.
        if (error.status === 404 && this.task.endedAt === null) {
          const timer = setTimeout(() => {
            delete this.#cancel[direction];
            this.#open(direction, method, range, onPage);
          }, RETRY_DELAY_MS);
          this.#cancel[direction] = () => clearTimeout(timer);
        }
        this.#report(error);
      },
    });
  }

  #report(error?: RequestError): void {
    this.error = error;
    this.#onChange();
  }
}
