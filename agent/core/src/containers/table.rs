//! [`Containers`]: every container from its launch until its cleanup is complete.

use std::collections::BTreeMap;

use mezzo_agent_container::Limitation;
use mezzo_proto::storage::v1::ContainerRecord;
use mezzo_proto::v1;
use mezzo_proto::v1::container_status::ResolvedImage;
use mezzo_proto::v1::task_status::Pause;
use mezzo_types::ContainerId;
use mezzo_types::deliberate_bug::{Bug, is_on};

use crate::effect::{Change, Effect};
use crate::executors::{Executor, ExecutorKey, Executors};
use crate::invariants::Violation;
use crate::output::Output;
use crate::tasks::{TaskKey, Tasks};

/// The command task or the executor that a container was created for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ContainerOwner {
    Task(TaskKey),
    Executor(ExecutorKey),
}

/// The first process of a container.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Process {
    pub(crate) pid: i32,
    pub(crate) start_time_ticks: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Containers {
    by_id: BTreeMap<ContainerId, Container>,
}

#[derive(Debug)]
struct Container {
    owner: ContainerOwner,
    process: Option<Process>,
    destroying: bool,
    networks: Vec<v1::NetworkInfo>,
    plugin_labels: Option<v1::Labels>,
    image: Option<ResolvedImage>,
    limitation: Option<Limitation>,
    /// The termination message.
    report: Option<Vec<u8>>,
    /// The result of the container's pause. It is not stored, because a restart ends the pause.
    pause: Option<Pause>,
}

impl Containers {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(crate) fn contains(&self, id: &ContainerId) -> bool {
        self.by_id.contains_key(id)
    }

    pub(crate) fn is_destroying(&self, id: &ContainerId) -> bool {
        self.by_id.get(id).is_some_and(|container| container.destroying)
    }

    pub(crate) fn owner(&self, id: &ContainerId) -> Option<&ContainerOwner> {
        Some(&self.by_id.get(id)?.owner)
    }

    /// Returns the executor under which the container's sandbox is filed. A command task is its own
    /// executor.
    pub(super) fn executor_key(&self, id: &ContainerId) -> Option<ExecutorKey> {
        Some(match &self.outermost(id)?.owner {
            ContainerOwner::Task((framework, task)) => (framework.clone(), task.as_str().into()),
            ContainerOwner::Executor(key) => key.clone(),
        })
    }

    /// Returns the pod's container for a task of a pod, and otherwise the container `id` itself.
    fn outermost(&self, id: &ContainerId) -> Option<&Container> {
        id.parent().and_then(|pod| self.by_id.get(&pod)).or_else(|| self.by_id.get(id))
    }

    /// Returns the containers of a pod's tasks.
    pub(crate) fn nested(&self, pod: &ContainerId) -> impl Iterator<Item = &ContainerId> {
        // '/' follows '.' in ASCII, so this range has exactly the ids that begin with "POD.".
        let [first, end] =
            ['.', '/'].map(|separator| ContainerId::from(format!("{pod}{separator}")));
        self.by_id.range(first..end).map(|(id, _)| id)
    }

    /// Returns the pid of the container's first process, once it has started.
    pub(crate) fn pid(&self, id: &ContainerId) -> Option<i32> {
        Some(self.by_id.get(id)?.process?.pid)
    }

    /// Returns the image of the container's root file system, once it has been pulled.
    pub(crate) fn image(&self, id: &ContainerId) -> Option<&ResolvedImage> {
        self.by_id.get(id)?.image.as_ref()
    }

    pub(super) fn set_image(&mut self, id: &ContainerId, image: Option<ResolvedImage>) {
        if let Some(container) = self.by_id.get_mut(id) {
            container.image = image;
        }
    }

    /// Returns the networks of the container or its pod. The list is empty for a container on the
    /// host's network.
    pub(crate) fn networks(&self, id: &ContainerId) -> &[v1::NetworkInfo] {
        self.outermost(id).map_or(&[], |container| &container.networks)
    }

    pub(crate) fn set_networks(&mut self, id: &ContainerId, networks: Vec<v1::NetworkInfo>) {
        if let Some(container) = self.by_id.get_mut(id) {
            container.networks = networks;
        }
    }

    /// Returns the labels that plugins have set for the container's tasks.
    pub(crate) fn plugin_labels(&self, id: &ContainerId) -> Option<v1::Labels> {
        self.by_id.get(id)?.plugin_labels.clone()
    }

    pub(crate) fn set_plugin_labels(&mut self, id: &ContainerId, labels: BTreeMap<String, String>) {
        if let Some(container) = self.by_id.get_mut(id)
            && !labels.is_empty()
        {
            let labels =
                labels.into_iter().map(|(key, value)| v1::Label { key, value: Some(value) });
            container.plugin_labels = Some(v1::Labels { labels: labels.collect() });
        }
    }

    /// Returns the first resource limit that the container or its pod exceeded.
    pub(crate) fn limitation(&self, id: &ContainerId) -> Option<&Limitation> {
        self.by_id.get(id)?.limitation.as_ref().or_else(|| self.outermost(id)?.limitation.as_ref())
    }

    pub(crate) fn set_limitation(&mut self, id: &ContainerId, limitation: Limitation) {
        if let Some(container) = self.by_id.get_mut(id) {
            container.limitation = Some(limitation);
        }
    }

    pub(crate) fn report(&self, id: &ContainerId) -> Option<Vec<u8>> {
        self.by_id.get(id)?.report.clone()
    }

    pub(super) fn set_report(&mut self, id: &ContainerId, data: Vec<u8>) {
        if let Some(container) = self.by_id.get_mut(id) {
            container.report = Some(data);
        }
    }

    /// Returns the result of the container's pause, once that has ended.
    pub(crate) fn pause(&self, id: &ContainerId) -> Option<Pause> {
        self.by_id.get(id)?.pause
    }

    /// Records the result of a pause, and destroys the container if the pause has failed.
    pub(super) fn end_pause(&mut self, id: &ContainerId, result: Pause, output: &mut Output) {
        let Some(container) = self.by_id.get_mut(id) else { return };
        container.pause = Some(result);
        if result.failure.is_some() {
            self.destroy(id, output);
        }
    }

    /// Adds a container, unless it is known already.
    pub(crate) fn add(&mut self, id: ContainerId, owner: ContainerOwner) {
        self.by_id.entry(id).or_insert(Container {
            owner,
            process: None,
            destroying: false,
            networks: Vec::new(),
            plugin_labels: None,
            image: None,
            limitation: None,
            report: None,
            pause: None,
        });
    }

    /// Adds a container from the checkpoint. The record does not say whether the container runs a
    /// command task or an executor, so a command task is assumed until [`Self::claim`] assigns the
    /// container to an executor.
    pub(super) fn recover(&mut self, record: ContainerRecord) {
        let ContainerRecord { pid, start_time_ticks, .. } = record;
        let process = (pid != 0).then_some(Process { pid, start_time_ticks });
        let owner = ContainerOwner::Task((record.framework_id.into(), record.executor_id.into()));
        let limitation = record.limitation.map(Limitation::from);
        self.by_id.insert(
            record.container_id.into(),
            Container {
                owner,
                process,
                destroying: false,
                networks: Vec::new(),
                plugin_labels: None,
                image: record.image,
                limitation,
                report: None,
                pause: None,
            },
        );
    }

    /// Assigns a container to a recovered executor, even if the container's record is lost. Returns
    /// `false` if another executor has claimed the container.
    pub(crate) fn claim(&mut self, id: &ContainerId, key: &ExecutorKey) -> bool {
        match self.by_id.get_mut(id).map(|container| &mut container.owner) {
            Some(ContainerOwner::Executor(current)) => return current == key,
            Some(owner) => *owner = ContainerOwner::Executor(key.clone()),
            None => self.add(id.clone(), ContainerOwner::Executor(key.clone())),
        }
        true
    }

    /// Assigns a nested container to a recovered task, because the container's record names only
    /// the pod.
    pub(crate) fn claim_nested(&mut self, id: &ContainerId, key: &TaskKey) {
        if let Some(container) = self.by_id.get_mut(id)
            && id.parent().is_some()
        {
            container.owner = ContainerOwner::Task(key.clone());
        }
    }

    pub(crate) fn set_started(&mut self, id: &ContainerId, process: Process) {
        if let Some(container) = self.by_id.get_mut(id) {
            container.process = Some(process);
        }
    }

    /// Asks the I/O shell to destroy a container, at most once. A pod's container waits until those
    /// of its tasks are destroyed.
    pub(crate) fn destroy(&mut self, id: &ContainerId, output: &mut Output) {
        let Some(container) = self.by_id.get_mut(id) else { return };
        if !std::mem::replace(&mut container.destroying, true) {
            for nested in Vec::from_iter(self.nested(id).cloned()) {
                self.destroy(&nested, output);
            }
            self.continue_destruction(id, output);
        }
    }

    fn continue_destruction(&self, id: &ContainerId, output: &mut Output) {
        let is_requested = self.by_id.get(id).is_some_and(|container| container.destroying);
        if is_requested && self.nested(id).next().is_none() {
            output.when_durable(|after| Effect::Destroy { container: id.clone(), after });
        }
    }

    /// Destroys the containers that no live task or executor uses.
    pub(super) fn destroy_unused(
        &mut self,
        tasks: &Tasks,
        executors: &Executors,
        output: &mut Output,
    ) {
        let unused = self.by_id.iter().filter(|(id, container)| {
            container.owner.current_container(tasks, executors) != Some(id)
                || is_on(Bug::AgentOrphansRunningContainers)
        });
        let unused: Vec<ContainerId> = unused.map(|(id, _)| id.clone()).collect();
        for id in unused {
            self.destroy(&id, output);
        }
    }

    pub(super) fn remove(&mut self, id: &ContainerId, output: &mut Output) {
        self.by_id.remove(id);
        output.persist(vec![Change::DeleteContainer(id.clone())]);
        if let Some(pod) = id.parent() {
            self.continue_destruction(&pod, output);
        }
    }

    pub(super) fn record(
        &self,
        id: &ContainerId,
        boot_id: &str,
        resources: Vec<v1::Resource>,
    ) -> Option<ContainerRecord> {
        let container = self.by_id.get(id)?;
        let Process { pid, start_time_ticks } = container.process.unwrap_or_default();
        let (framework_id, executor_id) = self.executor_key(id)?;
        Some(ContainerRecord {
            container_id: id.to_string(),
            framework_id: framework_id.to_string(),
            executor_id: executor_id.to_string(),
            boot_id: boot_id.to_owned(),
            pid,
            start_time_ticks,
            resources,
            image: container.image.clone(),
            limitation: container.limitation.clone().map(Into::into),
            ..ContainerRecord::default()
        })
    }

    pub(crate) fn check_invariants(
        &self,
        tasks: &Tasks,
        executors: &Executors,
    ) -> Result<(), Violation> {
        for (id, Container { owner, destroying, .. }) in &self.by_id {
            match owner.current_container(tasks, executors) {
                current if *destroying || current == Some(id) => {}
                Some(_) => return Err(Violation::TwoContainers(id.clone(), format!("{owner:?}"))),
                None => return Err(Violation::Orphan(id.clone())),
            }
        }
        Ok(())
    }
}

impl ContainerOwner {
    /// Returns the container that this task or executor uses now, or `None` if it has ended. A
    /// framework can reuse an id, so an older container with the same owner may still exist.
    pub(super) fn current_container<'a>(
        &self,
        tasks: &'a Tasks,
        executors: &'a Executors,
    ) -> Option<&'a ContainerId> {
        match self {
            ContainerOwner::Task(key) => tasks.live(key)?.container(),
            ContainerOwner::Executor(key) => executors.get(key).map(Executor::container),
        }
    }
}
