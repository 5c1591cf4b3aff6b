//! The content of `package.yaml`. `docs/services/package-format.md` describes each field.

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
