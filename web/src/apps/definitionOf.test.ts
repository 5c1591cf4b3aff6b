import { expect, test } from "vitest";
import { type App, definitionOf } from "./model";

test("a definition omits the fields that the scheduler sets", () => {
  const app = { id: "/web", version: "1", secretVersions: { key: 1 } } as unknown as App;
  expect(definitionOf(app)).toEqual({ id: "/web" });
});
