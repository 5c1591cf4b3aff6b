//! Removes destroyed volumes outside the event loop, and postpones the actions that depend on a
//! removal.
//!
//! A removal renames a directory, and any task can make all renames between directories wait for
//! hours. The event loop must keep running meanwhile, because only the event loop can kill that
//! task.
//!
//! After the timeout, a DESTROY is reported as finished, although its directory still exists. The
//! role cannot create volumes on this agent until the directory is gone. If the agent is killed
//! before that, the directory must be removed by hand.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use mezzo_agent_containerizer::volumes::Volumes;
use mezzo_agent_core::Effect;
use mezzo_proto::internal::v1::agent_to_master::Message::OperationUpdate;
use mezzo_types::{Resource, Resources};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, timeout_at};

use super::Action;
use super::volume_creator::CreationError;

/// Maximum time that actions wait for one batch of removals. It is long enough for the syncs of a
/// slow disk. Without a limit, a task could block a removal forever: a CREATE would wait for the
/// removal, and the request to kill the task would wait behind the CREATE.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// The agent's volumes, with the removals that have not finished.
#[derive(Debug)]
pub(crate) struct VolumeQueue {
    volumes: Arc<Volumes>,
    running: Option<Job>,
    next: Batch,
    timeout: Duration,
}

#[derive(Debug)]
struct Job {
    batch: Batch,
    task: JoinHandle<()>,
    /// `None` after the timeout has expired.
    deadline: Option<Instant>,
}

/// Removals that run together, so that each affected directory is synced to disk only once.
#[derive(Debug, Default)]
struct Batch {
    destroyed: Vec<Resources>,
    roles: BTreeSet<String>,
    postponed: Vec<Action>,
}

impl Batch {
    /// Returns whether this batch removes a volume of the same role as one of `volumes`. Such
    /// volumes share a parent directory, which a blocked rename keeps locked, and may even have the
    /// same path.
    fn conflicts_with(&self, volumes: &Resources) -> bool {
        volumes.iter().filter_map(Resource::reservation_role).any(|role| self.roles.contains(role))
    }

    fn must_precede(&self, action: &Action) -> bool {
        let Action::Effect(effect) = action else { return false };
        match &**effect {
            Effect::MakeVolumes { volumes, .. } => self.conflicts_with(volumes),
            // The status update of a DESTROY must wait for the removal: once the update is
            // acknowledged, a restarted agent no longer repeats the removal. The updates of other
            // operations wait too, to stay in order.
            Effect::Send { message, .. } => {
                !self.destroyed.is_empty() && matches!(message.message, Some(OperationUpdate(_)))
            }
            _ => false,
        }
    }
}

impl VolumeQueue {
    pub(crate) fn new(volumes: Volumes) -> Self {
        VolumeQueue {
            volumes: Arc::new(volumes),
            running: None,
            next: Batch::default(),
            timeout: REMOVAL_TIMEOUT,
        }
    }

    /// Returns the [`Volumes`] with which to remove named volumes, which no operation waits for.
    pub(crate) fn storage(&self) -> Arc<Volumes> {
        Arc::clone(&self.volumes)
    }

    /// Returns the [`Volumes`] with which to create `volumes`. Fails if a removal in the same role
    /// has not finished.
    pub(super) fn allow_creation(
        &self,
        volumes: &Resources,
    ) -> Result<Arc<Volumes>, CreationError> {
        let mut batches = self.running.iter().map(|job| &job.batch).chain([&self.next]);
        if batches.any(|batch| batch.conflicts_with(volumes)) {
            return Err(CreationError::Removing);
        }
        Ok(Arc::clone(&self.volumes))
    }

    /// Adds destroyed volumes to the next batch of removals.
    pub(super) fn remove(&mut self, volumes: Resources) {
        let roles = volumes.iter().filter_map(Resource::reservation_role);
        self.next.roles.extend(roles.map(str::to_owned));
        self.next.destroyed.push(volumes);
    }

    /// Starts the next batch of removals, unless a batch is running.
    pub(super) fn start_removals(&mut self) {
        if self.running.is_some() || self.next.destroyed.is_empty() {
            return;
        }

        let batch = std::mem::take(&mut self.next);
        let volumes = Arc::clone(&self.volumes);
        let destroyed = batch.destroyed.clone();
        let task = spawn_blocking(move || {
            for resources in &destroyed {
                volumes.remove(resources);
            }
            volumes.finish_removals();
        });
        self.running = Some(Job { batch, task, deadline: Some(Instant::now() + self.timeout) });
    }

    /// Keeps `action` if it must wait for a removal, and returns it otherwise.
    pub(super) fn postpone(&mut self, action: Action) -> Option<Action> {
        let running = match &mut self.running {
            Some(Job { deadline: None, .. }) => return Some(action),
            running => running.as_mut().map(|job| &mut job.batch),
        };
        let mut newest_first = [&mut self.next].into_iter().chain(running);
        let Some(batch) = newest_first.find(|batch| batch.must_precede(&action)) else {
            return Some(action);
        };
        batch.postponed.push(action);
        None
    }

    /// Waits until the running batch finishes or times out, and returns the actions that no longer
    /// wait. Cancel-safe.
    pub(super) async fn wait_for_released_actions(&mut self) -> Vec<Action> {
        let Some(job) = &mut self.running else { return pending().await };
        let finished = match job.deadline {
            Some(deadline) => timeout_at(deadline, &mut job.task).await,
            None => Ok((&mut job.task).await),
        };

        let mut actions = std::mem::take(&mut job.batch.postponed);
        match finished {
            Ok(outcome) => {
                if let Err(error) = outcome {
                    tracing::error!(%error, "could not remove the data of destroyed volumes");
                }
                self.running = None;
            }
            Err(_) => {
                tracing::warn!(
                    "the removal of destroyed volumes is delayed; a task may be keeping a \
                     directory locked, or the disk is slow"
                );
                job.deadline = None;
                actions.append(&mut self.next.postponed);
            }
        }
        actions
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use mezzo_agent_core::LinkId;
    use mezzo_proto::internal::v1::AgentToMaster;
    use mezzo_types::{Position, Uuid16};
    use tokio::runtime::Builder;

    use super::*;

    fn volume(role: &str) -> Resources {
        let json = format!(
            r#"[{{"name": "disk", "type": "SCALAR", "scalar": {{"value": 64}},
                "reservations": [{{"type": "DYNAMIC", "role": "{role}"}}],
                "disk": {{"persistence": {{"id": "v"}},
                    "volume": {{"mode": "RW", "container_path": "data"}}}}}}]"#
        );
        Resources::parse(&json, "*").unwrap()
    }

    fn make_volume(queue: &VolumeQueue, role: &str) -> Result<(), CreationError> {
        let volume = volume(role);
        queue.allow_creation(&volume)?.create(&volume).map_err(CreationError::Volume)
    }

    fn create_action(role: &str) -> Action {
        let operation = Uuid16::default();
        let volumes = volume(role);
        Action::Effect(Box::new(Effect::MakeVolumes { operation, volumes, after: Position::NONE }))
    }

    fn operation_update() -> Action {
        let message = Box::new(AgentToMaster { message: Some(OperationUpdate(Box::default())) });
        Action::Effect(Box::new(Effect::Send { link: LinkId(1), message, after: Position::NONE }))
    }

    #[tokio::test]
    async fn update_and_creation_wait_for_the_removal() {
        let work = tempfile::tempdir().unwrap();
        let mut queue = VolumeQueue::new(Volumes::start(work.path(), &Resources::new()));
        make_volume(&queue, "web").unwrap();
        queue.remove(volume("web"));
        assert!(queue.postpone(operation_update()).is_none());
        queue.start_removals();
        assert!(queue.postpone(create_action("web")).is_none());
        assert!(queue.postpone(create_action("db")).is_some());

        assert_eq!(queue.wait_for_released_actions().await.len(), 2);
        assert!(!work.path().join("volumes/roles/web/v").exists());
        assert!(queue.postpone(operation_update()).is_some());
        make_volume(&queue, "web").unwrap();
    }

    #[test]
    fn blocked_removal_fails_only_creations_in_its_role() {
        let runtime = Builder::new_current_thread().max_blocking_threads(1).enable_time().build();
        runtime.unwrap().block_on(async {
            let work = tempfile::tempdir().unwrap();
            let path = work.path().join("volumes/roles/web/v");
            let mut queue = VolumeQueue::new(Volumes::start(work.path(), &Resources::new()));
            queue.timeout = Duration::ZERO;
            make_volume(&queue, "web").unwrap();

            // Block the removal by occupying the only thread.
            let (unblock, unblocked) = mpsc::channel::<()>();
            let _blocker = spawn_blocking(move || unblocked.recv().is_ok());
            queue.remove(volume("web"));
            queue.start_removals();
            assert!(queue.postpone(create_action("web")).is_none());

            assert_eq!(queue.wait_for_released_actions().await.len(), 1);
            assert!(path.exists());
            assert!(queue.postpone(operation_update()).is_some());
            assert!(matches!(make_volume(&queue, "web"), Err(CreationError::Removing)));
            make_volume(&queue, "db").unwrap();

            drop(unblock);
            assert!(queue.wait_for_released_actions().await.is_empty());
            assert!(!path.exists());
            make_volume(&queue, "web").unwrap();
        });
    }
}
