import type { FileChunk } from "../api/protocol";

/** A part of a file. */
export interface Bytes {
  offset: number;
  data: Uint8Array;
}

export const endOf = ({ offset, data }: Bytes) => offset + data.length;

export function decodeChunk({ offset, data }: FileChunk): Bytes {
  return { offset, data: Uint8Array.from(atob(data), (character) => character.charCodeAt(0)) };
}

/** Returns only `next` if the parts are not adjacent. */
export function join(previous: Bytes | undefined, next: Bytes): Bytes {
  if (!previous || endOf(previous) !== next.offset) return next;
  const data = new Uint8Array(previous.data.length + next.data.length);
  data.set(previous.data);
  data.set(next.data, previous.data.length);
  return { offset: previous.offset, data };
}
