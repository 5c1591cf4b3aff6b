// Messages of `proto/` that the master passes on, as far as the page reads them. They are part of
// the public API, so their fields keep their names. Mesos' JSON omits empty lists, and may omit
// zero, false and "".

import type { Amounts } from "../generated/master";

/** `ExplainResponse`, with the names for the ids of its agents and frameworks. */
export interface Explanation {
  claims?: Claim[];
  quotas?: { role: string; guarantees?: Amounts; limits?: Amounts; consumed?: Amounts }[];
  free?: string;
  inactive_agents?: number;
  left_out?: number;
  names: Record<string, string>;
}

export interface ResizeRequest {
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
  | "DEMANDS"
  | "POLICY";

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
  container_id: { value: string };
  /** The numbers of `ResourceStatistics`, such as `cpus_user_time_secs` and `mem_limit_bytes`. */
  statistics?: { timestamp: number } & Partial<Record<string, number>>;
  kernel?: {
    network?: { tcp_rtt_mean_us?: number };
    tcp_retransmits?: number;
    scheduler?: { run_delay_ns?: number; run_delay_p50_ns?: number; run_delay_p99_ns?: number };
    block?: { read_bytes?: number; written_bytes?: number };
    oom_kills?: number;
    ports?: { denials?: number; listen_drops?: number };
    device_denials?: number;
  };
  denials?: Denial[];
}

/** `UsageHistoryResponse`. */
export interface UsageHistory {
  timestamp: number;
  containers?: {
    container_id: string;
    task_id: string;
    running?: boolean;
    samples: UsageSample[];
  }[];
}

export interface UsageSample {
  timestamp: number;
  memory_bytes?: number;
  cpu_ns?: number;
  run_delay_ns?: number;
  bytes_in?: number;
  bytes_out?: number;
  tcp_retransmits?: number;
  read_bytes?: number;
  written_bytes?: number;
  denied_connections?: number;
  denied_ports?: number;
  denied_devices?: number;
}

export interface Denial {
  timestamp: number;
  command?: string;
  enforced?: boolean;
  port?: { way: "BIND" | "BIND_EPHEMERAL" | "LISTEN"; protocol?: number; port?: number };
  device?: { block?: boolean; major?: number; minor?: number };
}

/** `secrets.Call`. A value is Base64. */
export type SecretsCall =
  | { set: { role: string; name: string; value: string } }
  | { remove: { role: string; name: string } }
  | { list: { after_role?: string; after_name?: string } }
  | { get_status: Record<string, never> };

export interface SecretsResponse {
  stored?: { version: number; changed?: boolean };
  secrets?: SecretInfo[];
  more?: boolean;
  status?: { problem?: string; confidential?: boolean };
}

export interface SecretInfo {
  role: string;
  name: string;
  /** In ascending order. */
  versions: [SecretVersion, ...SecretVersion[]];
}

export interface SecretVersion {
  version: number;
  created: number;
  author?: string;
  unreadable?: boolean;
}
