import { expect, test, vi } from "vitest";
import { Multiplexer, RETRY_DELAY_MS } from "./multiplexer";

vi.useFakeTimers();

const TASK = { frameworkId: "f", taskId: "t" };

function followLog() {
  const multiplexer = new Multiplexer();
  const send = vi.fn();
  const observer = { onData: vi.fn(), onError: vi.fn() };
  const file = { ...TASK, path: "stdout", offset: 0 };
  const cancel = multiplexer.open("readFile", () => ({ ...file }), observer);
  multiplexer.connect(send);
  send.mockClear();
  return { multiplexer, send, observer, file, cancel };
}

test("repeats a read with its current parameters after a reconnect", () => {
  const { multiplexer, send, file } = followLog();
  file.offset = 42;
  multiplexer.disconnect();
  multiplexer.connect(send);
  expect(send).toHaveBeenCalledExactlyOnceWith({ id: 2, method: "readFile", params: file });
});

test("fails an action instead of repeating it", async () => {
  const multiplexer = new Multiplexer();
  const send = vi.fn();
  multiplexer.connect(send);
  const killed = multiplexer.call("killTask", TASK);
  multiplexer.disconnect();
  multiplexer.connect(send);
  await expect(killed).rejects.toThrow("may have taken effect");
  expect(send).toHaveBeenCalledOnce();
});

test("cancels reads during a pause and ignores their late answers", () => {
  const { multiplexer, send, observer } = followLog();
  multiplexer.setPaused(true);
  expect(send).toHaveBeenCalledExactlyOnceWith({ id: 1, method: "cancel" });
  multiplexer.setPaused(false);
  multiplexer.receive({ type: "data", id: 1, data: "late" });
  multiplexer.receive({ type: "data", id: 2, data: "current" });
  expect(observer.onData).toHaveBeenCalledExactlyOnceWith("current");
});

test.each([
  { status: 503, isCancelled: false, retries: 1 },
  { status: 503, isCancelled: true, retries: 0 },
  { status: 403, isCancelled: false, retries: 0 },
])("retries only open reads with temporary errors: %o", ({ status, isCancelled, retries }) => {
  const { multiplexer, send, observer, cancel } = followLog();
  multiplexer.receive({ type: "error", id: 1, error: { status, message: "failed" } });
  if (isCancelled) cancel();
  vi.advanceTimersByTime(RETRY_DELAY_MS);
  expect(observer.onError).toHaveBeenCalledOnce();
  expect(send).toHaveBeenCalledTimes(retries);
});
