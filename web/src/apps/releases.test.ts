import { expect, test } from "vitest";
import { type App, definitionOf, type Release } from "./model";
import { rollbackTargets } from "./releases";

const day = (number: number) => `2026-01-0${number}T00:00:00.000Z`;

/** Numbers the releases from 1, and returns the newest first. */
function history(...releases: Partial<Release>[]): Release[] {
  const success = { outcome: "succeeded", apps: { "/web": {} }, stayed: {} };
  return releases
    .map((fields, index) => ({ ...success, number: index + 1, time: day(index + 1), ...fields }))
    .toReversed() as Release[];
}

const stayed = (needsAttention: boolean) => ({ "/db": { summary: "", needsAttention } });

test.each([
  ["a success", history({}, { outcome: "replaced" }, {}), [1]],
  ["a failure", history({}, {}, { outcome: "failed" }), [2, 1]],
  ["a return", history({}, {}, { outcome: "returned" }, { returnsTo: 2 }), [1]],
  ["two returns", history({}, {}, { returnsTo: 1 }, {}, { returnsTo: 3 }), [4, 2]],
  ["a migration has stayed", history({}, {}, { returnsTo: 1, stayed: stayed(false) }), [2]],
  ["a database has stayed", history({}, {}, { returnsTo: 1, stayed: stayed(true) }), [2, 1]],
])("after %s, a rollback offers the other releases that worked", (_, releases, numbers) => {
  expect(rollbackTargets(releases).map(({ number }) => number)).toEqual(numbers);
});

test("the editor gets nothing that a release has pinned", () => {
  const app: Partial<App> = { id: "/web", secretVersions: { a: 1 }, imageDigests: { b: "c" } };
  expect(definitionOf(app as App)).toEqual({ id: "/web" });
});
