//! A framework's entry in the view, with its tasks, executors and offers.

use std::collections::BTreeSet;
use std::sync::Arc;

use mezzo_master_core::FrameworkOwner;
use mezzo_proto::json;
use mezzo_proto::v1;
use mezzo_proto::v1::master::response::{get_executors, get_frameworks};
use mezzo_proto::v1::scheduler::OfferConstraints;
use mezzo_types::{FrameworkId, Quantities, Resources};
use prost::Message;

use super::agent::{Counts, adjust_count, write_state_counts};
use super::entries::OfferEntry;
use super::pages::{Entry, Form, Pages};
use super::sum::Sum;
use super::task::TaskEntry;
use mezzo_legacy_json as legacy;
use mezzo_legacy_json::{Object, text};

// Field numbers of `GetFrameworks.Framework`.
const OFFERS: u32 = 7;
const INVERSE_OFFERS: u32 = 8;

/// Maximum length of a framework's name in metrics. The name is repeated in each of the framework's
/// roughly seventy metrics, so a long name would inflate the metrics response. A longer name is
/// truncated.
const METRIC_NAME_BYTES_MAX: usize = 128;

/// Properties and connection state of a framework.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct FrameworkFacts {
    pub(super) info: v1::FrameworkInfo,
    pub(super) owner: FrameworkOwner,
    pub(super) offer_constraints: Arc<OfferConstraints>,
    pub(super) connected: bool,
    pub(super) active: bool,
    pub(super) recovered: bool,
    pub(super) registered_unix_ns: i64,
    pub(super) reregistered_unix_ns: Option<i64>,
    pub(super) unregistered_unix_ns: Option<i64>,
}

#[derive(Debug, Clone)]
pub(super) struct FrameworkEntry {
    pub(super) facts: Arc<FrameworkFacts>,
    pub(super) tasks: Pages<TaskEntry>,
    /// Tasks on unreachable agents.
    pub(super) unreachable: Pages<TaskEntry>,
    /// Ring buffer of completed tasks. Once it is full, `next_completed` is the index of the
    /// oldest.
    pub(super) completed: Pages<TaskEntry>,
    pub(super) next_completed: usize,
    /// Total size of the framework's completed tasks, in bytes.
    pub(super) completed_bytes: usize,
    pub(super) executors: Pages<Arc<get_executors::Executor>>,
    pub(super) offers: Pages<Arc<OfferEntry>>,
    pub(super) inverse_offers: Pages<Arc<v1::InverseOffer>>,
    pub(super) allocated: Sum,
    pub(super) offered: Sum,
    /// Task counts by state, including completed tasks.
    pub(super) counts: Counts,
}

/// Values for a framework's metrics.
#[derive(Debug, Clone)]
pub(crate) struct FrameworkFigures {
    pub(crate) id: FrameworkId,
    pub(crate) name: String,
    pub(crate) subscribed: bool,
    /// Resources that the framework holds in tasks, executors and offers.
    pub(crate) held: Quantities,
    /// Number of tasks in each state, indexed by the enum value of `TaskState`. Use only the
    /// non-terminal states: the counts for terminal states cover only the completed tasks that are
    /// still in the history.
    pub(crate) tasks: [u64; 14],
}

impl FrameworkEntry {
    /// Returns the values for the metrics.
    pub(super) fn figures(&self) -> FrameworkFigures {
        let mut tasks = self.counts.map(u64::from);
        // Count the currently unreachable tasks separately, because `counts` also includes
        // completed tasks whose last state was TASK_UNREACHABLE.
        tasks[v1::TaskState::TaskUnreachable as usize] = self.unreachable.len() as u64;

        let mut held = self.allocated.total().quantities();
        held.add_all(&self.offered.total().quantities());
        let name = &self.facts.info.name;
        FrameworkFigures {
            id: self.id().into(),
            held,
            name: name[..name.floor_char_boundary(METRIC_NAME_BYTES_MAX)].to_owned(),
            subscribed: self.facts.connected,
            tasks,
        }
    }

    pub(super) fn new(facts: FrameworkFacts) -> FrameworkEntry {
        FrameworkEntry {
            facts: Arc::new(facts),
            tasks: Pages::default(),
            unreachable: Pages::default(),
            completed: Pages::default(),
            next_completed: 0,
            completed_bytes: 0,
            executors: Pages::default(),
            offers: Pages::default(),
            inverse_offers: Pages::default(),
            allocated: Sum::default(),
            offered: Sum::default(),
            counts: Counts::default(),
        }
    }

    fn completed_oldest_first(&self) -> Vec<TaskEntry> {
        let mut tasks: Vec<TaskEntry> = self.completed.iter().cloned().collect();
        let oldest = self.next_completed.min(tasks.len());
        tasks.rotate_left(oldest);
        tasks
    }

    /// Returns whether the history has room for `task`, or an older task to drop for it.
    pub(super) fn would_keep(&self, task: &TaskEntry, capacity: usize) -> bool {
        let oldest = self.completed.get(self.next_completed);
        self.completed.len() < capacity
            || oldest.is_some_and(|oldest| oldest.end_time() <= task.end_time())
    }

    /// Inserts an agent's completed tasks by their end time. Removes and returns the agent's
    /// previous entries for the same task ids, and the oldest tasks beyond `capacity`.
    pub(super) fn merge_completed(
        &mut self,
        agent: &str,
        reported: &[TaskEntry],
        capacity: usize,
    ) -> Vec<TaskEntry> {
        let ids: BTreeSet<&str> = reported.iter().map(TaskEntry::task_id).collect();
        let is_replaced =
            |task: &TaskEntry| ids.contains(task.task_id()) && task.agent_id() == agent;
        let (mut forgotten, mut tasks): (Vec<_>, Vec<_>) =
            self.completed_oldest_first().into_iter().partition(is_replaced);

        for task in reported {
            let end_time = task.end_time();
            tasks.insert(tasks.partition_point(|other| other.end_time() <= end_time), task.clone());
            self.completed_bytes += task.size();
            adjust_count(&mut self.counts, task.state(), true);
        }

        forgotten.extend(tasks.drain(..tasks.len().saturating_sub(capacity)));
        for task in &forgotten {
            self.completed_bytes -= task.size();
            adjust_count(&mut self.counts, task.state(), false);
        }

        self.completed = tasks.into_iter().collect();
        self.next_completed = 0;
        forgotten
    }

    /// Removes and returns the framework's oldest completed tasks, until the total size of its
    /// completed tasks has at least halved.
    pub(super) fn forget_older_half(&mut self) -> Vec<TaskEntry> {
        let mut tasks = self.completed_oldest_first();
        let kept_bytes = self.completed_bytes / 2;
        let mut older_count = 0;
        while self.completed_bytes > kept_bytes {
            let Some(task) = tasks.get(older_count) else { break };
            self.completed_bytes -= task.size();
            adjust_count(&mut self.counts, task.state(), false);
            older_count += 1;
        }

        let newer = tasks.split_off(older_count);
        self.completed = newer.into_iter().collect();
        self.next_completed = 0;
        tasks
    }

    pub(super) fn id(&self) -> &str {
        self.facts.info.id.as_ref().map_or("", |id| &id.value)
    }

    /// Converts the framework to protobuf, without its offers.
    pub(super) fn to_proto(&self) -> get_frameworks::Framework {
        let facts = &*self.facts;
        get_frameworks::Framework {
            allocated_resources: legacy::to_endpoint_format(&self.allocated.total()),
            offered_resources: legacy::to_endpoint_format(&self.offered.total()),
            ..facts.to_proto()
        }
    }

    /// Writes the fields that `/state` and `/state-summary` share.
    pub(super) fn write_summary(&self, object: &mut Object<'_>) {
        let FrameworkFacts { info, .. } = &*self.facts;
        object.text("id", self.id());
        object.text("name", &info.name);
        object.field("used_resources", |out| legacy::resources(out, &self.allocated.total()));
        object.field("offered_resources", |out| legacy::resources(out, &self.offered.total()));
        legacy::capabilities(object, info);
        object.text("hostname", info.hostname.as_deref().unwrap_or_default());
        object.text("webui_url", info.webui_url.as_deref().unwrap_or_default());
        object.boolean("active", self.facts.active);
        object.boolean("connected", self.facts.connected);
        object.boolean("recovered", self.facts.recovered);
    }

    pub(super) fn write_summary_counts(&self, object: &mut Object<'_>) {
        write_state_counts(object, &self.counts);
    }

    /// Writes the framework's fields for `/state` that precede its lists of tasks, offers and
    /// executors.
    pub(super) fn write_details(&self, object: &mut Object<'_>) {
        let FrameworkFacts { info, .. } = &*self.facts;
        object.text("user", &info.user);
        object.number("failover_timeout", info.failover_timeout());
        object.boolean("checkpoint", info.checkpoint());
        legacy::time(object, "registered_time", self.facts.registered_unix_ns);
        let unregistered = self.facts.unregistered_unix_ns.unwrap_or_default();
        legacy::time(object, "unregistered_time", unregistered);
        if let Some(principal) = &info.principal {
            object.text("principal", principal);
        }

        object.field("resources", |out| {
            let allocated = self.allocated.total();
            let offered = self.offered.total();
            let held = Resources::from_unsorted(allocated.iter().chain(offered.iter()));
            legacy::resources(out, &held);
        });

        if let Some(since) = self.facts.reregistered_unix_ns {
            legacy::time(object, "reregistered_time", since);
        }
        if legacy::is_multi_role(info) {
            object.list("roles", &info.roles, |out, role| text(out, role));
        } else {
            #[expect(deprecated, reason = "Mesos clients without MULTI_ROLE use the old field")]
            object.text("role", info.role.as_deref().unwrap_or("*"));
        }
    }

    /// Writes the framework's fields for `/state` that follow its lists of tasks, offers and
    /// executors.
    pub(super) fn write_trailing_fields(&self, object: &mut Object<'_>) {
        if let Some(labels) = &self.facts.info.labels {
            object.list("labels", &labels.labels, |out, label| out.extend(json::to_vec(label)));
        }
        object.message("offer_constraints", &*self.facts.offer_constraints);
    }
}

impl FrameworkFacts {
    /// Converts the framework to protobuf, without resources and offers.
    pub(super) fn to_proto(&self) -> get_frameworks::Framework {
        let time = |nanoseconds| v1::TimeInfo { nanoseconds };
        let registered = Some(self.registered_unix_ns).filter(|time| *time != 0);
        get_frameworks::Framework {
            framework_info: self.info.clone(),
            authenticated_principal: self.owner.authenticated().map(ToString::to_string),
            active: self.active,
            connected: self.connected,
            recovered: self.recovered,
            registered_time: registered.map(time),
            // As in Mesos, this defaults to the time of the first registration.
            reregistered_time: self.reregistered_unix_ns.or(registered).map(time),
            unregistered_time: self.unregistered_unix_ns.map(time),
            offer_constraints: Some((*self.offer_constraints).clone()),
            ..get_frameworks::Framework::default()
        }
    }
}

impl Entry for Arc<FrameworkEntry> {
    fn protobuf<'a>(&'a self, scratch: &'a mut Vec<u8>) -> &'a [u8] {
        // Encoding into a `Vec` cannot fail.
        self.to_proto().encode(scratch).ok();
        for page in self.offers.pages() {
            scratch.extend_from_slice(&page.encoded(Form::Protobuf, OFFERS));
        }
        for page in self.inverse_offers.pages() {
            scratch.extend_from_slice(&page.encoded(Form::Protobuf, INVERSE_OFFERS));
        }
        scratch
    }

    fn json(&self, form: Form, out: &mut Vec<u8>) {
        if form != Form::Json {
            return;
        }
        out.extend_from_slice(&json::to_vec(&self.to_proto()));
        // Remove the closing brace, to append the lists of offers to the object.
        if out.pop().is_some() {
            let mut object = Object::resume(out);
            append(&mut object, "offers", &self.offers);
            append(&mut object, "inverse_offers", &self.inverse_offers);
            object.end();
        }
    }
}

fn append<T: Entry>(object: &mut Object<'_>, name: &str, pages: &Pages<T>) {
    if pages.len() == 0 {
        return;
    }
    object.list(name, pages.pages(), |out, page| {
        out.extend_from_slice(&page.encoded(Form::Json, 0));
    });
}
