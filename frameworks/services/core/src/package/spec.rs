//! The content of `package.yaml`. `docs/databases/packages.md` describes each field.
//!
//! These rules complete that page.
//!
//! # Used and joined services
//! A deployment waits for the service that a parameter of the type `service` names; `default: ""`
//! makes the parameter optional. The profile `dev` creates a missing service as `NAME-PACKAGE`,
//! with the same role, and with the same `image` if both lock files name the same image. A hook
//! that runs with the `software` of a used service shows its files and variables to the managers of
//! that service.
//!
//! With `inherit`, a list of fixed parameters, a new service joins the cluster of the other
//! service, which needs `manage_services` for that service. A password comes from the other
//! service's parameter of the same name, and any other value from its endpoint of that name. An
//! update to `""` drops the link for good, and keeps the values.
//!
//! # Passwords and secrets
//! The `plan` of a password makes the system accept `$NEW_PASSWORD`. It keeps `$OLD_PASSWORD` valid
//! only if `$KEEP_OLD_PASSWORD` is `true`, which needs `overlap: true`, and removes any other
//! value. The same plan changes a password, retires the old value, and undoes a cancelled change.
//! So it must be idempotent, and work whichever value is in effect. After a restore of the masters,
//! both variables can have the same value.
//!
//! `parameters.NAME` gets the new value when the plan has succeeded. No node restarts, so peers,
//! checks and hooks need an account with a fixed password. A node that is down for maintenance
//! misses the plan. If each node stores its own passwords, apply `passwords.NAME` at every start:
//! the one or two values that the system must accept, the newest first.
//!
//! The endpoint `password` must be the password of clients. `app_secrets` must list no endpoint
//! with an administrator's password. In an update, `gate` and `before_stop` already get the new
//! value of a `secret`, and see the subject's next parameters as `new_parameters`.
//!
//! # Backups
//! A plan `backup` with a `schedule` can use the storage of the service's parent role:
//!
//! ```text
//! storage: {backups: backups, retention: backup_days, restore: parameters.restore}
//! ```
//!
//! The plan runs when the parameter in `backups` becomes true, and after each change of the
//! storage. The parameter in `retention` needs a `max`, which hooks get instead of its value after
//! a restore of the masters.
//!
//! A task gets `STORAGE_ENDPOINT`, `STORAGE_REGION`, `STORAGE_CA_CERTIFICATE`, `STORAGE_BUCKET`,
//! `STORAGE_PREFIX`, `STORAGE_ACCESS_KEY`, `STORAGE_SECRET_KEY` and `STORAGE_PASSWORD`. They are
//! empty if the storage was removed, so that servers still start. Write only below
//! `PREFIX/_PACKAGE`, and keep the keys out of the volume and the sandbox.
//!
//! # Nodes
//! - A type's name has only lower-case letters, and indexes are never reused. A deletion stops the
//!   types in reverse order.
//! - An update adds nodes first, and removes nodes last. `scale_around_update` reverses that.
//! - A hook and each sidecar get a further tenth of `cpus`. `hook_mem` defaults to 256 MiB. If any
//!   server of a node exits, all are restarted.
//! - A port that an update adds as `auto` is 0 until the node restarts. Mark a port's parameter as
//!   `fixed` if peers rely on the port.
//! - `ready` never kills a node, and should not start Java. A leader exits with 11 to set
//!   `needs_recovery`, which the `recover` of a plan can use. A claim to lead ends when `ready`
//!   exits with 0 or the server ends, but not when `ready` fails.
//! - A node's `mode` is `restart` once it has been ready. Its `rack` is the agent's attribute
//!   `rack`, or else its zone, or else `default`. Its `operation` is the operation that has passed
//!   its gate and still acts on the node.
//! - Rendered files are read-only. To change a file of a running server, keep it in `$DATA`, and
//!   let a hook copy it there.
//!
//! # Hooks and plans
//! - The server has never run on the volume during `init`, so `init` may delete what an earlier
//!   attempt has left.
//! - `gate` and `before_stop` run on a peer in a drain, because a draining agent starts no tasks.
//!   `gate` also does so in a replacement, or if the subject is down.
//! - A server that exits with 0 during `before_stop` or `decommission` is not restarted.
//! - Without a `gate`, replacing or removing a node needs `--delete-data`.
//! - `each` waits for nodes that are down, but omits nodes that have never started, and nodes on
//!   draining agents. `any` prefers a ready node that does not lead.
//! - A phase `remove` takes the matching node with the highest index, but only while all nodes are
//!   ready and no change is unfinished.
//! - A `schedule` has five fields, or six with leading seconds. An empty value turns it off.
//! - A change of a hook restarts nothing. During a change of the package, hooks already get the new
//!   software and the newest configuration.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use mezzo_types::{DurationError, format_duration, parse_duration};
use serde::de::value::SeqAccessDeserializer;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::{Parameter, Values};
use crate::Operation;

pub(crate) type Texts = BTreeMap<String, String>;

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Spec {
    pub name: String,
    pub version: String,
    pub description: String,
    pub insecure: Option<String>,
    pub software: Option<String>,
    pub mirror: Option<String>,
    pub architecture: Option<Architecture>,
    pub parameters: BTreeMap<String, Parameter>,
    pub rules: Vec<Rule>,
    pub profiles: BTreeMap<String, Values>,
    pub env: Texts,
    pub files: Texts,
    pub nodes: BTreeMap<String, NodeType>,
    pub deploy_together: bool,
    pub plans: BTreeMap<String, PlanSpec>,
    pub storage: Option<StorageSpec>,
    pub endpoints: Texts,
    pub app_secrets: Vec<String>,
    pub client_files: Texts,
    pub warnings: Vec<String>,
}

/// The only processors on which the package's software runs.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Architecture {
    X86_64,
    Aarch64,
}

impl Architecture {
    /// Returns the constraint that selects the agents with this architecture.
    pub fn constraint(self) -> &'static str {
        match self {
            Architecture::X86_64 => "@arch:IS:x86_64",
            Architecture::Aarch64 => "@arch:IS:aarch64",
        }
    }
}

/// The conditions under which tasks receive the backup storage of the service's parent role.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StorageSpec {
    /// The name of the boolean parameter that sends backups to the storage.
    pub backups: String,
    /// An expression that is true if the first deployment reads a backup from the storage.
    pub restore: Option<String>,
    /// The name of the integer parameter that decides how long the backups stay.
    pub retention: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Rule {
    pub require: String,
    pub message: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct NodeType {
    pub count: String,
    /// An expression over the parameters. While it is false, the type has no nodes.
    pub when: Option<String>,
    pub first_index: u32,
    pub parallel: bool,
    pub scale_around_update: bool,
    pub resources: ResourceSpec,
    pub ports: Texts,
    pub env: Texts,
    pub files: Texts,
    pub run: String,
    pub sidecars: BTreeMap<String, Sidecar>,
    pub ready: Option<String>,
    pub ready_interval: Option<Period>,
    pub leader: Option<String>,
    pub grace: Option<Period>,
    pub hooks: BTreeMap<Hook, Tasks>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ResourceSpec {
    pub cpus: String,
    pub mem: String,
    pub volume: String,
    pub hook_mem: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Sidecar {
    pub run: String,
    pub mem: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Hook {
    Init,
    BeforeStart,
    Join,
    AfterStart,
    Gate,
    BeforeStop,
    Decommission,
    Forget,
    Removed,
}

/// A task of a hook, or a phase of a plan.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct TaskSpec {
    pub run: String,
    pub each: Option<String>,
    pub any: Option<String>,
    pub add: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remove: Option<String>,
    pub r#where: Option<String>,
    pub when: Option<String>,
    pub env: Texts,
    pub timeout: Option<Period>,
    pub expect: Option<String>,
    pub output: Option<String>,
    pub software: Option<String>,
}

impl TaskSpec {
    /// Returns the node types that the task names. A valid task names at most one type.
    pub fn types(&self) -> impl Iterator<Item = &String> {
        [&self.each, &self.any, &self.add, &self.remove].into_iter().flatten()
    }

    pub fn scales(&self) -> bool {
        self.add.is_some() || self.remove.is_some()
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct PlanSpec {
    pub description: String,
    pub parameters: BTreeMap<String, Parameter>,
    pub phases: Vec<TaskSpec>,
    pub after: Vec<Operation>,
    pub schedule: String,
    pub recover: Option<String>,
    pub delay: Option<Period>,
}

impl PlanSpec {
    pub fn starts_by_itself(&self) -> bool {
        self.recover.is_some() || !self.after.is_empty() || !self.schedule.is_empty()
    }
}

impl Spec {
    pub fn tasks(&self) -> impl Iterator<Item = &TaskSpec> {
        let hooks =
            self.nodes.values().flat_map(|kind| kind.hooks.values()).flat_map(|tasks| &tasks.0);
        hooks.chain(self.plans.values().flat_map(|plan| &plan.phases))
    }
}

/// A duration such as `10mins`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Period(pub Duration);

impl TryFrom<String> for Period {
    type Error = DurationError;

    fn try_from(text: String) -> Result<Self, DurationError> {
        parse_duration(&text).map(Period)
    }
}

impl From<Period> for String {
    fn from(period: Period) -> String {
        format_duration(period.0)
    }
}

/// A command, or a list of tasks. An untagged enum would lose the line numbers of errors.
#[derive(Debug)]
pub(crate) struct Tasks(pub Vec<TaskSpec>);

impl<'de> Deserialize<'de> for Tasks {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TasksVisitor)
    }
}

struct TasksVisitor;

impl<'de> Visitor<'de> for TasksVisitor {
    type Value = Tasks;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a command or a list of tasks")
    }

    fn visit_str<E>(self, run: &str) -> Result<Tasks, E> {
        Ok(Tasks(vec![TaskSpec { run: run.to_owned(), ..TaskSpec::default() }]))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Tasks, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(list)).map(Tasks)
    }
}
