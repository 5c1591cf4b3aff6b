//! One service: its definition, nodes and plans.
//!
//! | Module | Contents |
//! |---|---|
//! | `commands`, `planning`, `schedules` | turn requests, drains and schedules into plans |
//! | `passwords`, `joining` | change passwords, and join the cluster of another service |
//! | `references` | selects the endpoints that apps may refer to |
//! | `turns` | decides which step may begin |
//! | `rollout` | decides which release each node runs |
//! | `steps`, `hooks`, `scaling`, `starts` | carry out the actions of a step |
//! | `offers`, `placement`, `sizing`, `launches` | use offers to reserve and resize nodes, and to launch tasks |
//! | `demands` | tells the master which offers the service waits for |
//! | `supervision`, `blame`, `volumes`, `audit` | follow tasks and volumes, and repeat lost calls |
//! | `conditions` | reacts to agents that are silent or shutting down |
//! | `names` | publishes the DNS names of nodes and leaders |
//! | `hold`, `adoption` | protect and adopt the tasks that a backup of the masters lacks |
//! | `footprint`, `blockage` | measure the service for the limits, and stop its launches |
//! | `chronicle` | records the service's plans and outages in the journal |
//! | `status`, `problems`, `preview`, `harms` | describe the service, and the effects of commands and of operators' actions |

mod adoption;
mod audit;
mod blame;
mod blockage;
mod chronicle;
mod commands;
mod conditions;
mod demands;
mod footprint;
mod harms;
mod hold;
mod hooks;
mod joining;
mod launch_checks;
mod launches;
mod names;
mod offers;
mod passwords;
mod placement;
mod planning;
mod preview;
mod problems;
mod references;
mod rollout;
mod scaling;
mod schedules;
mod sizing;
mod starts;
mod status;
mod steps;
mod supervision;
mod turns;
mod volumes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;

use mezzo_toolkit::AgentProfile;
use mezzo_types::{AgentId, Now, SecretName};
use serde::{Deserialize, Serialize};

pub use self::adoption::Executor;
pub(crate) use self::blockage::unlisted;
pub(crate) use self::chronicle::Chronicle;
use self::demands::DemandInputs;
pub(crate) use self::harms::{harms_of_change, impact};
use self::hold::Restore;
use self::offers::Need;
pub(crate) use self::offers::REFUSAL;
use self::schedules::Schedule;
use crate::api::{Endpoints, PlanStatus};
use crate::backups::StorageTrigger;
use crate::context::{Context, Services};
use crate::definition::Definition;
use crate::ids::OwnerId;
use crate::node::{Node, Volume};
use crate::package::Scope;
use crate::plan::{Origin, Plan, Step};
use crate::ports::PortRequest;
use crate::release::Releases;
use crate::{Error, Operation, PackageError, ParameterType};

/// The state of a service, which is stored as one record.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Service {
    definition: Definition,
    #[serde(default)]
    releases: Releases,
    nodes: BTreeMap<String, Node>,
    /// The lowest unused index of each node type.
    next_indexes: BTreeMap<String, u32>,
    /// The plans that have not ended, oldest first.
    plans: Vec<Plan>,
    /// The latest ended plans, newest first.
    history: VecDeque<PlanStatus>,
    schedules: BTreeMap<String, Schedule>,
    last_success: BTreeMap<String, i64>,
    #[serde(default, skip_serializing_if = "StorageTrigger::is_unused")]
    storage_trigger: StorageTrigger,
    /// Volumes to destroy when they are offered. No other volume is ever destroyed.
    doomed: Vec<Volume>,
    /// True once the first deployment and the plans that follow it have ended.
    is_deployed: bool,
    deletion: Option<Deletion>,
    /// The latest restore of the masters.
    #[serde(default)]
    restore: Option<Restore>,
    /// True from a restore of the masters, or a rollback to a shorter retention of backups, until a
    /// user sets that retention again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_retention_in_doubt: bool,
    /// Counts the ids of plans, volumes and tasks.
    serial: u64,
    #[serde(skip)]
    session: Session,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Deletion {
    KeepData,
    DeleteData,
}

/// The state that a new scheduler rebuilds.
#[derive(Clone, Debug, Default)]
struct Session {
    needs: BTreeSet<Need>,
    demanded: DemandInputs,
    names: BTreeMap<String, IpAddr>,
    /// The start time of each recovery plan whose condition holds.
    recoveries: BTreeMap<String, u64>,
    /// The time at which unanswered calls are repeated.
    audit_at_ns: Option<u64>,
    /// True if a node was added, removed or unplaced without a command, and has no step yet.
    needs_plan: bool,
    /// True while a plan changes nodes, or follows such a change. Steps cannot see the other plans.
    is_changing: bool,
    /// True if an agent could not create a container, and no task has started since.
    has_failed_launch: bool,
    /// The agents that have offered a reservation of the held service.
    offering_agents: BTreeMap<AgentId, AgentProfile>,
}

impl Service {
    pub(crate) fn new(definition: Definition) -> Service {
        Service { definition, ..Service::default() }
    }

    pub fn name(&self) -> &str {
        &self.definition.name
    }

    pub(crate) fn owner(&self) -> OwnerId {
        OwnerId::Service(self.name().to_owned())
    }

    /// Returns the role of the service's reservations and tasks.
    pub fn role(&self) -> String {
        self.definition.role()
    }

    /// Returns the role of the service's owners, whose backup storage the service can use.
    pub fn parent_role(&self) -> &str {
        self.definition.text("role", None)
    }

    /// Refuses a new time in the future. `before` is the service without the change.
    ///
    /// # Errors
    /// A changed parameter of the type `time` is later than `now`.
    pub fn check_times(&self, before: Option<&Service>, now: Now) -> Result<(), Error> {
        self.definition.check_times(before.map(Service::definition), now)
    }

    /// Returns whether the definition needs the backup storage of the parent role.
    pub fn needs_storage(&self) -> bool {
        !self.is_deleted() && self.definition.uses_storage(self.is_deployed)
    }

    /// Returns whether any task may receive that storage, also with an earlier release.
    pub fn may_receive_storage(&self) -> bool {
        let receives = |node| self.as_applied(node).0.uses_storage(self.is_deployed);
        self.needs_storage() || self.nodes.values().any(receives)
    }

    pub(crate) fn writes_to_storage(&self) -> bool {
        !self.is_deleted() && self.definition.writes_to_storage()
    }

    /// Returns the names of the services whose endpoints this service reads.
    pub fn uses(&self) -> impl Iterator<Item = &str> {
        self.definition.uses().map(|(_, service)| service)
    }

    /// Returns the stored secrets that the service's tasks receive, by parameter.
    pub fn secrets(&self) -> BTreeMap<String, SecretName> {
        let secrets = self.definition.given(ParameterType::Secret);
        secrets.filter_map(|(name, secret)| Some((name.clone(), secret.parse().ok()?))).collect()
    }

    /// Returns the ports that this draft adds to the stored `services`.
    pub(crate) fn new_ports(&self, services: &Services) -> Result<PortRequest, Error> {
        let no_nodes = BTreeMap::new();
        let old = services.get(self.name()).map_or(&no_nodes, |old| &old.nodes);
        let others = services.values().filter(|other| other.name() != self.name());
        let foreign = Vec::from_iter(others.flat_map(Service::lasting_nodes));
        PortRequest::new(&self.definition, &Vec::from_iter(self.lasting_nodes()), old, &foreign)
    }

    /// Returns the nodes whose reservations are not about to be freed.
    fn lasting_nodes(&self) -> impl Iterator<Item = &Node> {
        let keeps_data = self.deletion != Some(Deletion::DeleteData);
        self.nodes.values().filter(move |node| keeps_data && !node.is_leaving)
    }

    pub(crate) fn definition(&self) -> &Definition {
        &self.definition
    }

    pub(crate) fn definition_mut(&mut self) -> &mut Definition {
        &mut self.definition
    }

    /// Returns whether the releases exist, and their packages describe the nodes.
    pub(crate) fn fits_package(&self) -> bool {
        let releases = &self.releases;
        let mut numbers =
            [releases.stable, releases.previous, releases.undone].into_iter().flatten();
        let describes =
            |definition: &Definition, node: &Node| definition.package.types.contains(&node.kind);
        numbers.all(|number| releases.by_number.contains_key(&number))
            && self.nodes.values().all(|node| {
                describes(&self.definition, node) && describes(&self.as_applied(node).0, node)
            })
    }

    /// Returns the first invariant that the service breaks.
    pub(crate) fn broken_rule(&self) -> Option<&'static str> {
        if !self.fits_package() {
            return Some("each release in use must be stored, and describe its nodes");
        }

        let mut volumes = BTreeSet::from_iter(self.doomed.iter().map(|volume| volume.id));
        for node in self.nodes.values() {
            for volume in node.volume.iter().chain(&node.replacement).chain(&node.retired) {
                if !volumes.insert(volume.id) {
                    return Some("a node's volume must be neither shared nor doomed");
                }
            }
            if self.next_indexes.get(&node.kind).is_none_or(|next| *next <= node.index) {
                return Some("a new node must not get the index of an existing node");
            }
            if node.pod.is_some() && node.volume.is_none() {
                return Some("a node with tasks must have a volume");
            }
        }

        if volumes.iter().any(|volume| u64::from(volume.serial) > self.serial) {
            return Some("a new volume must not get the id of an existing volume");
        }
        None
    }

    pub(crate) fn is_deployed(&self) -> bool {
        self.is_deployed
    }

    pub fn is_deleted(&self) -> bool {
        self.deletion.is_some()
    }

    pub(crate) fn is_gone(&self) -> bool {
        self.deletion == Some(Deletion::DeleteData)
            && self.nodes.is_empty()
            && self.doomed.is_empty()
            && !self.is_held()
    }

    pub(crate) fn needs_offers(&self) -> bool {
        !self.session.needs.is_empty()
    }

    /// Returns the agents of the nodes' volumes.
    pub(crate) fn agents(&self) -> impl Iterator<Item = &AgentId> {
        self.nodes.values().filter_map(Node::agent)
    }

    pub(crate) fn runs_on(&self, agent: &AgentId) -> bool {
        self.nodes.values().any(|node| node.pod.is_some() && node.agent() == Some(agent))
    }

    /// Does everything that needs no further input.
    pub(crate) fn settle(&mut self, cx: &mut Context) {
        self.observe_agents(cx);
        self.assign_leader_names();
        self.review_hold(cx);
        if !self.is_held() {
            self.act(cx);
        }
        self.request_offers(cx);
        self.audit(cx);
        self.publish_names(cx);
    }

    fn act(&mut self, cx: &mut Context) {
        self.sweep();
        self.stop_for_shutdowns(cx);

        if !self.is_deleted() && !self.is_frozen(cx) {
            self.settle_releases(&cx.services);
            self.trigger_plans(cx);
            // This ends: each repetition advances a step, and a plan cannot be triggered twice at
            // the same time.
            while self.advance_plans(cx) {
                self.trigger_plans(cx);
            }
            self.settle_releases(&cx.services);
            self.sweep();
            self.ask_agents(cx);
        }

        self.kill_unwanted_tasks(cx);
    }

    /// Renders the values and files for clients. Passwords are masked unless `with_secrets` is
    /// true.
    pub(crate) fn endpoints(
        &self,
        services: &Services,
        with_secrets: bool,
    ) -> Result<Endpoints, PackageError> {
        let scope = if with_secrets { self.scope(services) } else { self.masked_scope(services) };
        let mut endpoints = self.definition.endpoints(&scope)?;
        endpoints.warnings.extend(self.rotation_warnings());
        Ok(endpoints)
    }

    fn masked_endpoint(&self, services: &Services, key: &str) -> Option<String> {
        let package = &self.definition.package;
        let source = package.spec.endpoints.get(key)?;
        package.render(&["endpoints", key], source, &self.masked_scope(services)).ok()
    }

    fn masked_scope(&self, services: &Services) -> Scope {
        let endpoint = |name: &str, key: &str| services.get(name)?.masked_endpoint(services, key);
        self.definition.masked().scope(self.nodes.values(), endpoint)
    }

    fn scope(&self, services: &Services) -> Scope {
        self.scope_of(&self.definition, services)
    }

    fn scope_of(&self, definition: &Definition, services: &Services) -> Scope {
        definition.scope(self.nodes.values(), |service, key| {
            let used = services.get(service)?;
            let package = &used.definition.package;
            package
                .render(
                    &["endpoints", key],
                    package.spec.endpoints.get(key)?,
                    &used.scope(services),
                )
                .ok()
        })
    }

    /// Returns the nodes of a type by index.
    fn of_type(&self, kind: &str) -> impl DoubleEndedIterator<Item = &Node> + use<'_> {
        let mut nodes = Vec::from_iter(self.nodes.values().filter(|node| node.kind == kind));
        nodes.sort_by_key(|node| node.index);
        nodes.into_iter()
    }

    fn steps(&self) -> impl Iterator<Item = &Step> {
        self.plans.iter().flat_map(Plan::steps)
    }

    fn has_plan(&self, origin: Origin) -> bool {
        self.plans.iter().any(|plan| plan.header.origin == origin)
    }

    fn has_open_step(&self, node: &str, operation: Operation) -> bool {
        self.steps()
            .any(|step| step.node == node && step.is_open() && step.operation == Some(operation))
    }

    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Forgets a node, and destroys its volumes.
    fn delete_node(&mut self, name: &str) {
        if let Some(node) = self.nodes.remove(name) {
            self.doomed.extend(node.retired.into_iter().chain(node.volume).chain(node.replacement));
        }
    }

    /// Forgets the nodes and volumes that need no further action.
    fn sweep(&mut self) {
        let deletes_data = self.deletion == Some(Deletion::DeleteData);
        let is_obsolete = |node: &&Node| {
            (deletes_data && node.pod.is_none()) || (node.is_leaving && node.is_blank())
        };
        for name in
            Vec::from_iter(self.nodes.values().filter(is_obsolete).map(|node| node.name.clone()))
        {
            self.delete_node(&name);
        }

        let is_unused = |node: &&Node| {
            node.replacement.is_some() && !self.has_open_step(&node.name, Operation::Replace)
        };
        for name in
            Vec::from_iter(self.nodes.values().filter(is_unused).map(|node| node.name.clone()))
        {
            if let Some(node) = self.nodes.get_mut(&name) {
                self.doomed.extend(node.replacement.take());
            }
        }

        self.doomed.retain(|volume| !volume.is_lost);
    }
}
