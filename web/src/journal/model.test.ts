import { expect, test } from "vitest";
import { type Entry, journalPath, logsPath, newestFirst } from "./model";

const TIME = "2026-03-01T12:00:00Z";

test.each([
  [{ name: "", kind: "" }, "/mezzo/v1/journal?open=false&limit=5"],
  [{ name: "a&b", kind: "down" }, "/mezzo/v1/journal?open=false&limit=5&name=a%26b&kinds=down"],
  [
    { service: "db", kind: "problems" },
    "/mezzo/v1/journal?open=false&limit=5&service=db&problems=true",
  ],
])("the scheduler gets the filter %j", (filter, path) => {
  expect(journalPath({ open: false, limit: 5, ...filter })).toBe(path);
});

test.each([
  ["job", `/jobs/shop_night/logs?at=${TIME}`],
  ["project", `/apps?group=/shop/night&tab=logs&at=${TIME}`],
  ["cluster", undefined],
])("a problem of a %s links to %s", (kind, path) => {
  const entry = { subject: { kind, name: "/shop/night" }, problem: {}, firstTime: TIME };
  expect(logsPath(entry as Entry)).toBe(path);
});

test("a problem stays before the change that has ended it", () => {
  const entries = [
    { id: "fix", problem: null, lastTime: "2026-03-01T12:00:00.5Z" },
    { id: "outage", problem: {}, firstTime: TIME, lastTime: "2026-03-01T12:05:00Z" },
  ];
  expect(newestFirst(entries as Entry[]).map(({ id }) => id)).toEqual(["fix", "outage"]);
});
