/** Reduces the control sequences of untrusted output to colours (ECMA-48). */

/** Black and white are missing, because each is unreadable in one of the themes. */
const COLOURS = [undefined, "red", "green", "yellow", "blue", "magenta", "cyan"] as const;

interface Style {
  colour?: (typeof COLOURS)[number];
  bold?: boolean;
}

/** A piece of text in one style. */
export interface Span extends Style {
  text: string;
}

/** Maximum number of styled pieces of a line. Each piece becomes an element of the page. */
const SPANS_MAX = 100;

const STYLE = /\x1b\[([\d;]*)m/;
const CONTROL_SEQUENCE = /\x1b\[[0-?]*[ -/]*[@-~]?/;
/** Window titles, hyperlinks, clipboard writes and images. */
const CONTROL_STRING = /\x1b[\]PX^_][^\x07\x1b]*/;
const ESCAPE = /\x1b[ -/]*[0-~]?/;
/** Includes the characters that change the direction of text. Tabs stay. */
const CONTROL_CHARACTER = /[\x00-\x08\x0a-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/;
const CONTROLS = new RegExp(
  [CONTROL_SEQUENCE, CONTROL_STRING, ESCAPE, CONTROL_CHARACTER]
    .map(({ source }) => source)
    .join("|"),
  "g",
);

/** Returns a line without any control sequence. */
export function plainText(line: string): string {
  return line.replace(CONTROLS, "");
}

/** Splits a line where its style changes. A style ends with its line. */
export function styledSpans(line: string): Span[] {
  const spans: Span[] = [];
  let style: Style = {};
  // The parts alternate between text and the parameters that `STYLE` captures.
  for (const [index, part] of line.split(STYLE).entries()) {
    if (index % 2 === 1) style = applyCodes(style, part.split(";").map(Number));
    else if (part) spans.push({ ...style, text: plainText(part) });
  }
  return spans.length <= SPANS_MAX ? spans : [{ text: plainText(line) }];
}

function applyCodes({ colour, bold }: Style, codes: number[]): Style {
  for (let code = codes.shift(); code !== undefined; code = codes.shift()) {
    if (code === 0) colour = bold = undefined;
    else if (code === 1 || code === 22) bold = code === 1;
    else if (code === 38) colour = takeExtendedColour(codes);
    else if (code === 48 || code === 58) takeExtendedColour(codes);
    else if ((code >= 30 && code <= 39) || (code >= 90 && code <= 97)) colour = COLOURS[code % 10];
  }
  return { colour, bold };
}

/** Consumes `5;INDEX` or `2;R;G;B`. Only the 16 basic colours have a known contrast. */
function takeExtendedColour(codes: number[]): Style["colour"] {
  const isIndexed = codes.shift() === 5;
  const [index = 0] = codes.splice(0, isIndexed ? 1 : 3);
  return isIndexed && index < 16 ? COLOURS[index % 8] : undefined;
}
