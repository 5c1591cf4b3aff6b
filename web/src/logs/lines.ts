/** Longer lines are broken, so that the number of lines limits the memory. */
export const LINE_LENGTH_MAX = 4096;

const PARTS = new RegExp(`.{1,${LINE_LENGTH_MAX}}`, "gsu");

/** Returns the lines of a task's output, with their control sequences. */
export function splitLines(text: string): string[] {
  const lines = text.replace(/\n$/, "").split("\n");
  return lines.flatMap((line) => {
    const whole = line.trimEnd();
    // Progress bars overwrite their line after a carriage return.
    return whole.slice(whole.lastIndexOf("\r") + 1).match(PARTS) ?? "";
  });
}
