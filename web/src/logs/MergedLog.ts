import type { Multiplexer, RequestError } from "../api/multiplexer";
import { Store } from "../store";
import type { Line } from "./Excerpt";
import { type Direction, LogReader } from "./LogReader";
import type { LogQuery, LogTask } from "./source";

/** Number of lines in the view. Each task holds up to a page more at each end. */
export const LINES_MAX = 10_000;
/** Number of lines that the view has at first, and that each request for more lines adds. */
export const LINES_PER_LOAD = 500;
/** Number of tasks that are read at once. Each read costs the master a connection to an agent. */
const READERS_MAX = 8;
const UPDATE_INTERVAL_MS = 50;

export interface LogEntry {
  line: Line;
  task: LogTask;
}

export interface LogFailure {
  task: LogTask;
  error: RequestError;
}

export interface LogState {
  entries: LogEntry[];
  isFollowing: boolean;
  isLoading: boolean;
  hasOlder: boolean;
  hasNewer: boolean;
  failures: LogFailure[];
}

/**
 * The lines of several tasks in the order of their times.
 *
 * The view is a period, and widens only as far as every task has been read. Otherwise the old lines
 * of a quiet task would suggest that a busy task had written nothing at that time.
 */
export class MergedLog {
  readonly state: Store<LogState>;
  readonly #readers = new Map<string, LogReader>();
  readonly #query: LogQuery;
  readonly #connection: Multiplexer;
  /** The lowest rank in the view. */
  #from: number;
  /** The highest rank in the view. */
  #to: number;
  /** The directions in which the view has yet to widen, one after the other. */
  readonly #loads: Direction[];
  /** Number of lines in the view at which the current load ends. */
  #goal = LINES_PER_LOAD;
  #isFollowing: boolean;
  #timer?: ReturnType<typeof setTimeout>;

  constructor(query: LogQuery, connection: Multiplexer) {
    this.#query = query;
    this.#connection = connection;
    this.#from = query.time ?? Date.now();
    this.#to = query.time ?? Infinity;
    this.#isFollowing = query.time === undefined;
    this.#loads = this.#isFollowing ? ["older"] : ["newer", "older"];
    this.state = new Store(this.#snapshot([]));
  }

  /** Tasks that stay in the list keep their lines. */
  setTasks(tasks: LogTask[]): void {
    const keys = new Set(tasks.map(({ key }) => key));
    for (const key of this.#readers.keys()) if (!keys.has(key)) this.#remove(key);

    const onChange = () => this.#scheduleUpdate();
    for (const task of tasks) {
      const reader = this.#readers.get(task.key);
      if (reader) reader.task = task;
      else
        this.#readers.set(task.key, new LogReader(task, this.#query, this.#connection, onChange));
    }
    this.#scheduleUpdate();
  }

  /** Ends all requests. */
  close(): void {
    for (const key of this.#readers.keys()) this.#remove(key);
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }

  setFollowing(isFollowing: boolean): void {
    if (isFollowing === this.#isFollowing) return;
    this.#isFollowing = isFollowing;
    this.#update();
  }

  load(direction: Direction): void {
    if (this.#loads.length > 0) return;
    this.#isFollowing = false;
    this.#loads.push(direction);
    // Lines that are added during a scroll event would make the list return to its old position.
    this.#scheduleUpdate();
  }

  #remove(key: string): void {
    this.#readers.get(key)?.cancel("older");
    this.#readers.get(key)?.cancel("newer");
    this.#readers.delete(key);
  }

  #scheduleUpdate(): void {
    this.#timer ??= setTimeout(() => {
      this.#timer = undefined;
      this.#update();
    }, UPDATE_INTERVAL_MS);
  }

  #update(): void {
    const [load] = this.#loads;
    const isWidening = load !== undefined && !this.#widen(load, this.#goal);
    if (load && !isWidening) {
      this.#loads.shift();
      this.#scheduleUpdate();
    }

    // New output must not push out the lines that the user is reading.
    const dropsOldest = this.#isFollowing || load === "newer";
    const entries = this.#trim(dropsOldest, Math.max(isWidening ? this.#goal : 0, LINES_MAX));

    for (const direction of ["older", "newer"] as const) {
      for (const reader of this.#due(direction)) reader.read(direction);
    }
    for (const reader of this.#readers.values()) {
      if (reader.excerpt.newer.rank > this.#to) reader.pause();
      else reader.follow();
    }

    const state = this.#snapshot(entries);
    if (!isWidening) this.#goal = state.entries.length + LINES_PER_LOAD;
    this.state.set(state);
  }

  /** Widens the view over the lines that are loaded. Returns false if more lines must be read. */
  #widen(direction: Direction, size: number): boolean {
    const ranks = this.#merge().map(({ line }) => line.rank);
    const unread = this.#unread(direction)[0]?.excerpt[direction].rank;

    if (direction === "older") {
      const wanted = ranks.filter((rank) => rank <= this.#to).at(-size) ?? -Infinity;
      this.#from = Math.min(this.#from, Math.max(wanted, unread ?? wanted));
      return unread === undefined || wanted >= unread;
    }
    const wanted = ranks.filter((rank) => rank >= this.#from)[size - 1] ?? Infinity;
    this.#to = Math.max(this.#to, Math.min(wanted, unread ?? wanted));
    return unread === undefined || wanted <= unread;
  }

  /** Narrows the view to `size` lines, and returns the entries that are still loaded. */
  #trim(dropsOldest: boolean, size: number): LogEntry[] {
    const entries = this.#merge();
    const view = entries.filter((entry) => this.#shows(entry));
    const outermost = view.at(dropsOldest ? -size : size - 1);
    if (!outermost || view.length === size) return entries;

    const index = entries.indexOf(outermost);
    const excess = dropsOldest ? entries.slice(0, index) : entries.slice(index + 1);
    const unwanted = new Set(excess.map(({ line }) => line));
    for (const reader of this.#readers.values()) {
      if (dropsOldest && reader.excerpt.dropOldest(unwanted)) reader.cancel("older");
      if (!dropsOldest && reader.excerpt.dropNewest(unwanted)) reader.cancel("newer");
    }

    if (dropsOldest) this.#from = outermost.line.rank;
    else this.#to = outermost.line.rank;
    return this.#merge();
  }

  #merge(): LogEntry[] {
    return [...this.#readers.values()]
      .flatMap(({ excerpt, task }) => excerpt.lines.map((line) => ({ line, task })))
      .sort((left, right) => left.line.rank - right.line.rank);
  }

  #shows({ line: { rank } }: LogEntry): boolean {
    return rank >= this.#from && rank <= this.#to;
  }

  /** Returns the readers that have further lines, nearest first. A failed reader delays no other. */
  #unread(direction: Direction): LogReader[] {
    const readers = [...this.#readers.values()]
      .filter(({ excerpt, error }) => excerpt[direction].hasMore && !error)
      .sort((left, right) => left.excerpt[direction].rank - right.excerpt[direction].rank);
    return direction === "older" ? readers.reverse() : readers;
  }

  /** Returns the readers that may lack lines of the view, or that keep the view from widening. */
  #due(direction: Direction): LogReader[] {
    const isWidening = this.#loads[0] === direction;
    const nearest = this.#unread(direction).slice(0, READERS_MAX);
    return nearest.filter(({ excerpt: { older, newer, lines } }) => {
      const lacksLines = direction === "older" ? older.rank > this.#from : newer.rank < this.#to;
      const hasReserve = lines.some(({ rank }) =>
        direction === "older" ? rank < this.#from : rank > this.#to,
      );
      return lacksLines || (isWidening && !hasReserve);
    });
  }

  #snapshot(loaded: LogEntry[]): LogState {
    const readers = [...this.#readers.values()];
    const ranks = loaded.map(({ line }) => line.rank);
    return {
      entries: loaded.filter((entry) => this.#shows(entry)),
      isFollowing: this.#isFollowing,
      isLoading: this.#loads.length + this.#due("older").length + this.#due("newer").length > 0,
      hasOlder: this.#unread("older").length > 0 || ranks.some((rank) => rank < this.#from),
      hasNewer: this.#unread("newer").length > 0 || ranks.some((rank) => rank > this.#to),
      failures: readers.flatMap(({ task, error }) => (error ? { task, error } : [])),
    };
  }
}
