import { expect, test } from "vitest";
import { type App, definitionOf } from "./model";
import { versionChanges } from "./versionChanges";

function app(content: string, key: number): App {
  const fields: Partial<App> = {
    secretVersions: { key },
    mezzo: { files: [{ path: "a", content }] },
  };
  return fields as App;
}

test("versions differ in their secrets and in the changed lines of files", () => {
  expect(versionChanges(app("a\nb\nc", 1), app("a\nB\nc", 2))).toEqual([
    { path: "secretVersions.key", old: 1, new: 2 },
    { path: "mezzo.files[a]:2", old: "b", new: "B" },
  ]);
});

test("the editor gets the files, but not the versions of secrets", () => {
  expect(definitionOf(app("x", 1))).toEqual({ mezzo: { files: [{ path: "a", content: "x" }] } });
});
