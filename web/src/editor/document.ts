/** The editor's only model is the JSON text. The form reads and rewrites that text. */

import { jsonLanguage } from "@codemirror/lang-json";
import type { Path } from "../apps/json";

/** A mistake in the text, between two character positions. */
export interface Problem {
  from: number;
  to: number;
  /** The field. Empty for a mistake in the syntax or in the whole definition. */
  path: Path;
  message: string;
}

type SyntaxNode = ReturnType<typeof jsonLanguage.parser.parse>["topNode"];

const VALUE_NODES = new Set(["Object", "Array", "String", "Number", "True", "False", "Null"]);

export function print(definition: unknown): string {
  return JSON.stringify(definition, null, 2);
}

export function parse(text: string): { definition?: unknown; syntaxError?: Problem } {
  try {
    return { definition: JSON.parse(text) };
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
    // Browsers do not agree on how their messages state the position.
    const cursor = jsonLanguage.parser.parse(text).cursor();
    while (!cursor.type.isError && cursor.next());
    return { syntaxError: { from: cursor.from, to: cursor.to, path: [], message: error.message } };
  }
}

/**
 * Finds the field that the validator names, such as `/container/volumes(0)/mode`. A missing field
 * is reported at the first line of its closest parent.
 */
export function locate(text: string, validatorPath: string, message: string): Problem {
  const segments = validatorPath.matchAll(/\((\d+)\)|[^/()]+/g);
  const path = Array.from(segments, ([key, index]) => (index ? Number(index) : key));
  const { topNode } = jsonLanguage.parser.parse(text);
  const value = descend(text, topNode.firstChild ?? topNode, path);
  const { from, to } = value.parent?.name === "Property" ? value.parent : value;
  return { from, to: Math.min(to, `${text}\n`.indexOf("\n", from)), path, message };
}

export function lineNumber(text: string, position: number): number {
  return text.slice(0, position).split("\n").length;
}

function descend(text: string, node: SyntaxNode, [key, ...rest]: Path): SyntaxNode {
  if (key === undefined) return node;
  const hasKey = (property: SyntaxNode) => text.startsWith(JSON.stringify(key), property.from);
  const child =
    typeof key === "number"
      ? items(node)[key]
      : node.getChildren("Property").findLast(hasKey)?.lastChild;
  return child ? descend(text, child, rest) : node;
}

function items(array: SyntaxNode): SyntaxNode[] {
  const found = [];
  for (let child = array.firstChild; child; child = child.nextSibling) {
    if (VALUE_NODES.has(child.name)) found.push(child);
  }
  return found;
}
