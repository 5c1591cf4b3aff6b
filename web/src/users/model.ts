/** Describes users and logins. `master/web/src/users.rs` documents their fields. */

import type { LoginRow, Rights } from "../api/protocol";
import type { Problem, Status } from "../components/status";

/** Time in seconds before its expiry from which a CI login needs a successor. */
const WARNING_PERIOD = 7 * 86_400;

const REPLACE = "create a new login with `mezzo logins create NAME`";
const RESTORE = "its owner no longer has its rights; give them back with `mezzo users add`";

export function isForCi({ name }: LoginRow): boolean {
  return name !== null;
}

export function rolesOf({ roles }: Rights): string {
  return roles.length > 0 ? roles.join(", ") : "All";
}

export function unixUsersOf({ permissions, unixUsers }: Rights): string | undefined {
  return permissions === "developer" ? unixUsers.join(", ") : undefined;
}

/** `now` is in Unix seconds. */
export function loginState({ rights, expiresAt }: LoginRow, now: number): Status {
  const left = (expiresAt ?? Infinity) - now;
  if (left <= 0) return { tone: "bad", label: "Expired" };
  if (!rights) return { tone: "bad", label: "Suspended" };
  if (left < WARNING_PERIOD) return { tone: "warning", label: "Expiring" };
  return { tone: "good", label: "Valid" };
}

export function loginProblem(login: LoginRow, now: number): Problem[] {
  const { tone, label } = loginState(login, now);
  if (tone === "good") return [];
  const text = `${label.toLowerCase()}; ${label === "Suspended" ? RESTORE : REPLACE}`;
  return [{ tone, subject: `${login.name} of ${login.user}`, text }];
}

/** Orders the logins as `mezzo logins ls` does. */
export function byUser(logins: LoginRow[]): LoginRow[] {
  return logins.toSorted(
    (left, right) =>
      left.user.localeCompare(right.user) || (left.createdAt ?? 0) - (right.createdAt ?? 0),
  );
}
