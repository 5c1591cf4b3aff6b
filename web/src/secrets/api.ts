/** Changes of secrets. */

import { connection } from "../api/connection";
import { RequestError } from "../api/multiplexer";
import type { SecretInfo } from "../api/protocol";
import { Refusal, request } from "../apps/api";
import type { SecretUse } from "../apps/model";
import { errorMessage, formatBytes } from "../format";
import { impactOf } from "../harms/impact";
import { confirming, type Harm } from "../harms/model";

/** The masters' `SECRET_BYTES_MAX`. A much larger request would close the socket. */
const VALUE_BYTES_MAX = 128 << 10;

interface SecretId {
  role: string;
  name: string;
}

/** Stores a value, optionally deploys the apps with an older version, and describes the result. */
export async function setSecret(
  id: SecretId,
  value: Blob,
  deploys: boolean,
  confirmed: Harm[] = [],
): Promise<string> {
  const { stored } = await connection.call("secrets", {
    set: { ...id, value: await encode(value) },
  });
  const outcome = stored?.changed
    ? `Stored version ${stored.version} of ${id.name}.`
    : `${id.name} already has this value.`;
  if (!deploys && stored?.version === 1) {
    return `${outcome} New tasks get it instead of an agent's secret with this name.`;
  }
  if (!deploys) return `${outcome} Apps that have a version keep it until they are deployed.`;
  try {
    return `${outcome} ${await deployUsers(id, stored?.version, confirmed)}`;
  } catch (error) {
    if (error instanceof Refusal && error.harms.length > 0) throw error;
    throw new Error(`${outcome} Could not deploy its apps: ${errorMessage(error)}`);
  }
}

/** Asks what the removal of one version, or of all versions, would do. */
export function impactOfRemoval({ role, name, versions }: SecretInfo, version?: number) {
  const latest = versions.at(-1)?.version ?? null;
  return impactOf({ action: "removeSecret", role, name, version: version ?? null, latest });
}

export async function removeSecret(secret: SecretInfo, version?: number) {
  const name = version === undefined ? secret.name : `${secret.name}@${version}`;
  await connection.call("secrets", { remove: { role: secret.role, name } });
  return `Removed ${name}.`;
}

async function deployUsers(
  id: SecretId,
  latest: number | undefined,
  confirmed: Harm[],
): Promise<string> {
  const uses = await usesOf(id);
  const outdated = uses.filter((use) => use.kind === "pinned" && use.version !== latest);
  const apps = outdated.flatMap(({ app }) => app ?? []);
  const sentences = [];
  if (uses.some((use) => use.kind === "certificate")) {
    const query = new URLSearchParams({ role: id.role, secret: id.name });
    await request("POST", confirming(`/mezzo/v1/certificates?${query}`, confirmed));
    sentences.push("Its routes now serve this certificate.");
  }
  if (outdated.length === 0) sentences.push("No app needs a deployment.");
  if (apps.length > 0) {
    await request("POST", confirming("/mezzo/v1/restart", confirmed), { apps });
    sentences.push(`Deploying ${apps.join(", ")}.`);
  }
  if (apps.length < outdated.length)
    sentences.push("Apps that you cannot view keep their versions.");
  return sentences.join(" ");
}

async function usesOf({ role, name }: SecretId): Promise<SecretUse[]> {
  try {
    const uses = await request<SecretUse[]>(
      "GET",
      `/mezzo/v1/secrets?${new URLSearchParams({ role })}`,
    );
    return uses.filter((use) => use.name === name.replace(/^\/+/, ""));
  } catch (error) {
    if (error instanceof RequestError && error.code === "noScheduler") return [];
    throw error;
  }
}

/** Returns Base64. A single line of text loses its line break, which is rarely part of a password. */
async function encode(value: Blob): Promise<string> {
  if (value.size > VALUE_BYTES_MAX) {
    throw new Error(
      `The value has ${value.size} bytes; the limit is ${formatBytes(VALUE_BYTES_MAX)}.`,
    );
  }
  const bytes = new Uint8Array(await value.arrayBuffer());
  const binary = Array.from(bytes, (byte) => String.fromCharCode(byte)).join("");
  const isLine = /^(?:\t|[^\p{Cc}\uFFFD])*\r?\n$/u.test(new TextDecoder().decode(bytes));
  const content = isLine ? binary.replace(/\r?\n$/, "") : binary;
  if (content === "") throw new Error("The value is empty. Enter a value, or choose a file.");
  return btoa(content);
}
