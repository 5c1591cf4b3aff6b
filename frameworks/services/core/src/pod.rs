//! The tasks of a node.

use std::collections::BTreeMap;

use mezzo_proto::{json, v1};
use mezzo_toolkit::{PendingCleanup, Phase};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The exit code with which `ready` reports a leader.
const EXIT_LEADER: i32 = 10;
/// The exit code of a leader that also asks for a recovery plan.
const EXIT_NEEDS_RECOVERY: i32 = 11;

/// A pod holds its node's volume until its last task ends. Its first group is the server with its
/// sidecars, or a hook of a stopped node. Hooks join the pod of a running server.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Pod {
    #[serde(serialize_with = "serialize_executor", deserialize_with = "deserialize_executor")]
    pub executor: v1::ExecutorInfo,
    /// The fingerprint of the node's release at the launch.
    pub fingerprint: u64,
    pub readiness: Readiness,
    /// The start of a claim to lead that a failed check has interrupted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lapsed_claim_unix_ns: Option<i64>,
    /// True if the leader's DNS name points to the server.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_leader_name: bool,
    /// True if the latest successful check has asked for a recovery plan.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_recovery: bool,
    /// True if all tasks must end, to make way for a new pod.
    pub is_broken: bool,
    /// The tasks that have not ended, by id.
    pub tasks: BTreeMap<String, Task>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Readiness {
    /// The server has not been ready since its start.
    #[default]
    Starting,
    Unready,
    Ready,
    /// A leader that is cut off cannot withdraw its claim, so the latest claim counts.
    Leader {
        since_unix_ns: i64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TaskRole {
    Server,
    Sidecar,
    Hook,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Task {
    pub role: TaskRole,
    pub phase: Phase,
    pub is_unreachable: bool,
    pub is_killed: bool,
    /// Set once the task's process has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cleanup: Option<PendingCleanup>,
    /// True once the master has reported the task in the current subscription.
    #[serde(skip)]
    pub is_confirmed: bool,
}

impl Task {
    pub fn launched(role: TaskRole) -> Self {
        let phase = Phase::Launched { answered: false };
        Task {
            role,
            phase,
            is_unreachable: false,
            is_killed: false,
            cleanup: None,
            is_confirmed: false,
        }
    }

    pub fn is_running(&self) -> bool {
        self.phase == Phase::Running
            && !self.is_unreachable
            && !self.is_killed
            && self.cleanup.is_none()
    }

    /// Applies a `TASK_KILLING`. A slow cleanup is no kill, so a crash still counts as a failure.
    pub fn apply_killing(&mut self, status: &v1::TaskStatus) {
        if let Some(cleanup) = PendingCleanup::from_status(status) {
            self.cleanup = Some(cleanup);
        } else if self.cleanup.is_none() {
            self.is_killed = true;
        }
    }
}

impl Pod {
    pub fn server(&self) -> Option<(&String, &Task)> {
        self.tasks.iter().find(|(_, task)| task.role == TaskRole::Server)
    }

    /// Applies the result of the command `ready`, if the status has a result.
    pub fn apply_check(&mut self, status: &v1::TaskStatus, unix_ns: i64) {
        let Some(check) = &status.check_status else { return };
        let mut exit_code = check.command.and_then(|command| command.exit_code);
        if let Some(code @ (0 | EXIT_LEADER | EXIT_NEEDS_RECOVERY)) = exit_code {
            self.needs_recovery = code == EXIT_NEEDS_RECOVERY;
            exit_code = Some(code.min(EXIT_LEADER));
        }

        // A leader that was paused may not know of its successor yet, so its claim keeps its age.
        let claim_unix_ns = match self.readiness {
            Readiness::Leader { since_unix_ns } => Some(since_unix_ns),
            _ => self.lapsed_claim_unix_ns.take(),
        };
        self.readiness = match exit_code {
            Some(0) => Readiness::Ready,
            Some(EXIT_LEADER) => {
                Readiness::Leader { since_unix_ns: claim_unix_ns.unwrap_or(unix_ns) }
            }
            _ => {
                self.lapsed_claim_unix_ns = claim_unix_ns;
                self.readiness.min(Readiness::Unready)
            }
        };
    }
}

fn serialize_executor<S: Serializer>(
    executor: &v1::ExecutorInfo,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&json::to_string(executor))
}

fn deserialize_executor<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<v1::ExecutorInfo, D::Error> {
    json::from_slice(String::deserialize(deserializer)?.as_bytes()).map_err(de::Error::custom)
}
