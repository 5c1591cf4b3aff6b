//! Passes the status of a task to its owner, and to the engine.

use mezzo_apps_model::PathId;
use mezzo_instances::TaskRelation;
use mezzo_proto::v1::{self, TaskState};
use mezzo_types::{TaskId, is_terminal};

use super::Scheduler;
use crate::instance::condition_of;
use crate::{Event, InstanceId, calls, volume_deletions};

impl Scheduler {
    pub(super) fn update(&mut self, status: v1::TaskStatus) {
        if status.state() == TaskState::TaskRunning
            && let Some(agent) = &status.agent_id
        {
            self.agent_seen(&agent.into());
        }

        let id = InstanceId::parse(&status.task_id.value);
        let (app, relation) = match &id {
            Some(id) => (id.app.clone(), self.update_instance(id, &status)),
            None => {
                let (operations, mut parts) = self.operations_mut();
                (PathId::root(), operations.update(&status, &mut parts))
            }
        };

        let Scheduler { round, cluster, .. } = self;
        let was_stray = cluster.engine.holds.has_stray(&app, &status.task_id.value);
        cluster.engine.update(round.now, &app, &status, relation);
        if was_stray {
            round.changed_endpoints.insert(app);
        } else if let Some(id) = &id
            && cluster.engine.holds.has_stray(&app, &status.task_id.value)
        {
            round.readings.inventory = true;
            volume_deletions::withdraw(id, &mut round.store, &mut cluster.engine);
        }

        if let Some(call) = calls::acknowledge(status) {
            round.call(call);
        }
    }

    /// Completes a release that waits for the digest of its first task.
    fn pin_reported_image(&mut self, id: &InstanceId, status: &v1::TaskStatus) {
        let Some(app) = self.catalog.app(&id.app).filter(|app| app.awaits_digest()) else { return };
        let Some(instance) = self.workloads.instance(id) else { return };
        let Some((name, digest)) = instance.reported_image(status) else { return };
        if instance.app.config_version() != app.config_version()
            || app.image_digests.get(name) != Some(&None)
        {
            return;
        }

        let mut digests = app.image_digests.clone();
        match digest {
            Some(digest) => digests.insert(name.to_owned(), Some(digest.to_owned())),
            None => digests.remove(name),
        };
        self.catalog.set_digests(&id.app, &digests, &mut self.round.store);
        if let Some(app) = self.catalog.app(&id.app) {
            self.workloads.change(&id.app, |workload| {
                workload.set_digests(app, &mut self.round, &mut self.cluster.peerings)
            });
        }
    }

    /// Passes a status to the workload of its instance.
    fn update_instance(&mut self, id: &InstanceId, status: &v1::TaskStatus) -> TaskRelation {
        self.pin_reported_image(id, status);

        let Scheduler { round, cluster, volumes, .. } = self;
        let state = status.state();
        match self.workloads.instance(id) {
            None if is_terminal(state) => {
                let condition = condition_of(state);
                round.emit(Event::UnknownInstanceTerminated { id: id.clone(), condition });
            }
            // The agent has returned, and may also have strays.
            Some(stored) if !stored.confirmed && cluster.engine.holds.contains(&id.app) => {
                cluster.engine.search.start_soon(round.now);
            }
            _ => {}
        }

        let is_recorded = self
            .workloads
            .change(&id.app, |workload| workload.update(id, status, round, cluster, volumes));
        if is_recorded == Some(true) {
            return TaskRelation::Recorded;
        }
        if is_terminal(state)
            && let Some(agent) = &status.agent_id
        {
            self.sets.unknown_task_ended(&id.app, &agent.into(), &mut cluster.rooms);
        }

        // A task in these states cannot be adopted. If it began a hold, it would undo each
        // adoption.
        let task = TaskId::from(&status.task_id);
        let is_leaving = matches!(state, TaskState::TaskKilling | TaskState::TaskUnreachable);
        let may_hold = !is_leaving || cluster.engine.holds.has_stray(&id.app, task.as_str());
        if may_hold && self.is_stray(id, &task) {
            TaskRelation::Stray
        } else {
            TaskRelation::Obsolete
        }
    }
}
