import { expect, test } from "vitest";
import { withEdits } from "../apps/json";
import * as bind from "./bindings";
import { lineNumber, locate, parse, print } from "./document";
import newApp from "./newApp.json";
import { NAME, TEMPLATES } from "./sections";

test("an input changes only its own field", () => {
  const app = { id: "/web", container: { docker: { image: "a", privileged: true } }, future: [1] };
  expect(bind.image.write(app, "b")).toEqual({
    ...app,
    container: { docker: { image: "b", privileged: true } },
  });
});

test.each([
  ["0.5", 0.5],
  ["0", 0],
  ["many", "many"],
  ["", undefined],
])("the number input %j becomes %j", (input, cpus) => {
  expect(bind.number("cpus").write({ cpus: 1 }, input)).toEqual({ cpus });
});

test("a job without a schedule stays a job", () => {
  const scheduled = bind.schedule.write({ mezzo: { job: {} } }, "@daily");
  expect(bind.schedule.read(scheduled)).toBe("@daily");
  expect(bind.schedule.write(scheduled, "")).toEqual({ mezzo: { job: {} } });
});

test("a draft keeps the changes that others have made meanwhile", () => {
  const old = { mem: 64, env: { A: "1", B: "1" }, cmd: "v1" };
  const edited = { mem: 128, env: { A: "1" }, cmd: "v1" };
  const current = { mem: 64, env: { A: "2", B: "1", C: "2" }, cmd: "v2" };
  expect(withEdits(current, old, edited)).toEqual({ mem: 128, env: { A: "2", C: "2" }, cmd: "v2" });
});

test("a container port moves the app from the host's network to the bridge", () => {
  expect(bind.containerPort.write({ portDefinitions: [{}] }, "80")).toEqual({
    container: { type: "MESOS", portMappings: [{ containerPort: 80 }] },
    networks: [{ mode: "container/bridge" }],
  });
});

test("an image joins the cluster network, where only a route publishes its port", () => {
  const joined = bind.withDefaultNetwork(bind.image.write({}, "nginx"));
  expect(bind.network.read(joined)).toBe("cluster");
  const app = bind.containerPort.write(joined, "80");
  const hostPort = "container.portMappings.0.hostPort";
  expect(app).not.toHaveProperty(hostPort);
  expect(bind.routes.write(app, "web.localhost")).toHaveProperty(hostPort, 0);
  expect(bind.network.read(bind.withDefaultNetwork(bind.network.write(app, "host")))).toBe("host");
});

// An end-to-end test compares the app from this file with the apps from flags and from Compose.
test("the form sends only its user's input", () => {
  const named = NAME.binding.write(TEMPLATES.app, "/shop/form");
  const joined = bind.withDefaultNetwork(bind.image.write(named, "IMAGE"));
  expect(bind.routes.write(bind.containerPort.write(joined, "80"), "form.test")).toEqual(newApp);
});

test("a health check path replaces the default check, and its removal leaves no empty list", () => {
  const checked = bind.healthPath.write({ healthChecks: [{ protocol: "MESOS_TCP" }] }, "/up");
  expect(checked).toEqual({ healthChecks: [{ protocol: "MESOS_HTTP", path: "/up" }] });
  expect(bind.healthPath.write(checked, "")).toEqual({});
});

test("the environment keeps values that the form cannot show", () => {
  const hidden = { KEY: { secret: "key" }, PEM: "a\nb" };
  const app = { env: { ...hidden, A: "1" } };
  expect(bind.environment.read(app)).toBe("A=1");
  expect(bind.environment.write(app, "B=x=y\n")).toEqual({ env: { ...hidden, B: "x=y" } });
});

test("an edited command keeps its other arguments", () => {
  const args = ["sh", "-c", `echo "it's"\n\\ $HOME`, ""];
  const input = String.raw`${bind.args.read({ args })} --to="a \"b\"" c\ d`;
  expect(bind.args.write({ args }, input)).toEqual({ args: [...args, '--to=a "b"', "c d"] });
});

test("routes are edited as URLs", () => {
  const routes = [
    { host: "a", protocol: "https", path: "/x", certificate: "c" },
    { protocol: "tcp", port: 1, portIndex: 1 },
  ];
  expect(bind.routes.read({ mezzo: { routes } })).toBe("https://a/x, tcp://:1");
  const edited = [
    { ...routes[0], path: "/y" },
    { ...routes[1], port: 2 },
  ];
  expect(bind.routes.write({ mezzo: { routes } }, "https://a/y, tcp://:2")).toEqual({
    mezzo: { routes: edited },
  });
});

test("a renamed route keeps its port", () => {
  expect(bind.routes.write({ mezzo: { routes: [{ host: "a", portIndex: 1 }] } }, "b, c")).toEqual({
    mezzo: { routes: [{ host: "b", portIndex: 1 }, { host: "c" }] },
  });
});

test.each([
  ["/volumes(1)/mode", '"mode": "XX"'],
  ["/volumes(2)/mode", '"volumes": ['],
  ["/mode", '"mode": 1'],
  ["/", "{"],
])("an error at %s marks %s", (path, marked) => {
  const text = print({ volumes: [{ mode: "RW" }, { mode: "XX" }], mode: 1 });
  const { from, to } = locate(text, path, "is invalid");
  expect(text.slice(from, to)).toBe(marked);
});

test("a syntax error is reported at its line", () => {
  const text = '{\n"a": 1,\n"b": nope\n}';
  expect(lineNumber(text, parse(text).syntaxError?.from ?? 0)).toBe(3);
});
