import { expect, test, vi } from "vitest";
import { checkSession, logInWithSecret, session } from "./session";

test("a check that started before a login does not end that login", async () => {
  const items = new Map<string, string>();
  vi.stubGlobal("localStorage", {
    getItem: items.get.bind(items),
    setItem: items.set.bind(items),
    removeItem: items.delete.bind(items),
  });
  let answerCheck = (_: Response) => {};
  const fetch = vi.fn(async () => Response.json({ principal: "ann", key: "new" }));
  fetch.mockReturnValueOnce(new Promise((resolve) => (answerCheck = resolve)));
  vi.stubGlobal("fetch", fetch);

  const check = checkSession();
  await logInWithSecret("ann", "secret");
  answerCheck(new Response(null, { status: 401 }));

  expect(await check).toBe(true);
  expect(session.get()).toEqual({ state: "active", principal: "ann" });
});
