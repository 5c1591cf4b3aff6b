// The protocol between the page and the master (`master/web`).
//
// A tab opens one WebSocket to `SOCKET_PATH`. Each text message is one JSON value. The page sends
// requests; the master answers each request with any number of `data` messages, and finally with
// `end` or `error`. The socket closes when the leader changes, the ACLs change or the login ends.
// The page then connects again and repeats its open watches and streams.
//
// Logins and downloads use plain HTTP: see `docs/operate/security.md`.
//
// The Rust types behind `../generated` document the fields. Times are seconds since 1970.

import type * as master from "../generated/master";
import type * as relay from "../generated/relay";
import type * as proto from "./proto";

export type * from "../generated/master";
export type * from "../generated/relay";
export type * from "./proto";

export const SOCKET_PATH = "/ui/api/socket";

/** At most 256 requests can be open. */
export type ClientMessage =
  | (master.ClientMessage & { method: keyof Methods })
  | (Omit<master.ClientMessage, "params"> & { method: "cancel" });

/** Messages may still arrive for a cancelled id. A heartbeat follows 5 s without a message. */
export type ServerMessage = master.DataMessage<unknown> | master.ControlMessage;

export type Methods = Watches & Streams & Calls;
type Method<Params, Data> = { params: Params; data: Data };
type NoParams = Record<string, never>;

/**
 * Methods that send the current value, and then each new value, at most four times a second.
 * A detail is null while its object does not exist or is hidden by the ACLs.
 */
export interface Watches {
  overview: Method<NoParams, master.Overview>;
  /** A sample every 10 s since the election, for up to an hour. Hidden roles are left out. */
  history: Method<NoParams, master.Sample[]>;
  map: Method<NoParams, master.MapCell[]>;
  task: Method<Pick<master.Ids, "frameworkId" | "taskId">, master.TaskDetail | null>;
  agent: Method<Pick<master.Ids, "agentId">, master.AgentDetail | null>;
  framework: Method<Pick<master.Ids, "frameworkId">, master.FrameworkDetail | null>;
  masters: Method<NoParams, master.Masters>;
  /** A sample from the task's agent every 3 s. Counters are cumulative. */
  usage: Method<relay.TaskRef, proto.Usage>;
  /** Repeats a `GET` on the app scheduler after each change of its apps. */
  schedulerWatch: Method<relay.SchedulerWatch, relay.SchedulerResponse>;
}

/** Methods whose messages build on the previous messages. */
export interface Streams {
  window: Method<WindowQuery, master.WindowUpdate<Rows[master.Table]>>;
  readFile: Method<relay.ReadFile, relay.FileChunk>;
  /** A task's output from `start`, until the task ends. */
  followLog: Method<relay.LogRequest, relay.LogPage>;
  /** The samples that an agent has recorded, and then new samples every 3 s. */
  usageHistory: Method<relay.UsageFilter, proto.UsageHistory>;
  /** Runs a command in a task until the request is cancelled. It must not be repeated. */
  terminal: Method<relay.OpenTerminal, relay.TerminalEvent>;
}

/** Methods with exactly one `data` message. */
export interface Calls {
  /** Up to five objects of each kind whose id or name contains the text. */
  search: Method<Pick<master.Filter, "text">, master.SearchResult[]>;
  /** Null if the user has the permission; otherwise a sentence that names the denying rule. */
  permission: Method<master.Permission, string | null>;
  appDefaults: Method<NoParams, master.AppDefaults>;
  /**
   * A call of the operator API, such as DRAIN_AGENT, TEARDOWN, UPDATE_QUOTA, DESTROY_VOLUMES or
   * GET_MAINTENANCE_SCHEDULE. Calls that list the cluster's state are refused: use a window.
   */
  operator: Method<{ type: string; [field: string]: unknown }, Record<string, unknown>>;
  /** A call of the secrets API. No response contains a value. */
  secrets: Method<proto.SecretsCall, proto.SecretsResponse>;
  /** Null if the cluster does not manage its users. No method changes users or logins. */
  users: Method<NoParams, master.Users | null>;
  killTask: Method<master.KillTask, null>;
  resizeTask: Method<proto.ResizeRequest, null>;
  /** With `nodeId` 0 the leader chooses. The socket may close before the answer arrives. */
  handOver: Method<master.HandOver, null>;
  /** Scans all agents, so call it on demand only. */
  explain: Method<master.Explain, proto.Explanation>;
  /** Answers when the terminal with this id has accepted the input. */
  terminalInput: Method<relay.TerminalInput, null>;
  /** One page of a task's output. Its `start` and `end` are the range that is left to read. */
  readLog: Method<relay.LogRequest, relay.LogPage>;
  listFiles: Method<relay.FileRef, relay.FileEntry[]>;
  agentImages: Method<relay.AgentRef, { images?: proto.StoredImage[] }>;
  agentVolumes: Method<relay.AgentRef, { volumes?: proto.StoredVolume[] }>;
  agentFeatures: Method<relay.AgentRef, { features_off?: proto.FeatureOff[] }>;
  /** Deletes a named volume. */
  removeVolume: Method<relay.VolumeRef, null>;
  /** A request to the app scheduler. Fails with 503 if no scheduler can be reached. */
  scheduler: Method<relay.SchedulerCall, relay.SchedulerResponse>;
}

export interface Rows {
  tasks: master.TaskRow;
  agents: master.AgentRow;
  frameworks: master.FrameworkRow;
  roles: master.RoleRow;
  volumes: master.VolumeRow;
  offers: master.OfferRow;
}

export type Filter = Partial<master.Filter>;
export type WindowQuery<T extends master.Table = master.Table> = master.Window & { table: T };
