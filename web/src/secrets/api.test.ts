import { beforeEach, expect, test, vi } from "vitest";
import type { SecretUse } from "../apps/model";
import { setSecret } from "./api";

const { call, request } = vi.hoisted(() => ({ call: vi.fn(), request: vi.fn() }));
vi.mock("../api/connection", () => ({ connection: { call } }));
vi.mock("../apps/api", () => ({ request }));

const KEY = { role: "shop", name: "key" };
const USES: SecretUse[] = [
  { name: "key", app: "/old", version: 2, kind: "pinned" },
  { name: "key", app: "/fixed", version: 2, kind: "explicit" },
  { name: "key", app: "/current", version: 3, kind: "pinned" },
  { name: "key", app: null, version: null, kind: "login" },
  { name: "other", app: "/other", version: 1, kind: "pinned" },
];

beforeEach(() => {
  call.mockReset().mockResolvedValue({ stored: { version: 3, changed: true } });
  request.mockReset().mockResolvedValue(USES);
});

test.each([
  ["é\r\n", "\xc3\xa9"],
  ["a\nb\n", "a\nb\n"],
  [new Uint8Array([255, 10]), "\xff\n"],
])("the input %j is stored as %j", async (input, bytes) => {
  await setSecret(KEY, new Blob([input]), false);
  expect(call).toHaveBeenCalledWith("secrets", { set: { ...KEY, value: btoa(bytes) } });
  expect(request).not.toHaveBeenCalled();
});

test("a new value deploys only the apps with an older pinned version", async () => {
  await setSecret({ ...KEY, name: "/key" }, new Blob(["x"]), true);
  expect(request).toHaveBeenLastCalledWith("POST", "/mezzo/v1/restart", { apps: ["/old"] });
});
