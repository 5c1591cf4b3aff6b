/** Reads files of sandboxes through the master. */

import { connection } from "../api/connection";
import type { ReadFile } from "../api/protocol";
import { type Bytes, decodeChunk, join } from "./bytes";

/** The result starts later than requested if rotation has deleted the beginning. */
export function readRange(range: ReadFile & { length: number }): Promise<Bytes> {
  return new Promise((resolve, reject) => {
    let bytes: Bytes = { offset: 0, data: new Uint8Array() };
    const cancel = connection.open("readFile", () => range, {
      onData: (chunk) => (bytes = join(bytes, decodeChunk(chunk))),
      onEnd: () => resolve(bytes),
      onError(error) {
        cancel();
        reject(error);
      },
    });
  });
}
