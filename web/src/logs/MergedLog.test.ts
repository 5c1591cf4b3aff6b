import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { Multiplexer } from "../api/multiplexer";
import type { ClientMessage, LogChunk, LogPage, LogRequest } from "../api/protocol";
import { LINES_MAX, LINES_PER_LOAD, MergedLog } from "./MergedLog";
import { type LogQuery, type LogTask, patternOf } from "./source";

const PAGE_LINES = 300;

/** Answers like the agents. Each line is the second of its writing, and a position counts lines. */
class Agents {
  readonly connection = new Multiplexer();
  readonly asked = new Set<string>();
  readonly followers = new Map<number, LogRequest>();
  readonly #output: Record<string, number[]>;

  constructor(output: Record<string, number[]>) {
    this.#output = output;
    this.reconnect();
  }

  reconnect() {
    this.followers.clear();
    this.connection.disconnect();
    this.connection.connect((message) => setTimeout(() => this.#answer(message)));
  }

  write(taskId: string, seconds: number[]) {
    this.#output[taskId]?.push(...seconds);
    this.#flush();
  }

  open(query: LogQuery = {}, tasks = Object.keys(this.#output).map((id) => task(id))) {
    const log = new MergedLog(query, this.connection);
    log.setTasks(tasks);
    vi.runAllTimers();
    return log;
  }

  #answer(message: ClientMessage) {
    const { id } = message;
    if (message.method === "cancel") return void this.followers.delete(id);

    const request = message.params as LogRequest;
    this.asked.add(request.taskId);
    if (!this.#output[request.taskId]) {
      this.connection.receive({ type: "error", id, error: { status: 403, message: "denied" } });
    } else if (message.method === "followLog") {
      this.followers.set(id, request);
      this.#flush();
    } else {
      this.connection.receive({ type: "data", id, data: this.#page(request) });
      this.connection.receive({ type: "end", id });
    }
  }

  #flush() {
    for (const [id, request] of this.followers) {
      while (request.start?.stdout !== this.#output[request.taskId]?.length) {
        const data = this.#page(request);
        request.start = data.start;
        this.connection.receive({ type: "data", id, data });
      }
    }
  }

  #page({ taskId, start, end, backward, since = 0, pattern = "" }: LogRequest): LogPage {
    const seconds = this.#output[taskId] ?? [];
    const low = start?.stdout ?? seconds.filter((second) => second * 1000 < since).length;
    const high = end?.stdout ?? seconds.length;
    const cut = backward ? Math.max(low, high - PAGE_LINES) : Math.min(high, low + PAGE_LINES);
    const read = backward ? seconds.slice(cut, high).reverse() : seconds.slice(low, cut);
    const position = (stdout: number) => ({ stdout, stderr: 0 });
    return {
      chunks: read
        .filter((second) => String(second).match(pattern))
        .map((second): LogChunk => ({
          time: second * 1000,
          stream: "stdout",
          text: `${second}\n`,
        })),
      start: position(backward ? low : cut),
      end: position(backward ? cut : high),
      newest: position(seconds.length),
      deletedBytes: 0,
    };
  }
}

function task(taskId: string, endedAt: number | null = null) {
  return { key: taskId, taskId, startedAt: 0, endedAt } as LogTask;
}

function range(start: number, end: number): number[] {
  return Array.from({ length: end - start }, (_, index) => start + index);
}

/** Divides the seconds before `end` between a busy task and a quiet task. */
function busyAndQuiet(end: number): Agents {
  const busy = range(0, end).filter((second) => second % 100 !== 0);
  return new Agents({ busy, quiet: range(0, end / 100).map((index) => index * 100) });
}

function shown(log: MergedLog): number[] {
  vi.runAllTimers();
  return log.state.get().entries.map(({ line }) => Number(line.raw));
}

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test("pages in both directions without a gap, and within the limit", () => {
  const end = LINES_MAX + 2000;
  const log = busyAndQuiet(end).open();
  expect(shown(log)).toEqual(range(end - LINES_PER_LOAD, end));

  for (const [direction, hasMore, start] of [
    ["older", "hasOlder", 0],
    ["newer", "hasNewer", end - LINES_MAX],
  ] as const) {
    while (log.state.get()[hasMore]) {
      log.load(direction);
      vi.runAllTimers();
    }
    expect(shown(log)).toEqual(range(start, start + LINES_MAX));
  }
}, 60_000);

test("a search continues after pages without a match", () => {
  expect(shown(busyAndQuiet(5000).open({ pattern: "^70*$" }))).toEqual([7, 70, 700]);
});

test("a searched text has no special characters", () => {
  expect(patternOf("a.b[0]\\")).toBe(String.raw`(?i)a\.b\[0\]\\`);
});

test("a jump shows the lines around the time", () => {
  expect(shown(busyAndQuiet(5000).open({ time: 2_000_000 }))).toEqual(range(1500, 2500));
});

test("follows later tasks, and repeats no line after a reconnect", () => {
  const agents = new Agents({ first: [1], second: [2] });
  const log = agents.open({}, [task("first")]);
  agents.write("first", [3]);
  agents.reconnect();
  agents.write("first", [4]);
  log.setTasks([task("first"), task("second")]);
  expect(shown(log)).toEqual([1, 2, 3, 4]);

  log.close();
  vi.runAllTimers();
  expect(agents.followers.size).toBe(0);
});

test("a flood replaces old lines only while the user follows it", () => {
  const agents = new Agents({ web: [] });
  const log = agents.open();
  agents.write("web", range(0, 2 * LINES_MAX));
  expect(shown(log)).toEqual(range(LINES_MAX, 2 * LINES_MAX));

  log.setFollowing(false);
  agents.write("web", range(2 * LINES_MAX, 3 * LINES_MAX));
  expect(shown(log)).toEqual(range(LINES_MAX, 2 * LINES_MAX));
  expect(agents.followers.size).toBe(0);
});

test("does not read all tasks that ended before the view", () => {
  const ended = range(0, 100).map((second) => task(`run-${second}`, second));
  const output = Object.fromEntries(ended.map(({ taskId }, second) => [taskId, [second]]));
  const agents = new Agents({ ...output, web: range(1000, 2000) });
  expect(shown(agents.open({}, [...ended, task("web")]))).toEqual(range(1500, 2000));
  expect(agents.asked.size).toBeLessThan(20);
});

test("keeps the order of a task whose clock went back", () => {
  expect(shown(new Agents({ web: [5, 6, 2, 3] }).open())).toEqual([5, 6, 2, 3]);
});

test("reports an unreadable task, and shows the other tasks", () => {
  const log = new Agents({ web: [1] }).open({}, [task("web"), task("hidden")]);
  expect(shown(log)).toEqual([1]);
  expect(log.state.get().failures).toMatchObject([{ task: { taskId: "hidden" } }]);
});
