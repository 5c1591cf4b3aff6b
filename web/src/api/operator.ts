import { connection } from "./connection";

/** Sends a call of the operator API. Its arguments go in the field that is named after the type. */
export function callOperator(type: string, body?: object) {
  return connection.call("operator", { type, [type.toLowerCase()]: body });
}
