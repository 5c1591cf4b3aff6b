//! The eBPF features and the programs that implement them.
//!
//! Without the kernel's type information (BTF), only `network`, `devices`, `addresses` and the
//! check of `bind` work. `oom_kills` needs the tracepoint `mark_victim` in the form of Linux 6.9,
//! which Debian's 6.1 has too. The values of a feature that is off are omitted, and never reported
//! as 0.
//!
//! After a change of the programs, run the suite `vm` with the filter `offered_ports::`, because
//! the verifier of Linux 6.1 rejects some code that newer kernels accept.

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::fmt;

/// An eBPF feature. A host can support each feature independently of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Feature {
    /// Network traffic: bytes and packets by IP version and transport protocol, and TCP round-trip
    /// times.
    Network,
    /// TCP retransmissions.
    Retransmits,
    /// CPU time, run-queue delays and context switches.
    Scheduler,
    /// Bytes and operations of block devices.
    Block,
    /// Forks, execs and exits, and the exit status of each container's first process.
    Processes,
    /// Out-of-memory kills, with the killed process and its memory usage.
    OomKills,
    /// Port access control.
    Ports,
    /// Device access control.
    Devices,
    /// Stable addresses, the resolver 127.0.0.11, and the protection of the cluster network's
    /// tunnel port.
    Addresses,
}

impl Feature {
    pub const ALL: [Feature; 9] = [
        Feature::Network,
        Feature::Retransmits,
        Feature::Scheduler,
        Feature::Block,
        Feature::Processes,
        Feature::OomKills,
        Feature::Ports,
        Feature::Devices,
        Feature::Addresses,
    ];

    /// Returns the name used in metrics and messages.
    pub fn name(self) -> &'static str {
        match self {
            Feature::Network => "network",
            Feature::Retransmits => "retransmits",
            Feature::Scheduler => "scheduler",
            Feature::Block => "block",
            Feature::Processes => "processes",
            Feature::OomKills => "oom_kills",
            Feature::Ports => "ports",
            Feature::Devices => "devices",
            Feature::Addresses => "addresses",
        }
    }

    /// Describes the agent's behaviour without this feature.
    pub fn fallback(self) -> &'static str {
        match self {
            Feature::Network => "network traffic is not counted",
            Feature::Retransmits => "TCP retransmissions are not counted",
            Feature::Scheduler => {
                "CPU time is read from the cgroup controller instead, and run-queue delays are \
                 not measured"
            }
            Feature::Block => "block I/O is not counted",
            Feature::Processes => {
                "processes are counted by the pids controller instead, and exit statuses come \
                 from mezzo-init"
            }
            Feature::OomKills => {
                "out-of-memory kills are detected through the memory controller and the kernel's \
                 log instead"
            }
            Feature::Ports => "the ports that tasks bind are not checked",
            Feature::Devices => {
                "device access is restricted by the cgroup v1 controller, if available"
            }
            Feature::Addresses => {
                "names resolve to instances instead of stable addresses, and literal VIPs and \
                 the resolver 127.0.0.11 do not work"
            }
        }
    }

    /// Returns the names of the programs that must be attached for this feature to work.
    pub(crate) fn programs(self) -> &'static [&'static str] {
        match self {
            Feature::Network => &["ingress", "egress"],
            Feature::Retransmits => &["tcp_retransmit"],
            Feature::Scheduler => &["sched_switch"],
            Feature::Block => &["bio_queue"],
            Feature::Processes => &["fork", "exec", "exit"],
            Feature::OomKills => &["mark_victim"],
            Feature::Ports => {
                &["bind4", "bind6", "post_bind4", "post_bind6", "ingress", "set_state"]
            }
            Feature::Devices => &["device"],
            Feature::Addresses => &[
                "connect4",
                "connect6",
                "sendmsg4",
                "sendmsg6",
                "recvmsg4",
                "recvmsg6",
                "getpeername4",
                "getpeername6",
            ],
        }
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Availability of a feature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    On,
    /// The feature is unavailable, for the given reason. The reason is inserted into longer
    /// messages, so it has no final period.
    Off(String),
}

/// Tells what this agent did at startup with the eBPF programs and maps of its previous run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReuseOutcome {
    /// The bpffs had no programs or maps from an earlier agent, so new programs and maps were
    /// created.
    Fresh,
    /// The same programs were attached and were kept. Counters continue.
    Reused,
    /// The attached programs were incomplete or came from a different eBPF object, so they were
    /// replaced. Counters keep their values.
    Replaced,
    /// The pinned maps had another format version, or the programs were attached to another cgroup,
    /// so both were replaced. Running tasks stayed restricted throughout, but their counters
    /// restart at zero.
    Renewed,
}

/// The status of eBPF accounting on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    pub reuse: ReuseOutcome,
    pub features: BTreeMap<Feature, Status>,
}

impl State {
    pub fn is_on(&self, feature: Feature) -> bool {
        self.features.get(&feature) == Some(&Status::On)
    }

    /// Returns one sentence for each feature that does not work, with the reason and the fallback.
    pub fn warnings(&self) -> Vec<String> {
        let off = self.features.iter().filter_map(|(feature, status)| match status {
            Status::On => None,
            Status::Off(reason) => Some(format!(
                "eBPF feature '{feature}' is off because {reason}; as a result, {}",
                feature.fallback()
            )),
        });
        off.collect()
    }
}

/// A program's attach point.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AttachPoint {
    /// The agent's cgroup, with the attach type (`BPF_CGROUP_…`).
    Cgroup(u32),
    /// A BTF-typed tracepoint.
    Typed(&'static str),
    /// A raw tracepoint, with the index and struct type of the argument that the program reads.
    Raw(&'static CStr, Option<(usize, &'static str)>),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Program {
    /// The program's function name in `agent-ebpf`.
    pub name: &'static str,
    pub attach_point: AttachPoint,
    /// Names of the global variables with kernel field offsets that the program needs.
    pub offsets: &'static [&'static str],
}

/// All programs in attach order. Access controls come first, so that tasks are restricted as early
/// as possible.
pub(crate) const PROGRAMS: [Program; 23] = [
    Program { name: "device", attach_point: AttachPoint::Cgroup(6), offsets: &[] },
    Program { name: "bind4", attach_point: AttachPoint::Cgroup(8), offsets: &[] },
    Program { name: "bind6", attach_point: AttachPoint::Cgroup(9), offsets: &[] },
    Program { name: "post_bind4", attach_point: AttachPoint::Cgroup(12), offsets: &[] },
    Program { name: "post_bind6", attach_point: AttachPoint::Cgroup(13), offsets: &[] },
    // Replies must be translated as soon as requests are.
    Program { name: "recvmsg4", attach_point: AttachPoint::Cgroup(19), offsets: &[] },
    Program { name: "recvmsg6", attach_point: AttachPoint::Cgroup(20), offsets: &[] },
    Program { name: "connect4", attach_point: AttachPoint::Cgroup(10), offsets: &[] },
    Program { name: "connect6", attach_point: AttachPoint::Cgroup(11), offsets: &[] },
    Program { name: "sendmsg4", attach_point: AttachPoint::Cgroup(14), offsets: &[] },
    Program { name: "sendmsg6", attach_point: AttachPoint::Cgroup(15), offsets: &[] },
    Program { name: "getpeername4", attach_point: AttachPoint::Cgroup(29), offsets: &[] },
    Program { name: "getpeername6", attach_point: AttachPoint::Cgroup(30), offsets: &[] },
    Program { name: "ingress", attach_point: AttachPoint::Cgroup(0), offsets: &[] },
    Program { name: "egress", attach_point: AttachPoint::Cgroup(1), offsets: &[] },
    Program {
        name: "set_state",
        attach_point: AttachPoint::Raw(c"inet_sock_set_state", Some((0, "sock"))),
        offsets: SOCKET_OFFSETS,
    },
    Program {
        name: "tcp_retransmit",
        attach_point: AttachPoint::Raw(c"tcp_retransmit_skb", Some((0, "sock"))),
        offsets: SOCKET_OFFSETS,
    },
    Program {
        name: "sched_switch",
        attach_point: AttachPoint::Typed("sched_switch"),
        offsets: &["TASK_RUN_DELAY"],
    },
    Program {
        name: "bio_queue",
        attach_point: AttachPoint::Raw(c"block_bio_queue", Some((0, "bio"))),
        offsets: &["BIO_OPERATION", "BIO_SIZE"],
    },
    Program {
        name: "fork",
        attach_point: AttachPoint::Raw(c"sched_process_fork", Some((1, "task_struct"))),
        offsets: &["TASK_PID", "TASK_TGID"],
    },
    Program {
        name: "exec",
        attach_point: AttachPoint::Raw(c"sched_process_exec", None),
        offsets: &[],
    },
    Program {
        name: "exit",
        attach_point: AttachPoint::Raw(c"sched_process_exit", Some((0, "task_struct"))),
        offsets: &[
            "TASK_SIGNAL",
            "TASK_EXIT_CODE",
            "TASK_GROUP_LEADER",
            "SIGNAL_LIVE",
            "SIGNAL_FLAGS",
            "SIGNAL_GROUP_EXIT_CODE",
        ],
    },
    Program {
        name: "mark_victim",
        attach_point: AttachPoint::Raw(c"mark_victim", Some((0, "task_struct"))),
        offsets: &[
            "TASK_CGROUPS",
            "CSS_SET_CGROUP",
            "CGROUP_LEVEL",
            "CGROUP_ANCESTORS",
            "CGROUP_NODE",
            "NODE_ID",
            "TASK_MM",
            "TASK_TGID",
            "TASK_COMM",
            "MM_TOTAL",
            "MM_COUNTS",
            "MM_COUNT_STRIDE",
        ],
    },
];

/// Names of the kernel field offsets that a program needs to find the task that owns a socket.
const SOCKET_OFFSETS: &[&str] =
    &["SOCK_CGROUP", "SOCK_NUMBER", "CGROUP_LEVEL", "CGROUP_ANCESTORS", "CGROUP_NODE", "NODE_ID"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_and_features_list_each_other() {
        let feature_programs = || Feature::ALL.iter().flat_map(|feature| feature.programs());
        for name in feature_programs() {
            assert!(PROGRAMS.iter().any(|program| program.name == *name), "{name}");
        }
        for program in PROGRAMS {
            assert!(feature_programs().any(|name| *name == program.name), "{}", program.name);
        }
    }
}
