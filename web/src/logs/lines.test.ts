import { expect, test } from "vitest";
import { LINE_LENGTH_MAX, splitLines } from "./lines";

test("keeps empty lines, and the last state of a progress bar", () => {
  expect(splitLines("é\r\n\n1%\r99%\n")).toEqual(["é", "", "99%"]);
});

test("breaks a long line between characters", () => {
  const first = `a${"😀".repeat(LINE_LENGTH_MAX - 1)}`;
  expect(splitLines(`${first}😀`)).toEqual([first, "😀"]);
});
