import { expect, test } from "vitest";
import { LINE_BYTES_MAX, splitLines } from "./lines";

const split = (text: string) => splitLines(new TextEncoder().encode(text), 0);

test("counts offsets in bytes", () => {
  expect(split("é\r\n\n1%\r99%")).toMatchObject([
    { offset: 0, text: "é" },
    { offset: 4, text: "" },
    { offset: 5, text: "99%" },
  ]);
});

test("breaks a long line between characters", () => {
  const text = "€".repeat(LINE_BYTES_MAX);
  const parts = split(text).map((line) => line.text);
  expect(parts).toHaveLength(4);
  expect(parts.join("")).toBe(text);
});

test.each([
  "\x1b[2m2026-03-01T12:00:00.000123Z\x1b[0m started",
  '{"time":"2026-03-01T13:00:00+01:00"}',
  "2026/03/01 12:00:00 [notice]",
  '10.0.0.1 - - [01/Mar/2026:07:00:00 -0500] "GET /"',
])("finds the time in %j", (text) => {
  expect(split(text)[0]?.time).toBe(Date.UTC(2026, 2, 1, 12));
});

test("ignores an impossible time", () => {
  expect(split("2026-13-45 12:00:00")[0]?.time).toBeUndefined();
});
