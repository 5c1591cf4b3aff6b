//! Registration with the master.

use mezzo_proto::internal::v1::{
    ListTasks, Refused, Register, Registered, TaskList, agent_to_master,
};
use mezzo_types::{Now, TaskDigest};

use super::listing::{self, Entry};
use crate::core::Core;
use crate::input::LinkId;

impl Core {
    /// Sends `Register` unless it was already sent on this connection. Does nothing while volumes
    /// are being created, or while an agent without an id is still destroying the containers of an
    /// earlier agent on this host.
    pub(crate) fn register_if_ready(&mut self) {
        // A new agent offers all resources of its host, so it registers only after the previous
        // agent's containers are destroyed.
        let awaits_orphans = self.identity.id().is_none() && !self.orphans.is_empty();
        if awaits_orphans || self.operations.is_creating_volumes() {
            return;
        }

        let Some(id) = self.link.begin_registration() else { return };
        let digest = if self.link.takes_digests() { self.task_digest() } else { None };
        self.send_register(id, digest);
    }

    /// Returns a hash of the task ids and frameworks, which `Register` can carry instead of the
    /// task list. Returns `None` if a task has ended or its framework was removed, because only the
    /// full list can tell the master about that.
    fn task_digest(&self) -> Option<TaskDigest> {
        if self.tasks.iter().any(|(_, task)| task.has_ended() || task.is_abandoned()) {
            return None;
        }
        let tasks = self.tasks.iter().map(|((framework, task), _)| (framework, task));
        Some(TaskDigest::new(self.frameworks.infos(), tasks))
    }

    /// Sends `Register`. If `digest` (a hash of the task ids and frameworks) is given, it replaces
    /// the lists of tasks and frameworks.
    fn send_register(&mut self, id: LinkId, digest: Option<TaskDigest>) {
        // Discard the unreported executor exits, because this registration already omits those
        // executors. The master could mistake a later report for the exit of a new executor with
        // the same id.
        self.link.take_held_exits();

        let mut all_operations = self.operations.list();
        all_operations.extend(self.resizes.list());
        let tasks = self.tasks.iter().map(|(key, task)| Entry::Task(key, task, &self.updates));
        let frameworks = self.frameworks.infos().map(Entry::Framework);
        let mut entries: Vec<_> = match digest {
            Some(_) => Vec::new(),
            None => tasks.chain(frameworks).collect(),
        };
        entries.extend(self.executors.iter().map(|(_, executor)| Entry::Executor(executor.info())));
        entries.extend(all_operations.iter().map(Entry::Operation));
        let Register { tasks, ending_tasks, frameworks, executors, operations, .. } =
            listing::build_lists(&entries);

        let register = Register {
            version: self.config.version.clone(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            ip: self.config.ip.clone(),
            total_resources: self.operations.total_if_changed(),
            tasks,
            ending_tasks,
            frameworks,
            executors,
            operations,
            task_digest: digest.map(|digest| digest.as_bytes().to_vec().into()).unwrap_or_default(),
            reports_ended_frameworks: true,
            lists_completed_tasks: true,
            supports_preemption: true,
            supports_volume_views: true,
            answers_heartbeats: true,
            // The shell prepares images, and sets this field.
            prepares_images: false,
            lacks_secret_resolver: !self.config.resolves_secrets,
            volume_drivers: self.config.volume_drivers.clone(),
            shutting_down: self.shutdown.is_some(),
            problems: self.problems.report(),
            ..self.identity.registration()
        };
        self.output.send(id, agent_to_master::Message::Register(Box::new(register)));
    }

    /// Sends the full task list. The master requests it if the hash of the tasks in `Register` was
    /// not sufficient. The request can arrive before or after the master confirms the registration.
    pub(super) fn list_tasks(&mut self, now: Now, id: LinkId, request: ListTasks) {
        if self.link.registered_id().is_some() {
            let tasks = self.tasks.iter().filter(|(_, task)| !task.is_abandoned());
            let entries: Vec<_> =
                tasks.map(|(key, task)| Entry::Task(key, task, &self.updates)).collect();
            let tasks = listing::build_lists(&entries).tasks;
            let completed = self.list_completed(now, request.completed_max as usize);
            self.output.send(id, agent_to_master::Message::TaskList(TaskList { tasks, completed }));
        } else if self.link.has_sent_register() {
            self.send_register(id, None);
        }
    }

    pub(super) fn handle_registered(&mut self, now: Now, id: LinkId, message: Registered) {
        if let Err(error) = self.identity.verify(&message) {
            self.close_link(id, error.to_string());
            return;
        }

        let stays_registered = self.departure.stays_registered();
        if stays_registered {
            self.identity.confirm(&message, &mut self.output);
        }
        // Registering cancels any drain of this agent. If the agent should keep draining, the
        // master sends `Drain` again right after this `Registered` message.
        self.drain.stop(&mut self.output);
        self.link.confirm_registration(now, message, &mut self.output);
        self.statistics.registrations += 1;

        if stays_registered {
            // A shutdown may have begun, or a problem changed, after `Register` was sent.
            self.announce_shutdown();
            self.report_changed_problems();
            for exited in self.link.take_held_exits() {
                self.output.send(id, agent_to_master::Message::ExecutorExited(exited));
            }
            self.lending.registered();
            self.updates.resume(now);
            self.operations.resume_updates(now);
        } else {
            self.unregister();
        }
    }

    pub(super) fn handle_refused(&mut self, now: Now, id: LinkId, refused: Refused) {
        self.close_link(id, format!("the master refused: {}", refused.message));
        if refused.shutdown {
            self.leave(now, Some(refused.message));
        }
    }
}
