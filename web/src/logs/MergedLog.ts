import { errorMessage } from "../format";
import { Store } from "../store";
import type { RankedLine } from "./Excerpt";
import { LogFile } from "./LogFile";
import type { LogSource } from "./source";

/** Number of lines in the browser. The files that have output share it equally. */
const LINES_MAX = 10_000;
const RENDER_INTERVAL_MS = 100;

export interface LogEntry {
  line: RankedLine;
  source: LogSource;
}

export interface LogState {
  entries: LogEntry[];
  isFollowing: boolean;
  isLoading: boolean;
  hasOlder: boolean;
  hasNewer: boolean;
  /** The time of the last jump, in Unix milliseconds. */
  target?: number;
  error?: string;
}

/** The lines of several files in the order of their times. */
export class MergedLog {
  readonly #files = new Map<string, LogFile>();
  #isFollowing = true;
  #isBusy = false;
  #target?: number;
  #error?: string;
  #timer?: number;
  readonly state = new Store(this.#snapshot());

  /** Files that stay in the list keep their lines. An empty list ends all requests. */
  setSources(sources: LogSource[]): void {
    const removed = this.#select((file) => !sources.some(({ key }) => key === file.source.key));
    const added = sources.filter(({ key }) => !this.#files.has(key));
    for (const { key, task } of sources) this.#files.get(key)?.update(task);
    for (const file of removed) {
      file.pause();
      this.#files.delete(file.source.key);
    }
    for (const source of added) {
      this.#files.set(source.key, new LogFile(source, () => this.#onChange()));
    }
    if (added.length + removed.length > 0) this.#publish();
  }

  setFollowing(isFollowing: boolean): void {
    if (isFollowing === this.#isFollowing) return;
    this.#isFollowing = isFollowing;
    this.#target = this.#error = undefined;
    for (const file of this.#select((file) => isFollowing && file.isPaused)) file.restart();
    this.#publish();
  }

  loadOlder(): Promise<void> {
    this.#target = undefined;
    const files = this.#select((file) => file.excerpt.hasOlder);
    return this.#load(files, (file) => file.loadOlder(this.#share(0.5)));
  }

  loadNewer(): void {
    this.#target = undefined;
    for (const file of this.#select((file) => file.isPaused)) {
      file.excerpt.keepNewest(this.#share(0.5));
      file.resume();
    }
    this.#publish();
  }

  jumpTo(time: number): Promise<void> {
    this.#target = time;
    const files = this.#select((file) => file.excerpt.lines.some((line) => line.time));
    return this.#load(files, async (file) => {
      const offset = await file.offsetOf(time);
      const isWanted = this.#target === time && this.#files.get(file.source.key) === file;
      if (isWanted) file.restart(offset);
    });
  }

  async #load(files: LogFile[], load: (file: LogFile) => Promise<void>): Promise<void> {
    this.#isBusy = true;
    this.#isFollowing = false;
    this.#publish();
    const results = await Promise.allSettled(files.map(load));
    const failure = results.find((result) => result.status === "rejected");
    this.#error = failure && errorMessage(failure.reason);
    this.#isBusy = false;
    this.#onChange();
  }

  #select(predicate: (file: LogFile) => boolean): LogFile[] {
    return [...this.#files.values()].filter(predicate);
  }

  /** Returns a fraction of the number of lines that one file may keep. */
  #share(fraction = 1): number {
    const files = this.#select((file) => file.excerpt.lines.length > 0);
    return Math.floor((fraction * LINES_MAX) / Math.max(files.length, 1));
  }

  #onChange(): void {
    const share = this.#share();
    for (const file of this.#select((file) => file.excerpt.lines.length > share)) {
      if (this.#isFollowing) {
        file.excerpt.keepNewest(share);
      } else {
        // New output must not push out the lines that the user is reading.
        file.pause();
        file.excerpt.keepOldest(share);
      }
    }
    this.#timer ??= window.setTimeout(() => this.#publish(), RENDER_INTERVAL_MS);
  }

  #publish(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.state.set(this.#snapshot());
  }

  #snapshot(): LogState {
    const files = [...this.#files.values()];
    const failed = files.find((file) => file.error);
    const entries = files.flatMap(({ excerpt, source }) =>
      excerpt.lines.map((line) => ({ line, source })),
    );
    return {
      entries: entries.sort((left, right) => left.line.rank - right.line.rank),
      isFollowing: this.#isFollowing,
      isLoading: this.#isBusy || files.some((file) => !file.hasAnswered),
      hasOlder: files.some((file) => file.excerpt.hasOlder),
      hasNewer: files.some((file) => file.isPaused),
      target: this.#target,
      error: failed
        ? `Cannot read the output on ${failed.source.task.hostname}: ${failed.error}`
        : this.#error,
    };
  }
}
