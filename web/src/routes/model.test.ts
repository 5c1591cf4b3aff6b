import { expect, test } from "vitest";
import type { CertificateStatus, RouterStatus, RouteStatus } from "../apps/model";
import { certificatesOf, problemsOf, routerState, routeState } from "./model";

const ROUTE: RouteStatus = {
  url: "https://shop.test",
  apps: ["/shop/web"],
  published: true,
  backends: ["10.0.0.1:31000"],
  ready: 1,
  sleeping: false,
  certificate: null,
  switching: false,
  unreached: false,
  failed: false,
  problems: [],
};
const ROUTER: RouterStatus = {
  name: "r1",
  httpPorts: [80],
  httpsPort: 443,
  embedded: false,
  connected: true,
  problems: [],
  overloads: [],
  brokenPaths: [],
};

const label = (route: Partial<RouteStatus>, router: Partial<RouterStatus> = {}) =>
  routeState({ ...ROUTE, ...route }, [{ ...ROUTER, ...router }]).label;

test("a route serves only with an instance, a router and no problem", () => {
  expect(label({})).toBe("Ready");
  expect(label({ backends: [] })).toBe("Down");
  expect(label({ ready: 0 })).toBe("Unhealthy");
  expect(label({ backends: [], sleeping: true })).toBe("Sleeping");
  expect(label({ sleeping: true }, { connected: false })).toBe("No router");
  expect(label({ published: false })).toBe("Not published");
  expect(label({ failed: true })).toBe("Failed");
  expect(label({ unreached: true })).toBe("Unreachable");
  expect(label({ problems: ["the renewal is under way"] })).toBe("Degraded");
});

test("a broken path counts only for the routes that use its port", () => {
  const path = { app: "/shop/web", host: "10.0.0.1", refused: true, failsClients: true };
  expect(label({}, { brokenPaths: [{ ...path, ports: [31000] }] })).toBe("Unreachable");
  expect(label({}, { brokenPaths: [{ ...path, ports: [31001] }] })).toBe("Ready");
  expect(routerState({ ...ROUTER, brokenPaths: [{ ...path, ports: [1] }] }).tone).toBe("warning");
});

test("states without a message from the scheduler name a command", () => {
  const routers = [ROUTER, { ...ROUTER, name: "r2", connected: false }];
  const problems = problemsOf({ routes: [{ ...ROUTE, backends: [] }], routers });
  expect(problems.map(({ tone, subject, text }) => `${tone} ${subject} ${text}`)).toEqual([
    expect.stringMatching(/^bad https:.*mezzo app explain \/shop\/web/),
    expect.stringMatching(/^bad Router r2 .*mezzo doctor/),
  ]);
});

test("the paths of a host share its certificate", () => {
  const certificate = { host: "shop.test" } as CertificateStatus;
  const routes = [ROUTE, { ...ROUTE, certificate }, { ...ROUTE, certificate: { ...certificate } }];
  expect(certificatesOf(routes)).toEqual([certificate]);
});
