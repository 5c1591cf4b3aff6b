/** Translates between the inputs of the form and a definition. Other fields stay as they are. */

import { asArray, asObject, type Path, valueAt, withValue } from "../apps/json";
import { shellQuote } from "../format";

export interface Binding {
  /** The field whose errors appear at the input. */
  path: Path;
  /** The other fields that empty input changes. They return with the next input. */
  cleared?: Path[];
  read(definition: unknown): string;
  write(definition: unknown, input: string): unknown;
}

function show(value: unknown): string {
  return typeof value === "string" ? value : (JSON.stringify(value ?? undefined) ?? "");
}

export function text(...path: Path): Binding {
  return {
    path,
    read: (definition) => show(valueAt(definition, path)),
    write: (definition, input) => withValue(definition, path, input || undefined),
  };
}

/** Keeps other input as text, which the validator then rejects or reads as a duration. */
export function number(...path: Path): Binding {
  const convert = (input: string) => (Number.isFinite(Number(input)) ? Number(input) : input);
  return {
    ...text(...path),
    write: (definition, input) => withValue(definition, path, input ? convert(input) : undefined),
  };
}

/** Binds the main field of an object. Input creates the object, and empty input removes it. */
function mainField(binding: Binding, defaults = {}): Binding {
  const parent = binding.path.slice(0, -1);
  return {
    ...binding,
    cleared: [typeof parent.at(-1) === "number" ? parent.slice(0, -1) : parent],
    write: (definition, input) =>
      input
        ? binding.write(withDefault(definition, parent, defaults), input)
        : withValue(definition, parent, undefined),
  };
}

/** Takes the fields that empty input has removed from `earlier`. */
export function withClearedFields(
  definition: unknown,
  { cleared = [] }: Binding,
  earlier: unknown,
) {
  const restore = (result: unknown, path: Path) => withValue(result, path, valueAt(earlier, path));
  return cleared.reduce(restore, definition);
}

function withDefault(definition: unknown, path: Path, value: unknown): unknown {
  return withValue(definition, path, valueAt(definition, path) ?? value);
}

/** Adjusts the fields that depend on an input. */
function adjusting(binding: Binding, adjust: Binding["write"]): Binding {
  return {
    ...binding,
    write: (definition, input) => adjust(binding.write(definition, input), input),
  };
}

export const schedule = mainField(text("mezzo", "job", "schedule", "cron"));

const AUTOSCALE = ["mezzo", "autoscale"];

/** Binds a setting of the autoscaler. Emptying both bounds turns it off. */
export function autoscale(...path: Path): Binding {
  return adjusting(number(...AUTOSCALE, ...path), (definition, input) => {
    const { min, max } = asObject(valueAt(definition, AUTOSCALE));
    const isOff = !input && min === undefined && max === undefined;
    return isOff ? withValue(definition, AUTOSCALE, undefined) : definition;
  });
}

const FIRST_CHECK = ["healthChecks", 0];

/** A path makes the first check an HTTP check. A new app without checks gets the default check. */
export const healthPath = adjusting(
  mainField(text(...FIRST_CHECK, "path")),
  (definition, input) => {
    if (!valueAt(definition, FIRST_CHECK))
      return withValue(definition, ["healthChecks"], undefined);

    const { protocol, command, ...check } = asObject(valueAt(definition, FIRST_CHECK));
    if (!input || show(protocol).includes("HTTP")) return definition;
    return withValue(definition, FIRST_CHECK, { ...check, protocol: "MESOS_HTTP" });
  },
);

/** The default type of a container, `DOCKER`, requires an image. */
export const image: Binding = {
  ...adjusting(mainField(text("container", "docker", "image")), withValidType),
  cleared: [
    ["container", "docker"],
    ["container", "type"],
  ],
};

function withValidType(definition: unknown): unknown {
  const hasImage = valueAt(definition, ["container", "docker"]) !== undefined;
  return hasImage ? definition : withValue(definition, ["container", "type"], "MESOS");
}

const MODES = new Map([
  ["host", "host"],
  ["bridge", "container/bridge"],
]);
const FIRST_MAPPING = ["container", "portMappings", 0];

/** The first network, as `--network` names it. */
export const network: Binding = {
  path: ["networks"],
  read(definition) {
    const { mode, name } = asObject(valueAt(definition, ["networks", 0]));
    return [...MODES].find(([, known]) => known === mode)?.[0] ?? show(name);
  },
  write(definition, input) {
    if (!input) return withValue(definition, ["networks"], undefined);
    const mode = MODES.get(input);
    if (mode) return withValue(definition, ["networks"], [{ mode }]);
    const old = asObject(valueAt(definition, ["networks", 0]));
    const joined = withValue(definition, ["networks", 0], {
      ...old,
      mode: "container",
      name: input,
    });
    return withRoutedPort(joined);
  },
};

/** Puts a new app with an image on the cluster network, as `mezzo app create` does. */
export function withDefaultNetwork(definition: unknown): unknown {
  const isChosen = valueAt(definition, ["networks"]) ?? valueAt(definition, ["portDefinitions"]);
  return isChosen || !image.read(definition) ? definition : network.write(definition, "cluster");
}

/** Port mappings require a network other than the host's. */
export const containerPort = adjusting(
  mainField(number(...FIRST_MAPPING, "containerPort")),
  (definition, input) => {
    const mode = valueAt(definition, ["networks", 0, "mode"]) ?? "host";
    if (!input || mode !== "host") return withRoutedPort(definition);
    const networks = [{ mode: "container/bridge" }];
    return withValidType({ ...asObject(definition), networks, portDefinitions: undefined });
  },
);

/** On the cluster network, a port stays private unless a router must reach it. */
function withRoutedPort(definition: unknown): unknown {
  const isRouted = network.read(definition) === "cluster" && routesOf(definition).length > 0;
  if (!isRouted || !valueAt(definition, FIRST_MAPPING)) return definition;
  return withDefault(definition, [...FIRST_MAPPING, "hostPort"], 0);
}

const QUOTED = /'([^']*)'|"((?:\\.|[^"\\])*)"|\\(.)/gs;
const WORD = new RegExp(`(?:${QUOTED.source}|\\S)+`, "gs");

function unquote(word: string): string {
  return word.replace(
    QUOTED,
    (_, single?: string, double?: string, escaped = "") =>
      single ?? double?.replace(/\\(["\\$`])/g, "$1") ?? escaped,
  );
}

/** Words with a shell's quotes. They stay `args`, because `cmd` bypasses an image's entrypoint. */
export const args: Binding = {
  path: ["args"],
  read: (definition) =>
    asArray(valueAt(definition, ["args"]))
      .map(show)
      .map(shellQuote)
      .join(" "),
  write: (definition, input) =>
    withValue(definition, ["args"], (input.match(WORD) ?? []).map(unquote)),
};

const ROUTES = ["mezzo", "routes"];
const routesOf = (definition: unknown) => asArray(valueAt(definition, ROUTES));
const ROUTE_URL = /^(?:(https?|grpc):\/\/)?([^/:?]+)(\/[^?]*)?$/;

function urlOf(route: unknown): string {
  if (typeof route === "string") return route;
  const { protocol, host = "", port, path = "" } = asObject(route);
  return `${protocol ? `${protocol}://` : ""}${host}${port ? `:${port}` : ""}${path}`;
}

/** Returns a route with another URL. The scheduler judges a URL that has an unknown form. */
function withUrl(route: unknown, url: string): unknown {
  const { portIndex, certificate, timeout } = asObject(route);
  const port = /^tcp:\/\/:([1-9]\d*)$/.exec(url)?.[1];
  if (port) return { protocol: "tcp", port: Number(port), portIndex };
  if (url.includes("?")) return url;
  const [, protocol, host = url, path] = ROUTE_URL.exec(url) ?? [];
  return { host, portIndex, protocol, path, certificate, timeout };
}

/** Host names or URLs, separated by commas. An edited route keeps its other settings. */
export const routes: Binding = {
  path: ROUTES,
  read: (definition) => routesOf(definition).map(urlOf).join(", "),
  write(definition, input) {
    const old = routesOf(definition);
    const edited = (input.match(/[^\s,]+/g) ?? []).map(
      (url, index) => old.find((route) => urlOf(route) === url) ?? withUrl(old[index], url),
    );
    return withRoutedPort(withValue(definition, ROUTES, edited));
  },
};

const variablesOf = (definition: unknown) => Object.entries(asObject(valueAt(definition, ["env"])));
const fitsLine = ([, value]: [string, unknown]) =>
  typeof value === "string" && !value.includes("\n");

/** Lines of `NAME=value`. Secrets and values of several lines appear only in the JSON. */
export const environment: Binding = {
  path: ["env"],
  read: (definition) =>
    variablesOf(definition)
      .filter(fitsLine)
      .map((variable) => variable.join("="))
      .join("\n"),
  write(definition, input) {
    const hidden = variablesOf(definition).filter((variable) => !fitsLine(variable));
    const typed = Array.from(input.matchAll(/^([^=\n]+)=?(.*)$/gm), (match) => match.slice(1));
    return withValue(definition, ["env"], Object.fromEntries([...hidden, ...typed]));
  },
};
