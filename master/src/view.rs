//! The view: a copy of the cluster state that serves reads, updated from the core's effects.
//!
//! The leader loop calls [`View::apply`], whose cost does not depend on the state's size or on
//! readers. A reader builds its response from a cheap [`Snapshot`]. Encoded data is cached until it
//! changes.
//!
//! | module | purpose |
//! |---|---|
//! | `state` | the mutable state |
//! | `pages` | paged copy-on-write lists with cached encodings |
//! | `task`, `agent`, `framework`, `entries` | entries of the lists |
//! | `sum`, `role`, `totals` | incrementally updated resource sums |
//! | `snapshot` | snapshots and v1 responses |
//! | `page_query`, `pagination` | requests and responses of the gRPC method `ListPage` |
//! | `endpoints` | responses of the legacy Mesos endpoints |
//! | `parts`, `scan` | responses in chunks; access to encoded messages |
//! | `visibility` | filtering by the caller's permissions |
//! | `idle` | eviction of unused encodings |
//! | `event`, `watch` | the operator event stream |
//! | `web` | access for the web interface |

mod addresses;
mod agent;
mod deficit;
mod drivers;
mod endpoints;
mod entries;
mod event;
mod framework;
mod idle;
mod page_query;
mod pages;
mod pagination;
mod parts;
mod role;
mod scan;
mod snapshot;
mod state;
mod sum;
mod task;
mod totals;
mod visibility;
mod watch;
mod web;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use mezzo_master_core::ViewChange;
use mezzo_types::ROLE_BYTES_MAX;
use parking_lot::Mutex;

pub(crate) use endpoints::{MasterFacts, TasksQuery};
pub(crate) use event::heartbeat;
pub(crate) use framework::FrameworkFigures;
pub(crate) use page_query::PageQuery;
pub(crate) use parts::ChunkedBody;
pub(crate) use role::RoleFigures;
pub(crate) use snapshot::{Read, Snapshot};
pub(crate) use state::HistoryLimits;
pub(crate) use totals::Totals;
pub(crate) use watch::{CloseReason, Watch};

use framework::FrameworkEntry;
use idle::LastRequests;
use role::RoleUse;
use state::State;
use task::TaskEntry;
use watch::Broadcaster;

use crate::leader::settings::OperatorSettings;

/// Default maximum number of event subscribers (Mesos: `--max_operator_event_stream_subscribers`).
pub(crate) const SUBSCRIBERS_MAX: usize = 1000;

/// The state that serves reads such as GET_STATE.
#[derive(Debug, Clone)]
pub(crate) struct View {
    state: Arc<Mutex<State>>,
    broadcaster: Arc<Broadcaster>,
    last_requests: Arc<LastRequests>,
    settings: OperatorSettings,
}

impl Default for View {
    fn default() -> Self {
        View::new(HistoryLimits::default(), SUBSCRIBERS_MAX)
    }
}

impl View {
    pub(crate) fn new(history_limits: HistoryLimits, subscribers_max: usize) -> View {
        View {
            state: Arc::new(Mutex::new(State::new(history_limits))),
            broadcaster: Arc::new(Broadcaster::new(subscribers_max)),
            last_requests: Arc::default(),
            settings: OperatorSettings::default(),
        }
    }

    /// Applies one change.
    pub(crate) fn apply(&self, change: ViewChange) {
        self.settings.apply(&change);
        let has_events = {
            let mut state = self.state.lock();
            state.apply(change);
            !state.events.is_empty()
        };
        if has_events {
            self.broadcaster.events_pending.notify_one();
        }
    }

    /// Takes a snapshot of the view that omits the per-role data, which few calls need.
    pub(crate) fn snapshot(&self) -> Snapshot {
        Snapshot::of(&self.state.lock(), false, &self.last_requests)
    }

    /// Takes a snapshot that includes the roles.
    pub(crate) fn snapshot_with_roles(&self) -> Snapshot {
        Snapshot::of(&self.state.lock(), true, &self.last_requests)
    }

    /// Returns the cluster's total, used and offered resources.
    pub(crate) fn totals(&self) -> Totals {
        self.state.lock().roles.sums.totals.clone()
    }

    /// Returns metric values for current and completed frameworks; empty if there are more than
    /// `limit` current frameworks.
    pub(crate) fn framework_figures(&self, limit: usize) -> Vec<FrameworkFigures> {
        let (frameworks, completed) = {
            let state = self.state.lock();
            (state.frameworks.clone(), state.completed.clone())
        };
        if frameworks.len() > limit {
            return Vec::new();
        }
        frameworks.iter().chain(&completed).map(|framework| framework.figures()).collect()
    }

    /// Returns metric values for roles with frameworks, resources or a quota. The result is empty
    /// if there are more than `limit` roles, or if the names of all roles and their ancestors total
    /// more than `limit * ROLE_BYTES_MAX` bytes.
    pub(crate) fn role_figures(&self, limit: usize) -> Vec<RoleFigures> {
        let (roles, quotas) = {
            let state = self.state.lock();
            (state.roles.clone(), Arc::clone(&state.quotas))
        };
        if roles.len() > limit || roles.name_bytes() > limit.saturating_mul(ROLE_BYTES_MAX) {
            return Vec::new();
        }

        let usage_by_role = roles.with_ancestors(quotas.keys().map(String::as_str));
        let figures = |(name, usage): (String, RoleUse)| RoleFigures {
            consumed: usage.consumed(),
            held: usage.held(),
            quota: quotas.get(&name).cloned(),
            name,
        };
        usage_by_role.into_iter().map(figures).collect()
    }

    /// Returns the weights, quotas and maintenance state.
    pub(crate) fn settings(&self) -> &OperatorSettings {
        &self.settings
    }

    /// Returns the number of event subscribers.
    pub(crate) fn subscribers(&self) -> usize {
        self.broadcaster.count()
    }

    /// Returns a framework, and its current task with this id, or else the task with this id that
    /// started last.
    fn latest_run(&self, framework: &str, id: &str) -> Option<(Arc<FrameworkEntry>, TaskEntry)> {
        let (framework, current) = {
            let state = self.state.lock();
            (Arc::clone(state.framework(framework)?), state.task(framework, id).cloned())
        };
        let task = current.or_else(|| {
            let runs = framework.completed.iter().filter(|task| task.task_id() == id);
            runs.max_by(|left, right| left.start_time().total_cmp(&right.start_time())).cloned()
        })?;
        Some((framework, task))
    }
}
