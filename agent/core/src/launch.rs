//! Orders to run a task.

use std::sync::Arc;

use bytes::Bytes;
use mezzo_agent_container::{ContainerSpec, Workload};
use mezzo_proto::internal::v1::{LaunchPosition, RunTask};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{ContainerId, ExecutorId, FrameworkId, Now, Resources, TaskId};
use prost::Message;

use crate::allocation::allocate;
use crate::core::Core;
use crate::effect::{Change, Effect};
use crate::executor::ExecutorOrder;
use crate::input::LinkId;
use crate::refusal::Rejection;
use crate::statistics::Statistics;
use crate::task::{Container, Owner, Task, TaskKey};
use crate::task_memory::without_data;

/// What an accepted order comes to.
struct Accepted {
    resources: Resources,
    user: String,
}

pub(crate) fn order(position: &LaunchPosition) -> (u64, u64) {
    (position.term, position.sequence)
}

impl Core {
    /// Takes an order that must be taken once. `false` if it was dealt with: it was seen before, or the link is closed.
    /// `what` it is, and where it is counted if it was seen before.
    pub(crate) fn take_order(
        &mut self,
        link: LinkId,
        position: LaunchPosition,
        what: &str,
        repeated: fn(&mut Statistics) -> &mut u64,
    ) -> bool {
        let term = self
            .link
            .as_ref()
            .and_then(|link| link.registered.as_ref())
            .map(|registration| registration.term);
        if Some(position.term) != term {
            let reason = format!(
                "{what} of term {} arrived from the master of term {}",
                position.term,
                term.unwrap_or_default()
            );
            self.close_link(link, reason);
            return false;
        }
        if order(&position) <= order(&self.last_launch) {
            *repeated(&mut self.statistics) += 1;
            return false;
        }
        self.last_launch = position;
        true
    }

    /// Runs a task, once: an order whose position was seen, and a task that is known, are passed over.
    pub(crate) fn run_task(&mut self, now: Now, link: LinkId, run: RunTask) {
        let position = run.position.unwrap_or_default();
        if !self.take_order(link, position, "a launch", |all| &mut all.launches_repeated) {
            return;
        }
        let changes = vec![Change::PutLastLaunch(position)];
        // A part of a received message would keep all of it in memory.
        let raw = Bytes::copy_from_slice(&run.task_info);
        let info = v1::TaskInfo::decode(raw.clone());
        let owner = run.framework_info.filter(|owner| owner.id.is_some());
        let (Ok(info), Some(owner)) = (info, owner) else {
            // The master validated the task, so this is not the task's fault. Registering anew tells the
            // master that the launch arrived and the task is unknown, which ends the task there.
            self.persist(changes, false);
            return self.close_link(link, "a launch arrived that cannot be read");
        };
        let framework = FrameworkId::new(owner.id.clone().unwrap_or_default().value);
        if let (Some(executor), None) = (&info.executor, &info.command) {
            let order = ExecutorOrder {
                executor: executor.clone(),
                owner,
                framework,
                tasks: vec![(info, raw)],
                position,
                group: false,
                launch_executor: run.launch_executor,
                role: run.role,
            };
            return self.run_in_executor(now, order, changes);
        }
        let mut info = info;
        allocate(&mut info.resources, &run.role);
        let key = (framework, TaskId::from(&info.task_id));
        if self.tasks.contains_key(&key) {
            self.statistics.launches_repeated += 1;
            return self.persist(changes, false);
        }
        self.statistics.launches += 1;
        let accepted = self.examine(&key, &info, &owner);
        // A command has no use for the data of its task.
        let (info, raw) = match without_data(&info) {
            Some(info) => {
                let raw = Bytes::from(info.encode_to_vec());
                (info, raw)
            }
            None => (info, raw),
        };
        let mut task = Task::new(info, raw);
        let handed_over = task.hand_over();
        let memory = self.check_task_memory(&key.0, task.bytes());
        let owner = Arc::new(owner);
        match accepted.and_then(|accepted| memory.map(|()| accepted)) {
            Ok(accepted) => {
                let container = ContainerId::from(self.ids.next_uuid().to_string());
                task.container = Some(container.clone());
                self.insert_task(key.clone(), task, owner);
                self.launch(key, container, handed_over.info, accepted, changes);
            }
            Err(rejection) => {
                let tasks = vec![(key.1, task)];
                self.refuse(now, &key.0, tasks, &owner, &rejection, changes);
            }
        }
    }

    fn launch(
        &mut self,
        key: TaskKey,
        id: ContainerId,
        info: Arc<v1::TaskInfo>,
        accepted: Accepted,
        mut changes: Vec<Change>,
    ) {
        let owner = Owner::Task(key.clone());
        let container = Container { owner, started: None, destroying: false };
        self.containers.insert(id.clone(), container);
        if !is_on(Bug::AgentLaunchesUnwritten) {
            changes.extend(self.container_record(&id));
        }
        // As in Mesos the task is staging until there is a process, also while its files are fetched.
        self.record_task(&key, &mut changes);
        self.persist(changes, false);
        self.view_task(&key);
        let agent_id = self.agent_id().cloned().unwrap_or_default().into();
        let Some(framework) = self.frameworks.get(&key.0) else { return };
        let spec = ContainerSpec {
            container_id: id,
            agent_id,
            framework: framework.info.clone(),
            executor_id: ExecutorId::new(key.1.as_str()),
            workload: Workload::Task(info),
            framework_id: key.0,
            user: accepted.user,
            resources: accepted.resources,
        };
        self.effects.push_back(Effect::Launch { spec: Box::new(spec), after: self.position });
    }

    /// Whether anything new can be run here at all.
    pub(crate) fn takes_orders(&self) -> Result<(), Rejection> {
        if self.leaving.is_some() {
            let message = "the agent is leaving the cluster";
            return Err(Rejection::dropped(Reason::AgentRemoved, message));
        }
        if self.draining.is_some() {
            let message = "the task arrived while the agent was drained";
            return Err(Rejection::dropped(Reason::AgentDraining, message));
        }
        match &self.shortage {
            Some(shortage) => {
                Err(Rejection::dropped(Reason::ContainerLaunchFailed, shortage.clone()))
            }
            None => Ok(()),
        }
    }

    fn examine(
        &self,
        key: &TaskKey,
        info: &v1::TaskInfo,
        owner: &v1::FrameworkInfo,
    ) -> Result<Accepted, Rejection> {
        let invalid = |message: String| Rejection {
            state: TaskState::TaskError,
            reason: Reason::TaskInvalid,
            message,
        };
        self.takes_orders()?;
        if info.executor.is_some() {
            return Err(invalid(format!(
                "task '{}': both command and executor are set; set one of them",
                key.1
            )));
        }
        let Some(command) = &info.command else {
            return Err(invalid(format!("task '{}': command must be set", key.1)));
        };
        let resources = Resources::from_proto(&info.resources)
            .map_err(|error| invalid(format!("task '{}': resources: {error}", key.1)))?;
        if let Some(unknown) = self.unknown_resources(&resources) {
            return Err(Rejection {
                state: TaskState::TaskDropped,
                reason: Reason::ResourcesUnknown,
                message: format!(
                    "task '{}' is to use {unknown}, which the agent does not have: the operation that was \
                     to make it failed, or never arrived",
                    key.1
                ),
            });
        }
        let user = command.user.clone().unwrap_or_else(|| owner.user.clone());
        if user.is_empty() {
            return Err(invalid(format!(
                "task '{}': no user to run as; set command.user or the framework's user",
                key.1
            )));
        }
        Ok(Accepted { resources, user })
    }
}
