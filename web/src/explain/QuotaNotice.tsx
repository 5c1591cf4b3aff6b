import { Link } from "wouter";
import { useWindow } from "../api/useWindow";
import type { App } from "../apps/model";
import { Notice } from "../components/Notice";
import { rolePath } from "../paths";
import { blockingLimits } from "./quota";

const ROLES_MAX = 500;

/** Names the quotas that block an instance. The scheduler sees only that its offers are small. */
export function QuotaNotice({ app }: { app: App }) {
  const { cpus, mem, disk } = app;
  const filter = { text: app.role.split("/")[0] };
  const roles = useWindow({ table: "roles", filter, first: 0, count: ROLES_MAX }).data?.rows ?? [];
  return blockingLimits(roles, app.role, { cpus, mem, disk }).map(({ role, resource, left }) => (
    <Notice key={`${role} ${resource.name}`} tone="warning">
      The quota of the role <Link href={rolePath(role)}>{role}</Link> has no room for a new instance
      ({resource.label}: {resource.format(left)} left). Raise its limit, or ask for less.
    </Notice>
  ));
}
