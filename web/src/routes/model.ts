/** Judges the routes, certificates and routers of `/mezzo/v1/routes`. */

import type {
  BrokenPath,
  CertificateState,
  CertificateStatus,
  RouteOverview,
  RouterStatus,
  RouteStatus,
} from "../apps/model";
import type { Problem, Status } from "../components/status";

export const CERTIFICATE_STATES: Record<CertificateState, Status> = {
  valid: { tone: "good", label: "Valid" },
  pending: { tone: "busy", label: "Pending" },
  renewalFailed: { tone: "warning", label: "Renewal failed" },
  expiring: { tone: "warning", label: "Expiring" },
  missing: { tone: "bad", label: "Missing" },
  expired: { tone: "bad", label: "Expired" },
};

export function routeState(route: RouteStatus, routers: RouterStatus[]): Status {
  if (!route.published) return { tone: "warning", label: "Not published" };
  if (route.failed) return { tone: "bad", label: "Failed" };
  // Another proxy may serve the route.
  if (!routers.some(({ connected }) => connected)) return { tone: "warning", label: "No router" };
  if (route.sleeping) return { tone: "idle", label: "Sleeping" };
  if (route.backends.length === 0) return { tone: "bad", label: "Down" };

  const broken = routers.flatMap(({ brokenPaths }) => brokenPaths.filter(leadsTo(route)));
  if (route.unreached || broken.some(({ failsClients }) => failsClients)) {
    return { tone: "bad", label: "Unreachable" };
  }
  // The routers try unready instances as their last resort.
  if (route.ready === 0) return { tone: "warning", label: "Unhealthy" };
  if (route.certificate?.state === "pending") return { tone: "busy", label: "Pending" };
  if (route.problems.length > 0 || broken.length > 0) return { tone: "warning", label: "Degraded" };
  return { tone: "good", label: "Ready" };
}

function leadsTo({ backends }: RouteStatus) {
  return ({ host, ports }: BrokenPath) =>
    ports.some((port) => backends.includes(`${host}:${port}`));
}

export function routerState(router: RouterStatus): Status {
  if (!router.connected) return { tone: "bad", label: "Silent" };
  if (routerProblems(router).length > 0) return { tone: "warning", label: "Degraded" };
  return { tone: "good", label: "Connected" };
}

/** A route's problems include those of its certificate. */
export function problemsOf({ routes, routers }: RouteOverview): Problem[] {
  const ofRoutes = routes.flatMap((route) => {
    const { tone, label } = routeState(route, routers);
    const texts = [...route.problems];
    if (label === "Down" || label === "Unhealthy") {
      texts.push(`no instance is ready; run \`mezzo app explain ${route.apps[0]}\``);
    }
    return texts.map((text): Problem => ({ tone, subject: route.url, text }));
  });
  const ofRouters = routers.flatMap((router) => {
    const { tone } = routerState(router);
    return routerProblems(router).map((text) => ({ tone, subject: `Router ${router.name}`, text }));
  });
  return [...ofRoutes, ...ofRouters];
}

function routerProblems({ connected, problems, overloads, brokenPaths }: RouterStatus): string[] {
  if (!connected) return ["does not report; run `mezzo doctor` on its machine"];
  return [
    ...problems,
    ...overloads.map(({ message }) => message),
    ...brokenPaths.map(describePath),
  ];
}

function describePath({ app, host, ports, refused }: BrokenPath): string {
  const target = `${app} at ${host}:${ports.join(",")} (${refused ? "refused" : "no answer"})`;
  return `cannot connect to ${target}; \`mezzo routes\` gives the remedy`;
}

/** Returns each host's certificate once. */
export function certificatesOf(routes: RouteStatus[]): CertificateStatus[] {
  const all = routes.flatMap(({ certificate }) => certificate ?? []);
  return [...new Map(all.map((certificate) => [certificate.host, certificate])).values()];
}

export function matches({ url, apps }: RouteStatus, text: string): boolean {
  return [url, ...apps].some((name) => name.toLowerCase().includes(text.trim().toLowerCase()));
}
