//! Filters the state by a caller's permissions, following Mesos' `VIEW_` actions
//! (`src/common/authorization.hpp`).

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, OnceLock};

use mezzo_access::Caller;
use mezzo_authorization::Action;
use mezzo_free_text::{FreeText, Values};
use mezzo_legacy_json::{allocation_role, roles_of};
use mezzo_proto::v1;
use mezzo_proto::v1::master::response::get_executors::Executor;
use mezzo_types::{ResourceOperation, Resources};

use super::agent::{AgentEntry, AgentFacts, Load};
use super::framework::FrameworkEntry;
use super::pages::Pages;
use super::role::RoleUse;
use super::snapshot::Snapshot;
use super::state::Agents;
use super::sum::Sum;
use super::task::TaskEntry;

/// A caller with restricted view permissions.
#[derive(Debug, Clone)]
pub(super) struct Viewer(Caller);

impl Viewer {
    /// Returns a filter for the caller's permissions, or `None` if the caller may see everything,
    /// which is the usual case.
    pub(super) fn of(caller: &Caller) -> Option<Viewer> {
        let views = [
            Action::ViewFrameworks,
            Action::ViewTasks,
            Action::ViewExecutors,
            Action::ViewRoles,
            Action::AccessSandboxes,
        ];
        let sees_all = views.into_iter().all(|action| caller.may_all(action));
        (!sees_all).then(|| Viewer(caller.clone()))
    }

    pub(super) fn sees_role(&self, role: &str) -> bool {
        self.0.may(Action::ViewRoles, Some(role))
    }

    pub(super) fn sees_all_roles(&self) -> bool {
        self.0.may_all(Action::ViewRoles)
    }

    pub(super) fn sees_framework(&self, info: &v1::FrameworkInfo) -> bool {
        self.0.may_view_framework(&info.user, info.principal.as_deref(), roles_of(info))
    }

    /// Returns whether a task is visible. `user` overrides the framework's user.
    pub(super) fn sees_task(
        &self,
        user: Option<&str>,
        role: &str,
        framework: &v1::FrameworkInfo,
    ) -> bool {
        self.0.may_view_workload(Action::ViewTasks, Some(&framework.user), user, role)
    }

    /// Decides whether the caller sees the free text of a task or executor. `user` overrides the
    /// user of the framework, which is `None` if it is unknown.
    pub(super) fn values(
        &self,
        user: Option<&str>,
        role: &str,
        framework: Option<&v1::FrameworkInfo>,
    ) -> Values {
        let framework_user = framework.map(|info| info.user.as_str());
        Values::shown_if(self.0.may_view_workload(
            Action::AccessSandboxes,
            framework_user,
            user,
            role,
        ))
    }

    /// Returns a visible task without the free text that the caller may not see.
    pub(super) fn filter_task(
        &self,
        task: &TaskEntry,
        framework: Option<&v1::FrameworkInfo>,
    ) -> TaskEntry {
        self.values(task.user(), task.role(), framework).of(task).into_owned()
    }

    fn filter_executor(
        &self,
        entry: &Arc<Executor>,
        framework: &v1::FrameworkInfo,
    ) -> Option<Arc<Executor>> {
        let executor = &entry.executor_info;
        let executor_user = executor.command.as_ref().and_then(|command| command.user.as_deref());
        let role = allocation_role(&executor.resources);
        if !self.0.may_view_workload(
            Action::ViewExecutors,
            Some(&framework.user),
            executor_user,
            role,
        ) {
            return None;
        }

        let mut visible = Arc::clone(entry);
        if self.values(executor_user, role, Some(framework)) == Values::Hidden {
            Arc::make_mut(&mut visible).executor_info.hide();
        }
        Some(visible)
    }

    fn sees_operation(&self, operation: &v1::Operation) -> bool {
        let parsed = ResourceOperation::from_proto(&operation.info);
        parsed.is_ok_and(|operation| self.0.may_view_resources(&operation.consumed()))
    }

    /// Removes the resources and offers that a visible framework has in roles outside the caller's
    /// grants. Their reservations and volumes name the apps of other teams.
    pub(super) fn without_other_roles(&self, entry: &FrameworkEntry) -> FrameworkEntry {
        if self.0.may(Action::ViewFrameworks, Some(&entry.facts.info.user)) {
            return entry.clone();
        }
        let offers =
            entry.offers.iter().filter(|entry| self.0.may_view_resources(&entry.offer.resources));
        FrameworkEntry {
            offers: offers.cloned().collect(),
            allocated: self.filter_sum(&entry.allocated),
            offered: self.filter_sum(&entry.offered),
            ..entry.clone()
        }
    }

    fn filter_sum(&self, sum: &Sum) -> Sum {
        let mut visible = Sum::default();
        visible.add(&self.0.visible_resources(&sum.total()));
        visible
    }

    fn filter_framework(&self, entry: &Arc<FrameworkEntry>) -> Option<Arc<FrameworkEntry>> {
        let info = &entry.facts.info;
        if !self.sees_framework(info) {
            return None;
        }

        let is_visible = |task: &&TaskEntry| self.sees_task(task.user(), task.role(), info);
        let visible_tasks = |tasks: &Pages<TaskEntry>| {
            tasks.iter().filter(is_visible).map(|task| self.filter_task(task, Some(info))).collect()
        };
        let executors = entry.executors.iter();
        let executors = executors.filter_map(|executor| self.filter_executor(executor, info));
        Some(Arc::new(FrameworkEntry {
            tasks: visible_tasks(&entry.tasks),
            unreachable: visible_tasks(&entry.unreachable),
            completed: visible_tasks(&entry.completed),
            executors: executors.collect(),
            ..self.without_other_roles(entry)
        }))
    }

    /// Returns a copy of an agent's entry with only the resources and frameworks that the caller
    /// may see. `frameworks` holds the ids of the visible frameworks; if it is `None`, the copy
    /// lists no frameworks.
    pub(super) fn filter_agent(
        &self,
        entry: &AgentEntry,
        frameworks: Option<&HashSet<&str>>,
    ) -> AgentEntry {
        let AgentEntry { facts, load } = entry;
        let mut info = facts.info.clone();
        info.resources.retain(|message| {
            let parsed = Resources::from_proto(std::slice::from_ref(message));
            parsed.is_ok_and(|parsed| self.0.may_view_resources(&parsed))
        });
        let mut volume_drivers = facts.volume_drivers.clone();
        for driver in &mut volume_drivers {
            driver.roles.retain(|role| self.sees_role(role));
        }

        let visible_frameworks = load.frameworks.iter();
        let visible_frameworks = visible_frameworks
            .filter(|(id, _)| frameworks.is_some_and(|visible| visible.contains(id.as_str())));

        AgentEntry {
            facts: Arc::new(AgentFacts {
                info,
                version: facts.version.clone(),
                release: facts.release.clone(),
                total: self.0.visible_resources(&facts.total),
                drain: facts.drain,
                condition: facts.condition.clone(),
                volume_drivers,
                encoded: OnceLock::new(),
                ..**facts
            }),
            load: Load {
                allocated: self.filter_sum(&load.allocated),
                offered: self.filter_sum(&load.offered),
                counts: load.counts,
                frameworks: visible_frameworks.cloned().collect(),
            },
        }
    }

    /// Removes hidden roles and frameworks.
    pub(super) fn filter_roles(
        &self,
        mut roles: BTreeMap<String, RoleUse>,
        frameworks: &Pages<Arc<FrameworkEntry>>,
    ) -> BTreeMap<String, RoleUse> {
        let visible: HashSet<&str> = frameworks.iter().map(|framework| framework.id()).collect();
        roles.retain(|role, _| self.sees_role(role));
        for usage in roles.values_mut() {
            usage.frameworks.retain(|id| visible.contains(id.as_str()));
        }
        roles
    }
}

impl Snapshot {
    /// Iterates over the orphan tasks that `viewer` may see, or over all orphan tasks if `viewer`
    /// is `None`. The ACLs need the framework's user, so a task whose framework is not in the
    /// history needs the permission for all tasks.
    pub(super) fn visible_orphan_tasks(
        &self,
        viewer: Option<&Viewer>,
    ) -> impl Iterator<Item = &TaskEntry> {
        let completed: BTreeMap<_, _> =
            self.completed.iter().map(|entry| (entry.id(), &entry.facts.info)).collect();
        self.orphan_tasks.iter().filter(move |task| {
            viewer.is_none_or(|viewer| match completed.get(task.framework_id()) {
                Some(info) => viewer.sees_task(task.user(), task.role(), info),
                None => {
                    viewer.0.may_all(Action::ViewFrameworks) && viewer.0.may_all(Action::ViewTasks)
                }
            })
        })
    }

    /// Removes everything that the caller may not see.
    pub(crate) fn seen_by(self, caller: &Caller) -> Snapshot {
        let Some(viewer) = Viewer::of(caller) else { return self };
        let frameworks: Pages<_> =
            self.frameworks.iter().filter_map(|entry| viewer.filter_framework(entry)).collect();
        let ids: HashSet<&str> = frameworks.iter().map(|framework| framework.id()).collect();
        let filter_agents = |agents: &Pages<Arc<AgentEntry>>| {
            agents.iter().map(|agent| Arc::new(viewer.filter_agent(agent, Some(&ids)))).collect()
        };
        let operations =
            self.operations.iter().filter(|operation| viewer.sees_operation(operation));

        Snapshot {
            agents: Agents {
                registered: filter_agents(&self.agents.registered),
                recovered: filter_agents(&self.agents.recovered),
                unreachable: filter_agents(&self.agents.unreachable),
                gone: filter_agents(&self.agents.gone),
            },
            completed: self
                .completed
                .iter()
                .filter_map(|entry| viewer.filter_framework(entry))
                .collect(),
            orphan_tasks: self
                .visible_orphan_tasks(Some(&viewer))
                .map(|task| viewer.filter_task(task, None))
                .collect(),
            operations: operations.cloned().collect(),
            weights: Arc::clone(&self.weights),
            quotas: Arc::clone(&self.quotas),
            roles: self.roles.clone(),
            last_event: self.last_event,
            last_requests: Arc::clone(&self.last_requests),
            frameworks: frameworks.clone(),
            viewer: Some(viewer),
            upids: BTreeMap::new(),
        }
    }
}
