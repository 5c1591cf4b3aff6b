//! Snapshots of the view, and the v1 API responses built from them.

use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_proto::json;
use mezzo_proto::v1;
use mezzo_proto::v1::master::response::{GetRoles, Type};
use mezzo_proto::v1::quota::QuotaConfig;
use prost::Message;

use super::framework::FrameworkEntry;
use super::idle::LastRequests;
use super::pages::{Form, Pages};
use super::parts::{ChunkedBody, Parts};
use super::role::Roles;
use super::state::{Agents, State};
use super::task::TaskEntry;
use super::visibility::Viewer;
use crate::api::Encoding;

/// Size in bytes at which a list is split into another `Response` message when it is streamed over
/// gRPC.
const PIECE_BYTES: usize = 1 << 20;

/// An immutable snapshot of the cluster state, from which read responses are built. Taking it
/// copies only pointers.
#[derive(Debug, Clone)]
pub(crate) struct Snapshot {
    pub(super) frameworks: Pages<Arc<FrameworkEntry>>,
    pub(super) completed: Vec<Arc<FrameworkEntry>>,
    pub(super) orphan_tasks: Pages<TaskEntry>,
    pub(super) agents: Agents,
    pub(super) operations: Pages<Arc<v1::Operation>>,
    pub(super) weights: Arc<BTreeMap<String, f64>>,
    pub(super) quotas: Arc<BTreeMap<String, QuotaConfig>>,
    pub(super) roles: Roles,
    /// The caller by whose permissions this snapshot was filtered; `None` if the snapshot is
    /// unfiltered.
    pub(super) viewer: Option<Viewer>,
    /// The UPIDs of v0 schedulers by framework id; empty unless the caller is an administrator.
    pub(crate) upids: BTreeMap<String, String>,
    /// Sequence number of the last operator API event whose change the snapshot includes.
    pub(super) last_event: u64,
    pub(super) last_requests: Arc<LastRequests>,
}

/// Part of the state that a call reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Read {
    State,
    Agents,
    Frameworks,
    Executors,
    Operations,
    Tasks,
    Roles,
}

impl Read {
    pub(super) fn kind(self) -> Type {
        match self {
            Read::State => Type::GetState,
            Read::Agents => Type::GetAgents,
            Read::Frameworks => Type::GetFrameworks,
            Read::Executors => Type::GetExecutors,
            Read::Operations => Type::GetOperations,
            Read::Tasks => Type::GetTasks,
            Read::Roles => Type::GetRoles,
        }
    }

    /// Returns the number and name of the protobuf field of `Response` that holds the result of
    /// this read.
    pub(super) fn field(self) -> (u32, &'static str) {
        match self {
            Read::State => (9, "get_state"),
            Read::Agents => (10, "get_agents"),
            Read::Frameworks => (11, "get_frameworks"),
            Read::Executors => (12, "get_executors"),
            Read::Operations => (20, "get_operations"),
            Read::Tasks => (13, "get_tasks"),
            Read::Roles => (14, "get_roles"),
        }
    }
}

impl Snapshot {
    /// Takes a snapshot. Copies the roles only if `with_roles` is set, because there may be many
    /// and few calls need them.
    pub(super) fn of(
        state: &State,
        with_roles: bool,
        last_requests: &Arc<LastRequests>,
    ) -> Snapshot {
        Snapshot {
            frameworks: state.frameworks.clone(),
            completed: state.completed.iter().cloned().collect(),
            orphan_tasks: state.orphans.tasks.clone(),
            agents: state.agents.clone(),
            operations: state.operations.clone(),
            weights: Arc::clone(&state.weights),
            quotas: Arc::clone(&state.quotas),
            roles: if with_roles { state.roles.clone() } else { Roles::default() },
            viewer: None,
            upids: BTreeMap::new(),
            last_event: state.last_event,
            last_requests: Arc::clone(last_requests),
        }
    }

    /// Iterates over current and completed frameworks.
    pub(super) fn all_frameworks(&self) -> impl Iterator<Item = &FrameworkEntry> {
        self.frameworks.iter().chain(&self.completed).map(|framework| &**framework)
    }

    fn task_lists(
        &self,
        select: fn(&FrameworkEntry) -> &Pages<TaskEntry>,
    ) -> impl Iterator<Item = &Pages<TaskEntry>> {
        self.all_frameworks().map(select)
    }

    /// Builds the complete `Response` to a read call.
    pub(crate) fn response(&self, read: Read, encoding: Encoding) -> ChunkedBody {
        let (number, name) = read.field();
        let mut parts = Parts::default();
        match encoding {
            Encoding::Protobuf => {
                parts.varint_field(1, read.kind() as i32);
                parts.nested(number, self.protobuf(read));
            }
            Encoding::Json => {
                parts.literal("{");
                parts.name("type");
                mezzo_legacy_json::text(parts.tail(), read.kind().as_str_name());
                parts.name(name);
                self.json(read, &mut parts);
                parts.literal("}");
            }
        }
        parts.finish()
    }

    /// Builds the response to a read as one or more protobuf `Response` messages. A long list, such
    /// as the tasks, is split over several messages of about `PIECE_BYTES` each.
    pub(crate) fn pieces(&self, read: Read) -> Vec<ChunkedBody> {
        if matches!(read, Read::State | Read::Roles) {
            // Send GET_STATE and GET_ROLES as a single message. Only a response that is a flat list
            // of already encoded entries can be split.
            return vec![self.response(read, Encoding::Protobuf)];
        }

        let (number, _) = read.field();
        let piece = |content: ChunkedBody| {
            let mut parts = Parts::default();
            parts.varint_field(1, read.kind() as i32);
            parts.nested(number, content);
            parts.finish()
        };

        let mut pieces = Vec::new();
        let mut content = ChunkedBody::default();
        // Each buffer in `parts` consists of whole protobuf fields, so the list can be split after
        // any of them.
        for part in self.protobuf(read).parts {
            content.bytes += part.len();
            content.parts.push(part);
            if content.bytes >= PIECE_BYTES {
                pieces.push(piece(std::mem::take(&mut content)));
            }
        }
        if pieces.is_empty() || !content.parts.is_empty() {
            pieces.push(piece(content));
        }
        pieces
    }

    /// Encodes the result of `read`, such as `GetTasks`, without the enclosing `Response`.
    pub(super) fn protobuf(&self, read: Read) -> ChunkedBody {
        self.last_requests.record(Form::Protobuf);
        let mut parts = Parts::default();
        match read {
            Read::State => {
                parts.nested(1, self.protobuf(Read::Tasks));
                parts.nested(2, self.protobuf(Read::Executors));
                parts.nested(3, self.protobuf(Read::Frameworks));
                parts.nested(4, self.protobuf(Read::Agents));
            }
            Read::Tasks => {
                for framework in self.all_frameworks() {
                    parts.fields(2, &framework.tasks);
                    parts.fields(5, &framework.unreachable);
                    parts.fields(3, &framework.completed);
                }
                parts.fields(4, &self.orphan_tasks);
            }
            Read::Agents => {
                let Agents { registered, recovered, unreachable, gone } = &self.agents;
                parts.fields(1, registered);
                parts.fields(2, recovered);
                parts.fields(10_001, unreachable);
                parts.fields(10_002, gone);
                for page in registered.pages().chain(recovered.pages()) {
                    let mut conditions = Vec::new();
                    for agent in page.entries() {
                        agent.facts.put_condition(&mut conditions);
                    }
                    parts.put(conditions.into());
                }
            }
            Read::Frameworks => {
                parts.fields(1, &self.frameworks);
                parts.fields(2, &self.completed_pages());
            }
            Read::Executors => {
                for framework in self.all_frameworks() {
                    parts.fields(1, &framework.executors);
                }
            }
            Read::Operations => parts.fields(1, &self.operations),
            Read::Roles => return self.get_roles().encode_to_vec().into(),
        }
        parts.finish()
    }

    pub(super) fn json(&self, read: Read, parts: &mut Parts) {
        self.last_requests.record(Form::Json);
        if read == Read::Roles {
            let text = json::to_vec(&self.get_roles());
            parts.put(text.into());
            return;
        }

        parts.literal("{");
        match read {
            Read::State => {
                for read in [Read::Tasks, Read::Executors, Read::Frameworks, Read::Agents] {
                    parts.name(read.field().1);
                    self.json(read, parts);
                }
            }
            Read::Tasks => {
                parts.list("tasks", Form::Json, self.task_lists(|framework| &framework.tasks));
                parts.list(
                    "unreachable_tasks",
                    Form::Json,
                    self.task_lists(|framework| &framework.unreachable),
                );
                parts.list(
                    "completed_tasks",
                    Form::Json,
                    self.task_lists(|framework| &framework.completed),
                );
                // Mesos 1.11 never sends this list, so omit it if it is empty.
                if self.orphan_tasks.len() > 0 {
                    parts.list("orphan_tasks", Form::Json, [&self.orphan_tasks]);
                }
            }
            Read::Agents => {
                // The JSON has no lists of unreachable and gone agents. They are Mezzo's extensions
                // of the Mesos API, and such fields appear only in protobuf.
                let Agents { registered, recovered, .. } = &self.agents;
                parts.list("agents", Form::Json, [registered]);
                parts.list("recovered_agents", Form::Json, [recovered]);
            }
            Read::Frameworks => {
                parts.list("frameworks", Form::Json, [&self.frameworks]);
                parts.list("completed_frameworks", Form::Json, [&self.completed_pages()]);
            }
            Read::Executors => {
                let executors = self.all_frameworks().map(|framework| &framework.executors);
                parts.list("executors", Form::Json, executors);
            }
            Read::Operations => {
                // Mesos omits this list if it is empty.
                if self.operations.len() > 0 {
                    parts.list("operations", Form::Json, [&self.operations]);
                }
            }
            Read::Roles => {}
        }
        parts.literal("}");
    }

    /// Evicts the cached encodings in one output format.
    pub(super) fn evict(&self, form: Form) {
        let Agents { registered, recovered, unreachable, gone } = &self.agents;
        for agents in [registered, recovered, unreachable, gone] {
            agents.evict(form);
        }
        self.frameworks.evict(form);
        self.operations.evict(form);
        self.orphan_tasks.evict(form);

        for framework in self.all_frameworks() {
            for tasks in [&framework.tasks, &framework.unreachable, &framework.completed] {
                tasks.evict(form);
            }
            framework.executors.evict(form);
            framework.offers.evict(form);
            framework.inverse_offers.evict(form);
        }
    }

    /// Returns the completed frameworks as a temporary paged list. There are too few of them to
    /// need cached encodings.
    fn completed_pages(&self) -> Pages<Arc<FrameworkEntry>> {
        self.completed.iter().cloned().collect()
    }

    fn get_roles(&self) -> GetRoles {
        let known = self.known_roles();
        let roles = known.into_iter().map(|(name, usage)| {
            let held = usage.held();
            let resources = held
                .iter()
                .filter(|(name, _)| ["cpus", "mem", "disk", "gpus"].contains(&name.as_str()));
            v1::Role {
                weight: self.weights.get(&name).copied().unwrap_or(1.0),
                frameworks: usage.frameworks.iter().map(Into::into).collect(),
                resources: resources
                    .map(|(name, amount)| v1::Resource {
                        name: name.as_str().to_owned(),
                        r#type: v1::value::Type::Scalar as i32,
                        scalar: Some(v1::value::Scalar { value: amount.to_f64() }),
                        ..v1::Resource::default()
                    })
                    .collect(),
                name,
            }
        });
        GetRoles { roles: roles.collect() }
    }

    /// Returns the roles that Mesos lists: roles with frameworks, allocations, reservations, a
    /// weight or a quota, and their ancestors.
    pub(super) fn known_roles(&self) -> BTreeMap<String, super::role::RoleUse> {
        let configured_roles = self.weights.keys().chain(self.quotas.keys());
        let known = self.roles.with_ancestors(configured_roles.map(String::as_str));
        match &self.viewer {
            Some(viewer) => viewer.filter_roles(known, &self.frameworks),
            None => known,
        }
    }
}
