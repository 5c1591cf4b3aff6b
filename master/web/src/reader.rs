//! Computes the result of a query for one viewer. Times are seconds since 1970.
//!
//! | Module | Contents |
//! |---|---|
//! | `tasks`, `agents`, `frameworks`, `roles`, `volumes`, `offers` | the rows and details of each table |
//! | `selection` | sorting, and the rows of a window |
//! | `task_list` | the tasks that match a filter, without a visit to unchanged pages |
//! | `overview`, `map`, `search` | the results that combine several tables |

mod agents;
mod frameworks;
mod map;
mod offers;
mod overview;
mod roles;
mod search;
mod selection;
mod task_list;
mod tasks;
#[cfg(test)]
mod typescript;
mod volumes;

use std::cell::OnceCell;
use std::collections::HashMap;
use std::sync::Arc;

use mezzo_types::{Quantities, Resources};

pub(crate) use self::task_list::SummaryCache;
use self::task_list::TaskList;
use crate::cluster::{Agent, Cluster, Framework, Totals};
use crate::content::{Amounts, Content, encode};
use crate::query::{Filter, Query, Subject, Table, Window};
use crate::source::Source;
use crate::viewer::Viewer;

/// The part of the cluster that a viewer may see, for the duration of one query.
pub(crate) struct Reader<'a> {
    source: &'a Source,
    cluster: &'a dyn Cluster,
    viewer: &'a Viewer,
    frameworks: OnceCell<Vec<Arc<dyn Framework>>>,
    totals: OnceCell<Totals>,
    visible_tasks: OnceCell<TaskCounts>,
}

/// Numbers of visible tasks that hold resources, by id. The master's own counts include hidden
/// tasks.
#[derive(Default)]
struct TaskCounts {
    by_agent: HashMap<String, usize>,
    by_framework: HashMap<String, usize>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(source: &'a Source, viewer: &'a Viewer) -> Self {
        let (frameworks, totals, visible_tasks) = Default::default();
        Self { source, cluster: &*source.cluster, viewer, frameworks, totals, visible_tasks }
    }

    pub(crate) fn read(&self, query: &Query) -> Content {
        Content::Whole(match &query.0 {
            Subject::Window(window) => return self.window(window),
            Subject::Overview => encode(&overview::read(self, &self.cluster.events())),
            Subject::History => {
                let history = self.source.history.lock().clone();
                encode(&history.seen_by(self.viewer, self.task_count()))
            }
            Subject::Map => encode(&map::read(self)),
            Subject::Masters => encode(&(self.source.masters)()),
            Subject::Task(ids) => encode(&tasks::detail(self, ids)),
            Subject::Agent(ids) => encode(&agents::detail(self, &ids.agent_id)),
            Subject::Framework(ids) => encode(&frameworks::detail(self, &ids.framework_id)),
            Subject::Search(filter) => encode(&search::read(self, filter)),
        })
    }

    fn window(&self, window: &Window) -> Content {
        match window.table {
            Table::Tasks => tasks::select(self, window).encode(|row| &mut row.key),
            Table::Agents => agents::select(self, window).encode(|row| &mut row.key),
            Table::Frameworks => frameworks::select(self, window).encode(|row| &mut row.key),
            Table::Roles => roles::select(self, window).encode(|row| &mut row.key),
            Table::Volumes => volumes::select(self, window).encode(|row| &mut row.key),
            Table::Offers => offers::select(self, window).encode(|row| &mut row.key),
        }
    }

    fn frameworks(&self) -> impl Iterator<Item = &(dyn Framework + 'static)> {
        let all = self.frameworks.get_or_init(|| self.cluster.frameworks());
        all.iter().map(Arc::as_ref).filter(|framework| self.viewer.sees_framework(*framework))
    }

    /// Returns an agent's host name, or its id if the agent was removed.
    fn hostname(&self, id: &str) -> String {
        self.cluster.agent(id).map_or_else(|| id.to_owned(), |agent| agent.info().hostname.clone())
    }

    /// Returns the visible amounts among an agent's regular resources.
    fn quantities(&self, resources: &Resources) -> Quantities {
        let mut quantities = self.viewer.resources(resources).quantities();
        quantities.subtract_all(&self.revocable(resources));
        quantities
    }

    fn revocable(&self, resources: &Resources) -> Quantities {
        self.viewer.resources(&resources.revocable()).quantities()
    }

    fn amounts(&self, resources: &Resources) -> Amounts {
        Amounts(self.quantities(resources))
    }

    fn totals(&self) -> &Totals {
        self.totals.get_or_init(|| {
            if self.viewer.sees_all() {
                self.cluster.totals()
            } else {
                self.totals_of(&self.cluster.agents())
            }
        })
    }

    fn totals_of(&self, agents: &[Arc<dyn Agent>]) -> Totals {
        let mut totals = Totals::default();
        for agent in agents.iter().filter(|agent| agent.is_registered()) {
            totals.total.add_all(&self.quantities(agent.total()));
            totals.allocated.add_all(&self.quantities(&agent.allocated()));
            totals.offered.add_all(&self.quantities(&agent.offered()));
        }
        totals
    }

    /// Returns the largest fraction that `allocated` has of any resource of the cluster.
    fn dominant_share(&self, allocated: &Quantities) -> f64 {
        let totals = self.totals().total.iter();
        let shares = totals.map(|(name, total)| allocated.get(name).to_f64() / total.to_f64());
        shares.fold(0.0, f64::max).min(1.0)
    }

    fn tasks_on(&self, agent: &dyn Agent) -> usize {
        if self.viewer.sees_all() {
            agent.task_count()
        } else {
            self.visible_tasks().by_agent.get(agent.id()).copied().unwrap_or(0)
        }
    }

    fn tasks_of(&self, framework: &dyn Framework) -> usize {
        if self.viewer.sees_all() {
            framework.task_count()
        } else {
            self.visible_tasks().by_framework.get(framework.id()).copied().unwrap_or(0)
        }
    }

    fn task_count(&self) -> usize {
        self.frameworks().map(|framework| self.tasks_of(framework)).sum()
    }

    fn visible_tasks(&self) -> &TaskCounts {
        self.visible_tasks.get_or_init(|| {
            let mut counts = TaskCounts::default();
            for (framework, task) in TaskList::new(self, &Filter::default()).holding_resources() {
                *counts.by_agent.entry(task.agent_id().to_owned()).or_default() += 1;
                *counts.by_framework.entry(framework.id().to_owned()).or_default() += 1;
            }
            counts
        })
    }
}

/// Returns the role to which the resources of a task or offer are allocated.
fn allocation_role(resources: &Resources) -> &str {
    resources.iter().find_map(|resource| resource.allocation_role.as_deref()).unwrap_or("*")
}
