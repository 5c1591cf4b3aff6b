//! Filters the view for one caller, according to Mesos' `VIEW_` actions.

use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_access::{AuditGuard, Caller};
use mezzo_agent_container::limit_owner;
use mezzo_agent_core::{ExecutorView, TaskView};
use mezzo_authorization::{AccessDenied, Action, Object};
use mezzo_free_text::{FreeText, Values};
use mezzo_legacy_json::{allocation_role, roles_of};
use mezzo_proto::v1;
use mezzo_proto::v1::agent::EndedTasks;
use mezzo_proto::v1::agent::response::{GetExecutors, GetFrameworks, GetTasks};
use mezzo_types::{ContainerId, ExecutorId, FrameworkId, ResourceOperation, Resources, user_of};

use super::overview::WaitingTask;
use super::{Entry, Overview, State, View};
use crate::meter::MeterTarget;

/// The agent's state, filtered to the parts that the ACLs let one API caller see.
#[derive(Debug)]
pub(crate) struct Viewer<'a> {
    caller: &'a Caller,
    view: &'a View,
    /// The user of each framework, by id; `None` if the caller may see everything.
    users: Option<BTreeMap<String, String>>,
}

/// The user and the role of a sandbox. The agent remembers only recent executors, so any framework
/// can make both unknown by starting many executors. Access then needs the permission for all
/// sandboxes.
#[derive(Default)]
struct SandboxOwner {
    user: Option<String>,
    /// Empty if unknown.
    role: String,
}

impl SandboxOwner {
    fn object(&self) -> Object<'_> {
        Object::named(self.user.as_deref()).in_role(&self.role)
    }
}

impl View {
    pub(crate) fn seen_by<'a>(&'a self, caller: &'a Caller) -> Viewer<'a> {
        let view_actions = [
            Action::ViewFrameworks,
            Action::ViewTasks,
            Action::ViewExecutors,
            Action::ViewRoles,
            Action::ViewContainers,
            Action::AccessSandboxes,
        ];
        if view_actions.into_iter().all(|action| caller.may_all(action)) {
            return Viewer { caller, view: self, users: None };
        }

        let state = self.state.read();
        let infos = state.frameworks.values().chain(&state.completed_frameworks);
        let id = |info: &v1::FrameworkInfo| info.id.clone().unwrap_or_default().value;
        let users = infos.map(|info| (id(info), info.user.clone())).collect();
        Viewer { caller, view: self, users: Some(users) }
    }

    /// Checks that the caller may access the sandbox of an executor or command task. An executor id
    /// can be reused by a different user, so `container` selects the container whose user is
    /// checked. Pass `None` only if no sandbox will be read.
    pub(crate) fn check_sandbox(
        &self,
        caller: &Caller,
        framework: &FrameworkId,
        executor: &ExecutorId,
        container: Option<&ContainerId>,
    ) -> Result<(), AccessDenied> {
        let owner =
            self.state.read().owner_of_sandbox(framework, executor, container).unwrap_or_default();
        caller.check_on(Action::AccessSandboxes, owner.object()).inspect_err(|denied| {
            let description = format!("READ sandbox of '{executor}' of framework {framework}");
            AuditGuard::new(caller, description).log_outcome(&Err::<(), _>(denied));
        })
    }
}

impl State {
    /// Returns the owner of an executor's sandbox in `container`. If `container` is `None`, uses
    /// the executor's newest container.
    fn owner_of_sandbox(
        &self,
        framework: &FrameworkId,
        executor: &ExecutorId,
        container: Option<&ContainerId>,
    ) -> Option<SandboxOwner> {
        let ancestor = container.and_then(|id| limit_owner(id.as_str())).map(ContainerId::from);
        let container = ancestor.as_ref().or(container);
        if let Some(found) = self.find_executor(framework, executor, container) {
            let user = self.user_of_command(framework, found.info.command.as_ref());
            return Some(SandboxOwner { user, role: found.role.clone() });
        }

        // Search the newest entries first, because an executor id can be reused.
        let mut tasks = self.tasks.values().chain(self.completed.iter().rev());
        let entry = tasks.find(|entry| {
            entry.task.framework_id == *framework
                && (container.is_none() || container == entry.task.container.as_ref())
                && entry.executor_id() == *executor
        })?;
        Some(SandboxOwner { user: self.sandbox_user(entry), role: entry.role().to_owned() })
    }

    /// Returns the user of a task's sandbox. Unlike [`Self::owner_of_sandbox`], this does not
    /// search the tasks, so it is cheap enough to call for every task.
    fn sandbox_user(&self, entry: &Entry) -> Option<String> {
        let TaskView { framework_id, executor_id, container, info, .. } = &*entry.task;
        let command = match executor_id {
            // The sandbox belongs to the executor's user, whatever user the task names.
            Some(id) if !entry.task.has_own_container() => {
                match self.find_executor(framework_id, id, container.as_ref()) {
                    Some(found) => &found.info.command,
                    None => &info.executor.as_ref()?.command,
                }
            }
            _ => &info.command,
        };
        self.user_of_command(framework_id, command.as_ref())
    }

    /// Finds the executor that runs or ran in `container`, or the newest executor with this id if
    /// `container` is `None`.
    fn find_executor(
        &self,
        framework: &FrameworkId,
        executor: &ExecutorId,
        container: Option<&ContainerId>,
    ) -> Option<&ExecutorView> {
        let running = self.executors.get(&(framework.clone(), executor.clone()));
        let candidates = running.into_iter().chain(self.completed_executors.iter().rev());
        candidates.map(|candidate| &**candidate).find(|candidate| {
            candidate.framework_id == *framework
                && candidate.executor_id == *executor
                && container.is_none_or(|wanted| candidate.container == *wanted)
        })
    }

    /// Returns the command's user, or else the framework's user.
    pub(super) fn user_of_command(
        &self,
        framework: &FrameworkId,
        command: Option<&v1::CommandInfo>,
    ) -> Option<String> {
        let command_user = command.and_then(|command| command.user.clone());
        let completed = || {
            let mut completed = self.completed_frameworks.iter();
            let id = |info: &v1::FrameworkInfo| info.id.as_ref().map(FrameworkId::from);
            completed.find(|info| id(info).as_ref() == Some(framework))
        };
        let owner = self.frameworks.get(framework).or_else(completed);
        command_user.or_else(|| owner.map(|info| info.user.clone()))
    }
}

impl Viewer<'_> {
    fn sees_framework(&self, info: &v1::FrameworkInfo) -> bool {
        self.caller.may_view_framework(&info.user, info.principal.as_deref(), roles_of(info))
    }

    /// Returns whether the caller may view a task, executor or container, and its framework. The
    /// ACLs are checked against the user that the workload runs as: `workload_user`, or the
    /// framework's user if that is `None`.
    fn sees(
        &self,
        action: Action,
        framework: &str,
        workload_user: Option<&str>,
        role: &str,
    ) -> bool {
        let Some(users) = &self.users else { return true };
        let framework_user = users.get(framework).map(String::as_str);
        self.caller.may_view_workload(action, framework_user, workload_user, role)
    }

    /// Decides whether the caller sees the free text of a task or executor. `user` overrides the
    /// framework's user.
    fn values(&self, framework: &str, user: Option<&str>, resources: &[v1::Resource]) -> Values {
        Values::shown_if(self.sees(
            Action::AccessSandboxes,
            framework,
            user,
            allocation_role(resources),
        ))
    }

    fn sees_task(&self, task: &v1::Task) -> bool {
        let role = allocation_role(&task.resources);
        self.sees(Action::ViewTasks, &task.framework_id.value, task.user.as_deref(), role)
    }

    /// Returns whether the caller may view the tasks of `framework` that run as `user` in `role`.
    pub(crate) fn sees_tasks_of(
        &self,
        framework: &FrameworkId,
        user: Option<&str>,
        role: &str,
    ) -> bool {
        self.sees(Action::ViewTasks, framework.as_str(), user, role)
    }

    /// Returns whether the caller may view the tasks that use a sandbox.
    pub(crate) fn sees_tasks_in(
        &self,
        framework: &FrameworkId,
        executor: &ExecutorId,
        container: Option<&ContainerId>,
    ) -> bool {
        let owner = self
            .view
            .state
            .read()
            .owner_of_sandbox(framework, executor, container)
            .unwrap_or_default();
        self.sees_tasks_of(framework, owner.user.as_deref(), &owner.role)
    }

    /// Returns whether the caller may view the task or access its sandbox.
    pub(super) fn may_locate(&self, state: &State, entry: &Entry) -> bool {
        let framework = &entry.task.framework_id;
        let user = state.sandbox_user(entry);
        let sandbox = Object::named(user.as_deref()).in_role(entry.role());
        self.sees_tasks_of(framework, user.as_deref(), entry.role())
            || self.caller.may_on(Action::AccessSandboxes, sandbox)
    }

    /// Hides the free text that the caller may not see, and returns whether the rest is visible.
    fn filter_executor(&self, info: &mut v1::ExecutorInfo) -> bool {
        let framework = info.framework_id.as_ref().map_or("", |id| &id.value);
        let command_user = info.command.as_ref().and_then(|command| command.user.as_deref());
        let role = allocation_role(&info.resources);
        let is_visible = self.sees(Action::ViewExecutors, framework, command_user, role);

        self.values(framework, command_user, &info.resources).apply(info);
        is_visible
    }

    /// Returns whether the caller may view a container's usage.
    pub(crate) fn sees_container(&self, target: &MeterTarget) -> bool {
        self.sees(
            Action::ViewContainers,
            target.framework.as_str(),
            target.user.as_deref(),
            &target.role,
        )
    }

    pub(crate) fn tasks(&self) -> GetTasks {
        self.visible_tasks(self.view.tasks())
    }

    /// Returns the completed tasks of `framework` whose ids have one of the prefixes.
    pub(crate) fn ended_tasks(&self, framework: &FrameworkId, prefixes: &[String]) -> EndedTasks {
        let state = self.view.state.read();
        let entries = state.completed.iter().filter(|entry| {
            entry.task.framework_id == *framework
                && prefixes.iter().any(|prefix| entry.task.task_id.as_str().starts_with(prefix))
        });
        let completed_tasks = entries.map(Entry::to_proto).collect();
        let oldest = state.completed.oldest_if_full();
        let seconds = oldest.and_then(|entry| entry.statuses.back()?.timestamp).unwrap_or(0.0);
        drop(state);

        let visible = self.visible_tasks(GetTasks { completed_tasks, ..GetTasks::default() });
        EndedTasks {
            tasks: visible.completed_tasks,
            complete_since_unix_ms: (seconds * 1e3) as u64,
        }
    }

    fn visible_tasks(&self, mut tasks: GetTasks) -> GetTasks {
        for list in [
            &mut tasks.launched_tasks,
            &mut tasks.queued_tasks,
            &mut tasks.terminated_tasks,
            &mut tasks.completed_tasks,
        ] {
            list.retain(|task| self.sees_task(task));
            for task in list {
                self.values(&task.framework_id.value, task.user.as_deref(), &task.resources)
                    .apply(task);
            }
        }
        tasks
    }

    pub(crate) fn executors(&self) -> GetExecutors {
        let mut executors = self.view.executors();
        executors
            .executors
            .retain_mut(|executor| self.filter_executor(&mut executor.executor_info));
        executors
            .completed_executors
            .retain_mut(|executor| self.filter_executor(&mut executor.executor_info));
        executors
    }

    pub(crate) fn frameworks(&self) -> GetFrameworks {
        self.visible_frameworks(self.view.frameworks())
    }

    fn visible_frameworks(&self, mut frameworks: GetFrameworks) -> GetFrameworks {
        frameworks.frameworks.retain(|framework| self.sees_framework(&framework.framework_info));
        frameworks
            .completed_frameworks
            .retain(|framework| self.sees_framework(&framework.framework_info));
        frameworks
    }

    pub(crate) fn agent(&self) -> Option<v1::AgentInfo> {
        let mut info = self.view.agent()?;
        info.resources.retain(|proto| {
            let parsed = Resources::from_proto(std::slice::from_ref(proto));
            parsed.is_ok_and(|resources| self.caller.may_view_resources(&resources))
        });
        Some(info)
    }

    pub(crate) fn operations(&self) -> Vec<v1::Operation> {
        let mut operations = self.view.operations();
        operations.retain(|operation| {
            let parsed = ResourceOperation::from_proto(&operation.info);
            parsed.is_ok_and(|parsed| self.caller.may_view_resources(&parsed.consumed()))
        });
        operations
    }

    /// Returns the filtered snapshot for `/state`.
    pub(crate) fn overview(&self) -> Overview {
        let mut overview = self.view.overview();
        if self.users.is_none() {
            return overview;
        }

        overview.total = self.caller.visible_resources(&overview.total);
        overview.used = self.caller.visible_resources(&overview.used);
        overview.tasks = self.visible_tasks(overview.tasks);
        overview.frameworks = self.visible_frameworks(overview.frameworks);
        overview.executors.retain_mut(|executor| self.filter_executor(&mut executor.info));
        overview
            .completed_executors
            .retain_mut(|executor| self.filter_executor(&mut executor.info));

        overview.waiting.retain(|waiting| {
            let role = allocation_role(&waiting.info.resources);
            self.sees_tasks_of(&waiting.framework, user_of(&waiting.info), role)
        });
        for WaitingTask { framework, info, .. } in &mut overview.waiting {
            if self.values(framework.as_str(), user_of(info), &info.resources) == Values::Hidden {
                Arc::make_mut(info).hide();
            }
        }
        overview
    }
}

#[cfg(test)]
mod tests {
    use mezzo_access::Principal;
    use mezzo_agent_core::{ExecutorPhase, TaskStage, ViewChange};

    use super::*;
    use crate::view::COMPLETED_FRAMEWORKS_MAX;

    /// Creates a caller. The ACLs restrict `ann` to workloads that run as her, and allow other
    /// principals everything.
    fn caller(principal: &str) -> Caller {
        let rules = r#"[{"principals": {"values": ["ann"]}, "users": {"values": ["ann"]}},
                        {"principals": {"values": ["ann"]}, "users": {"type": "NONE"}}]"#;
        let lists = [
            "view_frameworks",
            "view_tasks",
            "view_executors",
            "view_containers",
            "access_sandboxes",
        ]
        .map(|action| format!(r#""{action}": {rules}"#));
        let acls = format!("{{{}}}", lists.join(",")).parse().expect("ACLs");
        Caller::new(Some(Principal(principal.into())), Arc::new(acls))
    }

    /// Framework, id and user of each task. One task of ann's framework runs as root.
    const TASKS: [(&str, &str, Option<&str>); 3] =
        [("ann", "task-ann", None), ("ann", "task-root", Some("root")), ("bob", "task-bob", None)];

    fn put_framework(view: &View, id: &str, user: &str) {
        let info = v1::FrameworkInfo {
            id: Some(v1::FrameworkId { value: id.to_owned() }),
            user: user.to_owned(),
            ..v1::FrameworkInfo::default()
        };
        view.apply(ViewChange::Framework(id.into(), Arc::new(info)));
    }

    /// Creates a view with frameworks that are named after their users.
    fn view() -> View {
        let view = View::default();
        for name in ["ann", "bob"] {
            put_framework(&view, name, name);
        }

        for (framework, id, user) in TASKS {
            let user = user.map(str::to_owned);
            let info = v1::TaskInfo {
                task_id: v1::TaskId { value: id.to_owned() },
                command: Some(v1::CommandInfo { user, ..v1::CommandInfo::default() }),
                ..v1::TaskInfo::default()
            };
            view.apply(ViewChange::Task(Box::new(TaskView {
                framework_id: framework.into(),
                task_id: id.into(),
                executor_id: None,
                info: Arc::new(info),
                container: Some(format!("c-{id}").into()),
                pid: None,
                stage: TaskStage::Running,
                waiting: false,
                status: None,
            })));
        }
        view
    }

    fn responses(view: &View, principal: &str) -> [String; 4] {
        let caller = caller(principal);
        let viewer = view.seen_by(&caller);
        [
            format!("{:?}", viewer.tasks()),
            format!("{:?}", viewer.executors()),
            format!("{:?}", viewer.frameworks()),
            format!("{:?}", viewer.overview()),
        ]
    }

    #[test]
    fn hides_workloads_that_caller_may_not_view() {
        let view = view();
        let check = || {
            for (filtered, unfiltered) in
                responses(&view, "ann").into_iter().zip(responses(&view, "ops"))
            {
                assert!(filtered.contains("ann"), "{filtered}");
                assert!(!filtered.contains("bob") && !filtered.contains("task-root"), "{filtered}");
                assert!(unfiltered.contains("bob"), "{unfiltered}");
            }
        };
        check();

        let ann = caller("ann");
        let metered = view.meter_targets(None);
        let viewer = view.seen_by(&ann);
        let visible = metered.iter().filter(|target| viewer.sees_container(target));
        assert_eq!(Vec::from_iter(visible.map(|target| target.task.as_str())), ["task-ann"]);

        // Completed tasks and frameworks are hidden too.
        for (framework, id, _) in TASKS {
            view.apply(ViewChange::TaskGone(framework.into(), id.into()));
        }
        for name in ["ann", "bob"] {
            view.apply(ViewChange::FrameworkGone(name.into()));
        }
        check();
    }

    #[test]
    fn authorizes_sandbox_access_by_task_user() {
        let view = view();
        let may_read = |principal: &str, framework: &str, id: &str| {
            let container = ContainerId::from(format!("c-{id}").as_str());
            view.check_sandbox(&caller(principal), &framework.into(), &id.into(), Some(&container))
                .is_ok()
        };
        assert!(may_read("ann", "ann", "task-ann"));
        for (framework, id) in [("ann", "task-root"), ("bob", "task-bob"), ("ann", "forgotten")] {
            assert!(!may_read("ann", framework, id) && may_read("ops", framework, id), "{id}");
        }
    }

    /// The attack: a framework pushes a root task out of the agent's history, and then reads the
    /// task's sandbox.
    #[test]
    fn rule_that_denies_one_user_protects_forgotten_sandboxes() {
        let acls = r#"{"access_sandboxes": [{"principals": {"type": "NONE"}, "users": {"values": ["root"]}}]}"#;
        let caller = Caller::new(Some(Principal("ann".into())), Arc::new(acls.parse().unwrap()));
        let may_read =
            |id: &str| view().check_sandbox(&caller, &"ann".into(), &id.into(), None).is_ok();
        assert!(may_read("task-ann"));
        assert!(!may_read("task-root") && !may_read("forgotten"));
    }

    /// Creates a view in which bob's framework has completed, with its task and the executor
    /// `executor-bob`.
    fn view_after_bob() -> View {
        let view = view();
        let info = v1::ExecutorInfo {
            executor_id: v1::ExecutorId { value: "executor-bob".to_owned() },
            framework_id: Some(v1::FrameworkId { value: "bob".to_owned() }),
            ..v1::ExecutorInfo::default()
        };
        view.apply(ViewChange::Executor(Box::new(ExecutorView {
            framework_id: "bob".into(),
            executor_id: "executor-bob".into(),
            info: Arc::new(info),
            role: String::new(),
            container: "c-executor-bob".into(),
            pid: None,
            upid: None,
            phase: ExecutorPhase::Subscribed,
            resources: Resources::default(),
        })));

        view.apply(ViewChange::ExecutorGone("bob".into(), "executor-bob".into()));
        view.apply(ViewChange::TaskGone("bob".into(), "task-bob".into()));
        view.apply(ViewChange::FrameworkGone("bob".into()));
        view
    }

    /// The attack: ann subscribes with the id of bob's removed framework and launches a task on the
    /// agent.
    #[test]
    fn later_framework_with_same_id_inherits_no_sandboxes_or_history() {
        let view = view_after_bob();
        put_framework(&view, "bob", "ann");

        for id in ["task-bob", "executor-bob"] {
            let container = ContainerId::from(format!("c-{id}").as_str());
            let may_read = |principal: &str| {
                view.check_sandbox(&caller(principal), &"bob".into(), &id.into(), Some(&container))
                    .is_ok()
            };
            assert!(!may_read("ann") && may_read("ops"), "{id}");
            assert!(responses(&view, "ann").iter().all(|response| !response.contains(id)), "{id}");
        }
        assert!(view.frameworks().completed_frameworks.is_empty());
    }

    #[test]
    fn returning_framework_keeps_its_history() {
        let view = view_after_bob();
        put_framework(&view, "bob", "bob");
        assert_eq!(view.tasks().completed_tasks.len(), 1);
        assert_eq!(view.executors().completed_executors.len(), 2);
    }

    /// The attack: other frameworks push bob's framework out of the history, so that the user of
    /// its tasks is unknown.
    #[test]
    fn rule_that_denies_one_user_hides_tasks_of_forgotten_framework() {
        let view = view_after_bob();
        for number in 0..COMPLETED_FRAMEWORKS_MAX {
            let id = number.to_string();
            put_framework(&view, &id, "ann");
            view.apply(ViewChange::FrameworkGone(id.as_str().into()));
        }
        let acls =
            r#"{"view_tasks": [{"principals": {"type": "NONE"}, "users": {"values": ["bob"]}}]}"#;
        let caller = Caller::new(Some(Principal("ann".into())), Arc::new(acls.parse().unwrap()));
        assert!(view.seen_by(&caller).tasks().completed_tasks.is_empty());
    }
}
