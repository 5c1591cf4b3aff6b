//! Responses of the legacy Mesos read endpoints: `/state`, `/state-summary`, `/slaves`,
//! `/frameworks`, `/tasks`, `/roles`. They use cached pages, like the v1 responses.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use mezzo_proto::v1;
use mezzo_proto::v1::quota::QuotaConfig;

use super::deficit::guarantee_deficit;
use super::framework::FrameworkEntry;
use super::pages::{Entry, Form};
use super::parts::{ChunkedBody, Parts};
use super::snapshot::Snapshot;
use super::task::TaskEntry;
use mezzo_legacy_json as legacy;
use mezzo_legacy_json::{Object, list, object, text};

/// Information about the master for `/state`.
#[derive(Debug, Clone)]
pub(crate) struct MasterFacts {
    pub(crate) version: String,
    pub(crate) start_time: f64,
    pub(crate) elected_time: f64,
    pub(crate) info: v1::MasterInfo,
    pub(crate) cluster: Option<String>,
    pub(crate) flags: Arc<Vec<v1::Flag>>,
}

/// Query parameters of `/tasks`.
#[derive(Debug, Clone, Default)]
pub(crate) struct TasksQuery {
    pub(crate) limit: usize,
    pub(crate) offset: usize,
    pub(crate) ascending: bool,
    pub(crate) framework_id: Option<String>,
    pub(crate) task_id: Option<String>,
}

impl Snapshot {
    /// Builds the response of `/state`.
    pub(crate) fn state(&self, master: &MasterFacts) -> ChunkedBody {
        self.last_requests.record(Form::Legacy);

        let mut parts = Parts::default();
        let active_count =
            self.agents.registered.iter().filter(|agent| agent.facts.active()).count();
        let mut head = Object::begin(parts.tail());
        write_master_fields(&mut head, master, |head| {
            head.integer("activated_slaves", active_count);
            head.integer("deactivated_slaves", self.agents.registered.len() - active_count);
            head.integer("unreachable_slaves", self.agents.unreachable.len());
        });

        parts.list("slaves", Form::Legacy, [&self.agents.registered]);
        parts.list("recovered_slaves", Form::Legacy, [&self.agents.recovered]);
        self.write_framework_lists(&mut parts, None);
        parts.literal(r#","orphan_tasks":[],"unregistered_frameworks":[]}"#);
        parts.finish()
    }

    /// Builds the response of `/frameworks`.
    pub(crate) fn frameworks(&self, id_filter: Option<&str>) -> ChunkedBody {
        self.last_requests.record(Form::Legacy);
        let mut parts = Parts::default();
        parts.literal("{");
        self.write_framework_lists(&mut parts, id_filter);
        parts.literal(r#","unregistered_frameworks":[]}"#);
        parts.finish()
    }

    fn write_framework_lists(&self, parts: &mut Parts, id_filter: Option<&str>) {
        let wanted = |framework: &&FrameworkEntry| id_filter.is_none_or(|id| framework.id() == id);
        parts.name("frameworks");
        write_frameworks(
            parts,
            &self.upids,
            self.frameworks.iter().map(|framework| &**framework).filter(wanted),
        );

        parts.name("completed_frameworks");
        write_frameworks(
            parts,
            &self.upids,
            self.completed.iter().map(|framework| &**framework).filter(wanted),
        );
    }

    /// Builds the response of `/slaves`.
    pub(crate) fn slaves(&self, id_filter: Option<&str>) -> ChunkedBody {
        self.last_requests.record(Form::Full);

        let mut parts = Parts::default();
        parts.literal("{");
        for (name, pages) in
            [("slaves", &self.agents.registered), ("recovered_slaves", &self.agents.recovered)]
        {
            let Some(id) = id_filter else {
                parts.list(name, Form::Full, [pages]);
                continue;
            };
            parts.name(name);
            let wanted = pages.iter().filter(|agent| {
                agent.facts.info.id.as_ref().is_some_and(|agent_id| agent_id.value == id)
            });
            list(parts.tail(), wanted, |out, agent| agent.json(Form::Full, out));
        }
        parts.literal("}");
        parts.finish()
    }

    /// Builds the response of `/state-summary`.
    pub(crate) fn summary(&self, master: &MasterFacts) -> ChunkedBody {
        self.last_requests.record(Form::Summary);

        let mut parts = Parts::default();
        let mut head = Object::begin(parts.tail());
        head.text("hostname", master.info.hostname.as_deref().unwrap_or_default());
        if let Some(cluster) = &master.cluster {
            head.text("cluster", cluster);
        }
        parts.list("slaves", Form::Summary, [&self.agents.registered]);

        let mut agents_by_framework: HashMap<&str, Vec<&str>> = HashMap::new();
        for pages in [&self.agents.registered, &self.agents.recovered, &self.agents.unreachable] {
            for agent in pages.iter() {
                let Some(id) = &agent.facts.info.id else { continue };
                for (framework, _) in &agent.load.frameworks {
                    agents_by_framework.entry(framework.as_str()).or_default().push(&id.value);
                }
            }
        }

        parts.name("frameworks");
        list(parts.tail(), self.frameworks.iter(), |out, framework| {
            object(out, |object| {
                framework.write_summary(object);
                framework.write_summary_counts(object);
                let ids =
                    agents_by_framework.get(framework.id()).map(Vec::as_slice).unwrap_or_default();
                object.list("slave_ids", ids, |out, id| text(out, id));
            });
        });
        parts.literal("}");
        parts.finish()
    }

    /// Builds the response of `/tasks`: a range of the tasks, sorted by start time.
    pub(crate) fn tasks(&self, query: &TasksQuery) -> ChunkedBody {
        let mut tasks: Vec<SortableTask<'_>> = Vec::new();
        for framework in self.all_frameworks() {
            if query.framework_id.as_ref().is_some_and(|id| id != framework.id()) {
                continue;
            }
            for pages in [&framework.tasks, &framework.unreachable, &framework.completed] {
                let wanted = |task: &&TaskEntry| {
                    query.task_id.as_ref().is_none_or(|id| id == task.task_id())
                };
                for task in pages.iter().filter(wanted) {
                    // As in Mesos, tasks without a status count as the oldest.
                    tasks.push(SortableTask {
                        start_time: task.start_time(),
                        index: tasks.len(),
                        task,
                    });
                }
            }
        }

        let order = |a: &SortableTask<'_>, b: &SortableTask<'_>| {
            let by_time = a.start_time.total_cmp(&b.start_time);
            let by_time = if query.ascending { by_time } else { by_time.reverse() };
            by_time.then(a.index.cmp(&b.index))
        };
        // Sort only up to the end of the requested range, which is usually a small part of all
        // tasks.
        let end = query.offset.saturating_add(query.limit);
        if end < tasks.len() {
            tasks.select_nth_unstable_by(end, order);
            tasks.truncate(end);
        }
        tasks.sort_unstable_by(order);

        let mut parts = Parts::default();
        parts.literal("{");
        parts.name("tasks");
        let page = tasks.into_iter().skip(query.offset);
        list(parts.tail(), page, |out, sortable| sortable.task.json(Form::Legacy, out));
        parts.literal("}");
        parts.finish()
    }

    /// Builds the response of `/roles`.
    pub(crate) fn roles(&self) -> ChunkedBody {
        let roles = self.known_roles();
        let deficit = guarantee_deficit(self, &roles);

        let mut out = Vec::new();
        let mut response = Object::begin(&mut out);
        if !deficit.is_empty() {
            response.field("guarantee_deficit", |out| legacy::quantities(out, &deficit));
        }
        response.list("roles", roles, |out, (name, usage)| {
            object(out, |object| {
                object.text("name", &name);
                object.number("weight", self.weights.get(&name).copied().unwrap_or(1.0));
                object.object("quota", |object| {
                    let no_quota = QuotaConfig::default();
                    let quota = self.quotas.get(&name).unwrap_or(&no_quota);
                    object.text("role", &name);
                    object.field("guarantee", |out| legacy::scalars(out, &quota.guarantees));
                    object.field("limit", |out| legacy::scalars(out, &quota.limits));
                    object.field("consumed", |out| legacy::quantities(out, &usage.consumed()));
                    if quota.preemptible() {
                        object.boolean("preemptible", true);
                    }
                });
                object.field("resources", |out| legacy::amounts(out, &usage.held()));
                object.field("allocated", |out| legacy::amounts(out, &usage.allocated));
                object.field("offered", |out| legacy::amounts(out, &usage.offered));
                object.field("reserved", |out| legacy::amounts(out, &usage.reserved));
                object.list("frameworks", &usage.frameworks, |out, id| text(out, id.as_str()));
            });
        });
        response.end();
        out.into()
    }
}

/// A task with its sort keys: the start time, and the original index to keep the sort stable.
struct SortableTask<'a> {
    start_time: f64,
    index: usize,
    task: &'a TaskEntry,
}

fn write_master_fields(
    object: &mut Object<'_>,
    master: &MasterFacts,
    write_counts: impl FnOnce(&mut Object<'_>),
) {
    let info = &master.info;
    object.text("version", &master.version);
    object.text("build_date", "");
    object.number("build_time", 0.0);
    object.text("build_user", "");
    object.number("start_time", master.start_time);
    object.number("elected_time", master.elected_time);

    object.text("id", &info.id);
    object.text("pid", info.pid.as_deref().unwrap_or_default());
    object.text("hostname", info.hostname.as_deref().unwrap_or_default());
    let capabilities: BTreeSet<&str> =
        info.capabilities.iter().map(|kind| kind.r#type().as_str_name()).collect();
    object.list("capabilities", capabilities, text);
    write_counts(object);
    if let Some(domain) = &info.domain {
        object.message("domain", domain);
    }

    // Report this master as the leader, because only the leader serves this endpoint.
    object.text("leader", info.pid.as_deref().unwrap_or_default());
    object.object("leader_info", |leader| {
        leader.text("id", &info.id);
        leader.text("pid", info.pid.as_deref().unwrap_or_default());
        leader.integer("port", info.port);
        leader.text("hostname", info.hostname.as_deref().unwrap_or_default());
        if let Some(domain) = &info.domain {
            leader.message("domain", domain);
        }
    });

    if let Some(cluster) = &master.cluster {
        object.text("cluster", cluster);
    }
    object.object("flags", |object| {
        for flag in master.flags.iter() {
            object.text(&flag.name, flag.value.as_deref().unwrap_or_default());
        }
    });
}

fn write_frameworks<'a>(
    parts: &mut Parts,
    upids: &BTreeMap<String, String>,
    frameworks: impl Iterator<Item = &'a FrameworkEntry>,
) {
    parts.literal("[");
    for (index, framework) in frameworks.enumerate() {
        if index > 0 {
            parts.literal(",");
        }

        let mut head = Object::begin(parts.tail());
        framework.write_summary(&mut head);
        if let Some(upid) = upids.get(framework.id()) {
            head.text("pid", upid);
        }
        framework.write_details(&mut head);

        parts.list("tasks", Form::Legacy, [&framework.tasks]);
        parts.list("unreachable_tasks", Form::Legacy, [&framework.unreachable]);
        parts.list("completed_tasks", Form::Legacy, [&framework.completed]);
        parts.list("offers", Form::Legacy, [&framework.offers]);
        parts.list("executors", Form::Legacy, [&framework.executors]);

        let mut tail = Object::resume(parts.tail());
        framework.write_trailing_fields(&mut tail);
        tail.end();
    }
    parts.literal("]");
}
