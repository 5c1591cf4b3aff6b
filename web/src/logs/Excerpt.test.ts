import { expect, test } from "vitest";
import { Excerpt } from "./Excerpt";

const bytes = (offset: number, text: string) => ({ offset, data: new TextEncoder().encode(text) });
const texts = (excerpt: Excerpt) => excerpt.lines.map((line) => line.text);

function excerptOf(offset: number, text: string): Excerpt {
  const excerpt = new Excerpt();
  excerpt.append(bytes(offset, text), Date.now());
  return excerpt;
}

test("chunks may end anywhere", () => {
  const excerpt = new Excerpt();
  const { data } = bytes(0, "\x1b[31m5 €\n\nprompt>");
  data.forEach((byte, offset) => excerpt.append({ offset, data: Uint8Array.of(byte) }, 0));
  expect(texts(excerpt)).toEqual(["5 €", "", "prompt>"]);
  expect(excerpt.end).toBe(data.length);
});

test("older bytes supply the line that the first chunk cut", () => {
  const excerpt = excerptOf(5, "wo\nthree\n");
  expect([texts(excerpt), excerpt.hasOlder]).toEqual([["three"], true]);
  excerpt.prepend(bytes(0, "one\ntwo\n"), 10);
  expect([texts(excerpt), excerpt.hasOlder]).toEqual([["one", "two", "three"], false]);
});

test("reading continues at the first dropped line", () => {
  const excerpt = excerptOf(0, "a\nb\nc\n");
  excerpt.keepOldest(1);
  expect(excerpt.end).toBe(2);
  excerpt.append(bytes(2, "b\n"), 0);
  expect(texts(excerpt)).toEqual(["a", "b"]);
});

test("reports a gap, and starts again after a truncation", () => {
  const excerpt = excerptOf(0, "a\n");
  excerpt.append(bytes(12, "b\n"), 0);
  expect(texts(excerpt)).toEqual(["a", "[10 B of output were rotated away]", "b"]);
  excerpt.append(bytes(0, "c\n"), 0);
  expect(texts(excerpt)).toEqual(["c"]);
});

test("a stack trace stays with its message", () => {
  const { lines } = excerptOf(0, "1970-01-01 00:00:01 failed\n at main\n1970-01-01 00:00:02 ok\n");
  expect(lines.map((line) => line.rank)).toEqual([1000, 1000, 2000]);
});
