// The protocol between the page and the master (`master/web`).
//
// A tab opens one WebSocket to `SOCKET_PATH`. Each text message is one JSON value. The page sends
// requests; the master answers each request with any number of `data` messages, and finally with
// `end` or `error`. The socket closes when the leader changes, the ACLs change or the login ends.
// The page then connects again and repeats its open watches and streams.
//
// Logins and downloads use plain HTTP: see `docs/security/web.md`.
//
// Times are seconds since 1970. Types with snake_case fields are messages of `proto/` in Mesos'
// JSON, which omits empty lists and may omit zero, false and "".

export const SOCKET_PATH = "/ui/api/socket";

/** A request replaces the open request with the same id. At most 256 requests can be open. */
export type ClientMessage =
  { id: number; method: keyof Methods; params: unknown } | { id: number; method: "cancel" };

/** Messages may still arrive for a cancelled id. A heartbeat follows 5 s without a message. */
export type ServerMessage =
  | { type: "data"; id: number; data: unknown }
  | { type: "end"; id: number }
  | { type: "error"; id: number; error: Failure }
  | { type: "heartbeat" };

/** `status` is an HTTP status code. After 502 or 503, a retry may succeed. */
export type Failure = { status: number; message: string };

export type Methods = Watches & Streams & Calls;
type Method<Params, Data> = { params: Params; data: Data };
type NoParams = Record<string, never>;

/**
 * Methods that send the current value, and then each new value, at most four times a second.
 * A detail is null while its object does not exist or is hidden by the ACLs.
 */
export interface Watches {
  overview: Method<NoParams, Overview>;
  /** A sample every 10 s since the election, for up to an hour. Empty if the ACLs hide anything. */
  history: Method<NoParams, Sample[]>;
  map: Method<NoParams, ClusterMap>;
  task: Method<TaskRef, TaskDetail | null>;
  agent: Method<{ agentId: string }, AgentDetail | null>;
  framework: Method<{ frameworkId: string }, FrameworkDetail | null>;
  masters: Method<NoParams, Masters>;
  /** A sample from the task's agent every 2 s. Counters are cumulative. */
  usage: Method<TaskRef, Usage>;
  /** Repeats a `GET` on the app scheduler after each change of its apps. */
  schedulerWatch: Method<{ path: string }, SchedulerResponse>;
}

/** Methods whose messages build on the previous messages. */
export interface Streams {
  window: Method<WindowQuery, WindowUpdate<Rows[Table]>>;
  readFile: Method<ReadFile, FileChunk>;
  /** Runs a command in a task until the request is cancelled. It must not be repeated. */
  terminal: Method<TaskRef & { command: string[]; rows: number; columns: number }, TerminalEvent>;
}

/** Methods with exactly one `data` message. */
export interface Calls {
  /** Up to five objects of each kind whose id or name contains the text. */
  search: Method<{ text: string }, SearchResult[]>;
  /** Null if the user has the permission; otherwise a sentence that names the denying rule. */
  permission: Method<Permission, string | null>;
  /**
   * A call of the operator API, such as DRAIN_AGENT, TEARDOWN, UPDATE_QUOTA, DESTROY_VOLUMES or
   * GET_MAINTENANCE_SCHEDULE. Calls that list the cluster's state are refused: use a window.
   */
  operator: Method<{ type: string; [field: string]: unknown }, Record<string, unknown>>;
  killTask: Method<TaskRef, null>;
  resizeTask: Method<ResizeRequest, unknown>;
  /** With `nodeId` 0 the leader chooses. The socket may close before the answer arrives. */
  handOver: Method<{ nodeId: number }, null>;
  /** Scans all agents, so call it on demand only. */
  explain: Method<{ frameworkId: string } | { role: string } | { agentId: string }, Explanation>;
  /** Answers when the terminal with this id has accepted the input. */
  terminalInput: Method<{ id: string } & TerminalAction, null>;
  listFiles: Method<FileRef, FileEntry[]>;
  agentImages: Method<{ agentId: string }, { images?: StoredImage[] }>;
  agentVolumes: Method<{ agentId: string }, { volumes?: StoredVolume[] }>;
  agentFeatures: Method<{ agentId: string }, { features_off?: FeatureOff[] }>;
  /** Deletes a named volume. */
  removeVolume: Method<{ agentId: string; role: string; name: string }, null>;
  /** A request to the app scheduler. Fails with 503 if no scheduler can be reached. */
  scheduler: Method<{ method: string; path: string; body?: unknown }, SchedulerResponse>;
}

// Terminals

/** `data` is Base64. After `paused`, the master waits for the action `resume`. */
export type TerminalEvent =
  | { type: "started"; id: string }
  | { type: "output"; data: string; paused: boolean }
  | { type: "exited"; code: number; message: string };

export type TerminalAction =
  | { type: "keys"; text: string }
  | { type: "resize"; rows: number; columns: number }
  | { type: "resume" };

// Windows

export interface Rows {
  tasks: TaskRow;
  agents: AgentRow;
  frameworks: FrameworkRow;
  roles: RoleRow;
  volumes: VolumeRow;
  offers: OfferRow;
}
export type Table = keyof Rows;

export interface WindowQuery<T extends Table = Table> {
  table: T;
  filter?: Filter;
  /** By default, tasks, frameworks and offers are newest first, and other rows sorted by name. */
  order?: { by: Column; descending?: boolean };
  first: number;
  /** At most 500. */
  count: number;
}

/** A table ignores empty fields, and fields that do not apply to its rows. */
export interface Filter {
  /** Part of an id or a name, in any case. For agents also of the zone or of `attribute:value`. */
  text?: string;
  /** The row's `state`. For tasks also "active" or "ended". */
  state?: string;
  frameworkId?: string;
  agentId?: string;
  /** Beginning of a task's id. */
  idPrefix?: string;
  /** A task's exact name, which finds its earlier runs. */
  name?: string;
  /** Id of a task's pod. */
  pod?: string;
  /** Role of a framework, volume or offer. */
  role?: string;
  zone?: string;
}

/** "cpus", "mem" and "disk" are the allocated amounts; "disk" is also the size of a volume. */
export type Column = "time" | "name" | "state" | "cpus" | "mem" | "disk" | "tasks";

export interface WindowUpdate<Row> {
  /** Number of rows that match the filter. */
  total: number;
  /** False if more than 20,000 tasks match. They are then sorted by "time". */
  sortable: boolean;
  /** The keys of the window's rows, in order. */
  keys: string[];
  /** The rows that the previous update's window lacked, or that have changed since. */
  rows: Row[];
}

/** Scalar resources by name. "mem" and "disk" are in MiB. An absent name means 0. */
export type Amounts = Partial<Record<string, number>>;
export type TaskRef = { frameworkId: string; taskId: string };

export interface TaskRow extends TaskRef {
  key: string;
  name: string;
  /** For example "TASK_RUNNING". */
  state: string;
  healthy: boolean | null;
  /** Time of the last answer of a suspect agent. `state` and `healthy` are then out of date. */
  silentSince: number | null;
  frameworkName: string;
  agentId: string;
  hostname: string;
  /** The first eight host ports. */
  ports: number[];
  role: string;
  resources: Amounts;
  startedAt: number | null;
  endedAt: number | null;
  /** The beginning of the last status message. */
  message: string;
}

export interface TaskDetail extends TaskRow {
  /** Id of the task's pod. */
  pod: string | null;
  /** The revocable part of `resources`. */
  borrowed: Amounts;
  user: string;
  image: string | null;
  labels: Record<string, string>;
  /** Finite limits only. */
  limits: Amounts;
  ipAddresses: string[];
  /** Oldest first. */
  statuses: TaskStatus[];
  /** The object of `teardown_frameworks`, the permission to kill the task. */
  frameworkPrincipal: string;
}

export interface TaskStatus {
  state: string;
  time: number | null;
  message: string;
  reason: string | null;
  source: string | null;
  healthy: boolean | null;
  exitCode: number | null;
  signal: number | null;
  outOfMemory: boolean;
}

export type AgentState =
  | "active"
  | "deactivated"
  | "draining"
  | "drained"
  | "shutting_down"
  | "disconnected"
  | "recovering"
  | "suspect"
  | "unreachable"
  | "gone";

export interface AgentRow {
  key: string;
  agentId: string;
  hostname: string;
  port: number;
  state: AgentState;
  /** Time of a suspect's last answer, the start of the drain, or the connection's last change. */
  since: number;
  version: string;
  region: string | null;
  zone: string | null;
  attributes: Record<string, string>;
  total: Amounts;
  allocated: Amounts;
  offered: Amounts;
  /** Number of tasks that have not ended. */
  tasks: number;
}

export interface AgentDetail extends AgentRow {
  /** The resources that the agent can lend. `total` and `allocated` exclude them. */
  revocable: Amounts;
  lent: Amounts;
  registeredAt: number;
  /** Faults of the machine, each with its cause and remedy. Older masters omit the field. */
  problems?: string[];
  roles: { role: string; reserved: Amounts; allocated: Amounts }[];
  frameworks: { frameworkId: string; name: string; tasks: number; allocated: Amounts }[];
}

export interface FrameworkRow {
  key: string;
  frameworkId: string;
  name: string;
  state: "active" | "inactive" | "disconnected" | "recovered" | "completed";
  user: string;
  principal: string;
  roles: string[];
  registeredAt: number;
  endedAt: number | null;
  allocated: Amounts;
  offered: Amounts;
  /** The largest share of a resource of the cluster that is allocated, from 0 to 1. */
  share: number;
  tasks: number;
  offers: number;
}

export interface FrameworkDetail extends FrameworkRow {
  hostname: string | null;
  /** Untrusted: may have any scheme. */
  webUrl: string | null;
  failoverTimeoutSeconds: number;
  capabilities: string[];
  /** The share that the weights give the framework if all frameworks want more, from 0 to 1. */
  fairShare: number;
}

/** Amounts include the subroles. In the default order, subroles follow their parent. */
export interface RoleRow {
  key: string;
  name: string;
  weight: number;
  guarantees: Amounts;
  preemptible: boolean;
  limits: Amounts;
  allocated: Amounts;
  offered: Amounts;
  reserved: Amounts;
  /** The amounts that count against the quota. */
  consumed: Amounts;
  share: number;
  frameworks: number;
  /** True for the role with frameworks that is first in the order of weighted shares. */
  next: boolean;
}

/** A persistent volume. `agentVolumes` adds the used space and the named volumes. */
export interface VolumeRow {
  key: string;
  name: string;
  state: "used" | "unused";
  role: string;
  /** The creator: the object of `destroy_volumes`. */
  principal: string;
  agentId: string;
  hostname: string;
  sizeMib: number;
  shared: boolean;
  /** For an unused volume, the end of its last task, if the master remembers that task. */
  lastUsedAt: number | null;
  /** The volume for DESTROY_VOLUMES. */
  resource: unknown;
}

export interface OfferRow {
  key: string;
  frameworkId: string;
  frameworkName: string;
  agentId: string;
  hostname: string;
  role: string;
  resources: Amounts;
  since: number;
}

// Overview

/** The object or list that a search result, problem or event refers to. */
export type Target =
  | ({ kind: "task" } & TaskRef)
  | { kind: "agent"; agentId: string }
  | { kind: "framework"; frameworkId: string }
  | { kind: "role"; role: string }
  | { kind: "list"; table: Table; state: string }
  | { kind: "masters" };

export type Severity = "info" | "warning" | "critical";
export type SearchResult = { name: string; state: string; target: Target };
export type Problem = { severity: Severity; message: string; target: Target };
export type ClusterEvent = Problem & { time: number };
export type Sample = { time: number; total: Amounts; allocated: Amounts; tasks: number };

export interface Overview {
  /** The value of `--cluster`. */
  cluster: string | null;
  version: string;
  /** The cluster's health in one sentence. */
  summary: string;
  /** Most severe first. */
  problems: Problem[];
  /** Newest first, at most 30. */
  events: ClusterEvent[];
  agents: Partial<Record<AgentState, number>>;
  /** Numbers of frameworks and tasks that have not ended. */
  frameworks: number;
  tasks: number;
  total: Amounts;
  allocated: Amounts;
  offered: Amounts;
}

/** At most 256 cells, sorted by zone and host name. In a larger cluster a cell has many agents. */
export type ClusterMap = MapCell[];

export interface MapCell {
  agents: number;
  /** Number of the cell's agents that are not "active". */
  inactive: number;
  /** These four fields describe the cell's first agent. */
  agentId: string;
  hostname: string;
  zone: string | null;
  state: AgentState;
  total: Amounts;
  allocated: Amounts;
  taskCount: number;
  /** Empty if the cluster has more than 256 agents or 2,000 tasks. */
  tasks: (TaskRef & { name: string; state: string; resources: Amounts })[];
}

export interface Masters {
  clusterId: string;
  term: number;
  /** Index of the last entry of the replicated log. */
  lastIndex: number;
  electedAt: number;
  masters: {
    nodeId: number;
    address: string;
    leads: boolean;
    votes: boolean;
    active: boolean;
    /** Number of log entries that the master lacks. */
    behind: number;
    release: string;
  }[];
}

/** `action` is the name of an ACL, such as "drain_agents". No `object` means all objects. */
export type Permission = { action: string; object?: string };

/** `ExplainResponse`, with the names for the ids of its agents and frameworks. */
export interface Explanation {
  claims?: Claim[];
  quotas?: { role: string; guarantees?: Amounts; limits?: Amounts; consumed?: Amounts }[];
  free?: string;
  inactive_agents?: number;
  left_out?: number;
  names: Record<string, string>;
}

interface ResizeRequest {
  framework_id: { value: string };
  task_id: { value: string };
  size: {
    resources: { name: string; type: string; scalar: { value: number } }[];
    limits: Record<string, { value: number }>;
  };
}

export interface Claim {
  framework_id: string;
  role: string;
  standing: "WAITING" | "SUPPRESSED" | "DISCONNECTED";
  before?: number;
  weight: number;
  dominant_resource?: string;
  dominant_share?: number;
  /** Why the master has not yet evicted tasks for the framework. */
  preemption?: string;
  held?: Amounts;
  commits?: { placed?: number; conflicted?: number; last_conflict?: string };
  agents?: {
    obstacle: Obstacle;
    agents: number;
    example_agent_id: string;
    refused_for_seconds?: number;
  }[];
}

export type Obstacle =
  | "NONE"
  | "GPUS"
  | "REGION"
  | "TOO_LITTLE"
  | "LIMIT"
  | "HEADROOM"
  | "CONDITION"
  | "REFUSED"
  | "CONSTRAINTS"
  | "KEPT"
  | "POLICY";

// Relayed to agents and to the app scheduler

/** `path` is relative to the task's sandbox. */
export type FileRef = TaskRef & { path: string };
export type FileEntry = { name: string; directory: boolean; size: number; modifiedAt: number };

export interface ReadFile extends FileRef {
  /** A negative offset counts from the end. */
  offset: number;
  /** Maximum number of bytes. */
  length?: number;
  follow?: boolean;
  withRotated?: boolean;
}

/** `data` is base64. The first chunk is empty, and repeats the requested offset. */
export type FileChunk = { offset: number; data: string };
export type SchedulerResponse = { status: number; body: unknown };
export type FeatureOff = { name: string; reason: string; instead: string };

export interface StoredImage {
  name: string;
  digest: string;
  size_bytes?: number;
  last_used_unix_secs?: number;
  in_use?: boolean;
}

export interface StoredVolume {
  role: string;
  name: string;
  /** Absent for a named volume. */
  resource?: unknown;
  used_bytes?: number;
  in_use?: boolean;
}

/** `StatisticsResponse` for one task. */
export type Usage = { tasks?: TaskStatistics[]; features_off?: FeatureOff[] };

export interface TaskStatistics {
  /** The numbers of `ResourceStatistics`, such as `cpus_user_time_secs` and `mem_limit_bytes`. */
  statistics?: { timestamp: number } & Partial<Record<string, number>>;
  kernel?: {
    network?: { ipv4?: Traffic; ipv6?: Traffic; tcp_rtt_mean_us?: number };
    tcp_retransmits?: number;
    scheduler?: { run_delay_ns?: number; run_delay_p50_ns?: number; run_delay_p99_ns?: number };
    block?: { read_bytes?: number; written_bytes?: number };
    oom_kills?: number;
    ports?: { denials?: number; listen_drops?: number };
    device_denials?: number;
  };
  denials?: Denial[];
}

export type Traffic = Partial<
  Record<"tcp" | "udp" | "other", { bytes_in?: number; bytes_out?: number }>
>;

export interface Denial {
  timestamp: number;
  command?: string;
  enforced?: boolean;
  port?: { way: "BIND" | "BIND_EPHEMERAL" | "LISTEN"; protocol?: number; port?: number };
  device?: { block?: boolean; major?: number; minor?: number };
}
