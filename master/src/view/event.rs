//! Operator events. Each is encoded once per encoding and shared by all subscribers.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use mezzo_free_text::{FreeText, Values};
use mezzo_proto::v1::master::Event;
use mezzo_proto::v1::master::event::{
    AgentAdded, AgentRemoved, FrameworkAdded, FrameworkRemoved, FrameworkUpdated, TaskAdded,
    TaskUpdated, Type,
};
use mezzo_proto::{json, memory_of, recordio, v1};
use mezzo_types::AgentId;
use prost::Message;

use super::agent::AgentEntry;
use super::framework::FrameworkFacts;
use super::task::TaskEntry;
use super::visibility::Viewer;
use crate::api::Encoding;

/// Size of the data of a typical event, in bytes. Only an event's bytes beyond this size count
/// towards the memory limits. The limits on the number of events already bound the remaining bytes.
const ORDINARY_BYTES: usize = 1024;

/// Data of an event. It is cheap to record, because encoding happens outside the leader loop.
#[derive(Debug)]
pub(super) enum EventData {
    TaskAdded {
        task: TaskEntry,
        framework: Arc<FrameworkFacts>,
    },
    TaskUpdated {
        framework: Arc<FrameworkFacts>,
        /// The task's user, if it overrides the framework's user.
        user: Option<Box<str>>,
        role: Box<str>,
        status: Arc<v1::TaskStatus>,
        state: i32,
    },
    AgentAdded(Arc<AgentEntry>),
    AgentRemoved(AgentId),
    FrameworkAdded(Arc<FrameworkFacts>),
    FrameworkUpdated(Arc<FrameworkFacts>),
    FrameworkRemoved(Arc<FrameworkFacts>),
}

impl EventData {
    /// Estimates the bytes of memory that the event keeps alive once the view no longer shares the
    /// event's data.
    fn memory_bytes(&self) -> usize {
        match self {
            EventData::TaskAdded { task, .. } => task.size(),
            EventData::TaskUpdated { status, .. } => status.encoded_len(),
            EventData::AgentAdded(agent) => memory_of(&agent.facts.info),
            EventData::AgentRemoved(_) => 0,
            EventData::FrameworkAdded(facts)
            | EventData::FrameworkUpdated(facts)
            | EventData::FrameworkRemoved(facts) => {
                memory_of(&facts.info) + memory_of(&*facts.offer_constraints)
            }
        }
    }
}

/// An operator API event and its cached RecordIO records, with and without free text.
/// Each record is encoded on first use.
#[derive(Debug)]
pub(crate) struct EventCell {
    event_data: EventData,
    /// Memory of `event_data` beyond [`ORDINARY_BYTES`].
    pub(super) excess_bytes: usize,
    complete: Records,
    hidden: Records,
}

/// One form of an event, in both encodings.
#[derive(Debug, Default)]
struct Records {
    protobuf: OnceLock<Bytes>,
    json: OnceLock<Bytes>,
}

impl Records {
    fn get(&self, encoding: Encoding) -> &OnceLock<Bytes> {
        match encoding {
            Encoding::Protobuf => &self.protobuf,
            Encoding::Json => &self.json,
        }
    }
}

impl EventCell {
    pub(super) fn new(event_data: EventData) -> EventCell {
        let excess_bytes = event_data.memory_bytes().saturating_sub(ORDINARY_BYTES);
        EventCell {
            event_data,
            excess_bytes,
            complete: Records::default(),
            hidden: Records::default(),
        }
    }

    /// Returns the event as a RecordIO record, for subscribers that may see everything. The record
    /// is encoded on first use.
    pub(super) fn record(&self, encoding: Encoding) -> &Bytes {
        self.complete.get(encoding).get_or_init(|| record(&build_event(&self.event_data), encoding))
    }

    /// Returns the event as a RecordIO record with only the parts that `viewer` may see, or `None`
    /// if `viewer` may not see the event at all.
    pub(super) fn record_for(&self, viewer: &Viewer, encoding: Encoding) -> Option<Bytes> {
        let is_visible = match &self.event_data {
            EventData::AgentAdded(agent) => {
                let agent = Arc::new(viewer.filter_agent(agent, None));
                return Some(record(&build_event(&EventData::AgentAdded(agent)), encoding));
            }
            EventData::AgentRemoved(_) => true,
            EventData::TaskAdded { task, framework } => {
                viewer.sees_task(task.user(), task.role(), &framework.info)
            }
            EventData::TaskUpdated { framework, user, role, .. } => {
                viewer.sees_task(user.as_deref(), role, &framework.info)
            }
            EventData::FrameworkAdded(facts)
            | EventData::FrameworkUpdated(facts)
            | EventData::FrameworkRemoved(facts) => viewer.sees_framework(&facts.info),
        };

        is_visible.then(|| match self.values(viewer) {
            Values::Shown => self.record(encoding).clone(),
            Values::Hidden => self.hidden_record(encoding),
        })
    }

    fn values(&self, viewer: &Viewer) -> Values {
        match &self.event_data {
            EventData::TaskAdded { task, framework } => {
                viewer.values(task.user(), task.role(), Some(&framework.info))
            }
            EventData::TaskUpdated { framework, user, role, .. } => {
                viewer.values(user.as_deref(), role, Some(&framework.info))
            }
            _ => Values::Shown,
        }
    }

    /// Like [`record`](Self::record), without free text.
    fn hidden_record(&self, encoding: Encoding) -> Bytes {
        let record = self.hidden.get(encoding).get_or_init(|| {
            let mut event = build_event(&self.event_data);
            if let Some(added) = &mut event.task_added {
                added.task.hide();
            }
            if let Some(updated) = &mut event.task_updated {
                updated.status.hide();
            }
            record(&event, encoding)
        });
        record.clone()
    }
}

fn build_event(event_data: &EventData) -> Event {
    let base_event = |kind: Type| Event { r#type: Some(kind as i32), ..Event::default() };
    match event_data {
        EventData::TaskAdded { task, .. } => Event {
            task_added: Some(TaskAdded { task: task.decode() }),
            ..base_event(Type::TaskAdded)
        },
        EventData::TaskUpdated { framework, status, state, .. } => Event {
            task_updated: Some(TaskUpdated {
                framework_id: framework.info.id.clone().unwrap_or_default(),
                status: (**status).clone(),
                state: *state,
            }),
            ..base_event(Type::TaskUpdated)
        },
        EventData::AgentAdded(agent) => Event {
            agent_added: Some(AgentAdded { agent: agent.to_proto() }),
            ..base_event(Type::AgentAdded)
        },
        EventData::AgentRemoved(id) => Event {
            agent_removed: Some(AgentRemoved { agent_id: id.into() }),
            ..base_event(Type::AgentRemoved)
        },
        EventData::FrameworkAdded(facts) => Event {
            framework_added: Some(FrameworkAdded { framework: facts.to_proto() }),
            ..base_event(Type::FrameworkAdded)
        },
        EventData::FrameworkUpdated(facts) => Event {
            framework_updated: Some(FrameworkUpdated { framework: facts.to_proto() }),
            ..base_event(Type::FrameworkUpdated)
        },
        EventData::FrameworkRemoved(facts) => Event {
            framework_removed: Some(FrameworkRemoved { framework_info: facts.info.clone() }),
            ..base_event(Type::FrameworkRemoved)
        },
    }
}

pub(super) fn record(event: &Event, encoding: Encoding) -> Bytes {
    match encoding {
        Encoding::Json => recordio::encode(&json::to_vec(event)),
        Encoding::Protobuf => recordio::encode(&event.encode_to_vec()),
    }
}

/// Returns a HEARTBEAT event as a RecordIO record.
pub(crate) fn heartbeat(encoding: Encoding) -> Bytes {
    record(&Event { r#type: Some(Type::Heartbeat as i32), ..Event::default() }, encoding)
}
