//! Settings, inputs and effects of the scheduler.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use mezzo_proto::v1;
use mezzo_types::{AgentId, FrameworkId, OfferId};

use crate::api::{Changes, NewNodes, NodeAction, NodeSelection, PlanAction};
use crate::{Executor, Files, StorageVersion};

/// Settings of the scheduler.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// The framework's principal, which reservations must name.
    pub principal: Option<String>,
    /// The built-in packages by name.
    pub packages: BTreeMap<String, Files>,
    /// True if no task starts and no plan advances, so that an administrator can delete a service.
    pub no_launches: bool,
    /// The master's description of its full disk, if that is the reason for `no_launches`.
    pub disk_shortage: Option<String>,
    /// The keys of the stored records that the leading master could not decrypt.
    pub undecryptable_keys: BTreeSet<String>,
}

/// An event of the subscription, or the result of a lookup. The scheduler acknowledges updates
/// itself.
#[derive(Clone, Debug)]
pub enum Input {
    /// `is_local` is true if the master listens on loopback.
    Subscribed {
        id: FrameworkId,
        is_local: bool,
    },
    Disconnected,
    Offers(Vec<v1::Offer>),
    InverseOffers(Vec<v1::InverseOffer>),
    InverseRescinded(OfferId),
    Update(v1::TaskStatus),
    OperationUpdate(v1::OperationStatus),
    AgentConditions(v1::scheduler::event::AgentConditions),
    /// The versions of the storages of [`storage_roles`](crate::Scheduler::storage_roles).
    /// `None` if the role has no storage.
    Storages(BTreeMap<String, Option<StorageVersion>>),
    /// The answer to [`Effect::CheckLaunch`]: the agent's reason for a refusal, if any.
    LaunchChecked(LaunchCheck, Option<String>),
}

/// The question whether an agent would launch a node now.
#[derive(Clone, Debug, PartialEq)]
pub struct LaunchCheck {
    pub service: String,
    pub node: String,
    pub role: String,
    pub agent: AgentId,
    /// True if the node runs without an image, and thus as a user of the agent's machine.
    pub runs_on_host: bool,
    /// The persistence id of the node's volume.
    pub volume: String,
}

/// A request about one service; see [`Scheduler::draft`](crate::Scheduler::draft).
#[derive(Clone, Debug)]
pub enum Command {
    Create(Changes),
    Update(Changes),
    /// Returns to the last configuration that worked, and keeps the numbers of nodes.
    Rollback,
    /// Ends the hold after a restore of the masters. `executors` is the master's answer to
    /// GET_EXECUTORS. `force` lets nodes start on empty volumes.
    Adopt {
        executors: Vec<Executor>,
        force: bool,
    },
    /// Stops all nodes. `data` also deletes the volumes. `force` stops waiting for an earlier
    /// deletion of the volumes, and is required for a held service.
    Delete {
        data: bool,
        force: bool,
    },
    AddNodes(NewNodes),
    Nodes {
        action: NodeAction,
        selection: NodeSelection,
        force: bool,
    },
    Run {
        plan: String,
        arguments: crate::Values,
    },
    /// Acts on the plans with this name or id, or else on all plans.
    Plan {
        action: PlanAction,
        plan: Option<String>,
        force: bool,
    },
}

impl Command {
    /// Describes the command for the journal. Names parameters, but no values.
    pub(crate) fn describe(&self) -> String {
        match self {
            Command::Create(_) => "created".to_owned(),
            Command::Update(Changes { package, profile, parameters, generate, retire }) => {
                let names = parameters.keys().chain(generate).chain(retire).map(String::as_str);
                let mut parts = Vec::from_iter(names);
                parts.extend(package.as_ref().map(|_| "the package"));
                parts.extend(profile.as_ref().map(|_| "the profile"));
                with_list("updated", &parts)
            }
            Command::Rollback => "rolled back".to_owned(),
            Command::Adopt { .. } => "adopted".to_owned(),
            Command::Delete { data: true, .. } => "deleted with its data".to_owned(),
            Command::Delete { data: false, .. } => "deleted".to_owned(),
            Command::AddNodes(new) => format!("nodes of the type {} added", new.r#type),
            Command::Nodes { action, selection, .. } => {
                let noun = match action {
                    NodeAction::Update => "update",
                    NodeAction::Remove => "removal",
                    NodeAction::Start => "start",
                    NodeAction::Stop => "stop",
                    NodeAction::Restart => "restart",
                    NodeAction::Replace => "replacement",
                };
                with_list(&format!("{noun} of nodes requested"), &selection.nodes)
            }
            Command::Run { plan, .. } => format!("{plan} started"),
            Command::Plan { action, plan, .. } => {
                let verb = match action {
                    PlanAction::Pause => "paused",
                    PlanAction::Resume => "resumed",
                    PlanAction::Retry => "retried",
                    PlanAction::Cancel => "cancelled",
                };
                with_list(&format!("plans {verb}"), plan.as_slice())
            }
        }
    }
}

fn with_list(phrase: &str, items: &[impl Borrow<str>]) -> String {
    if items.is_empty() { phrase.to_owned() } else { format!("{phrase}: {}", items.join(", ")) }
}

/// I/O for the shell. The shell finishes each `Persist` before it continues, and before it answers
/// requests.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Writes or deletes keys atomically. If that fails, the shell must restore a new scheduler
    /// from the store.
    Persist(Vec<(String, Option<Vec<u8>>)>),
    /// Sends a call. The scheduler recovers from lost calls by itself.
    Call(v1::scheduler::Call),
    /// Sends UPDATE_FRAMEWORK.
    Roles { roles: Vec<String>, suppressed: Vec<String> },
    /// Publishes or removes a DNS name, such as `broker-2.events`.
    Name(String, Option<IpAddr>),
    /// Keeps the DNS names that an earlier leader has published for this service.
    KeepNames(String),
    /// Asks an agent about a launch. [`Input::LaunchChecked`] must follow in any case.
    CheckLaunch(LaunchCheck),
}

impl Effect {
    /// Returns the effects that turn the `old` DNS names into the `new` names.
    pub(crate) fn name_changes(
        old: &BTreeMap<String, IpAddr>,
        new: &BTreeMap<String, IpAddr>,
    ) -> Vec<Effect> {
        let names = BTreeSet::from_iter(old.keys().chain(new.keys())).into_iter();
        let changed = names.filter(|name| old.get(*name) != new.get(*name));
        changed.map(|name| Effect::Name(name.clone(), new.get(name).copied())).collect()
    }
}

impl From<mezzo_instances::Effect> for Effect {
    fn from(effect: mezzo_instances::Effect) -> Effect {
        match effect {
            mezzo_instances::Effect::Call(call) => Effect::Call(call),
            mezzo_instances::Effect::Roles { roles, suppressed } => {
                Effect::Roles { roles, suppressed }
            }
        }
    }
}
