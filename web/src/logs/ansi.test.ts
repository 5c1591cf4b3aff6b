import { expect, test } from "vitest";
import { plainText, styledSpans } from "./ansi";

test("keeps colours and bold text", () => {
  expect(styledSpans("a\x1b[1;31mb\x1b[39mc\x1b[md\x1b[38;5;10me")).toEqual([
    { text: "a" },
    { text: "b", colour: "red", bold: true },
    { text: "c", bold: true },
    { text: "d" },
    { text: "e", colour: "green" },
  ]);
});

test("does not read the components of a colour as codes", () => {
  expect(styledSpans("\x1b[48;2;1;31;32ma")).toEqual([{ text: "a" }]);
});

test.each([
  ["a hyperlink", "\x1b]8;;javascript:alert(1)\x1b\\ab\x1b]8;;\x07"],
  ["cursor movements", "\x1b[2J\x1b[?25la\x1b(B\bb"],
  ["a change of direction", "a\u202eb"],
  ["an incomplete sequence", "ab\x1b[3"],
])("removes %s", (_, line) => {
  expect(plainText(line)).toBe("ab");
  expect(styledSpans(line)).toEqual([{ text: "ab" }]);
});

test("drops the colours of a line with too many of them", () => {
  expect(styledSpans("\x1b[31ma".repeat(500))).toEqual([{ text: "a".repeat(500) }]);
});
