//! Tracks which container holds each GPU.
//!
//! A container holds its GPUs until all its processes are gone. The master frees a task's resources
//! slightly earlier, when it learns that the task ended. So a GPU can be assigned to a new
//! container while the previous holder is being destroyed; the new container then waits.

use std::collections::{BTreeSet, VecDeque};

use mezzo_types::ContainerId;

/// A container asks for more GPUs than are free.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{wanted} GPUs were requested, but only {free} of {all} are free")]
pub struct NotEnoughGpus {
    pub wanted: usize,
    pub free: usize,
    pub all: usize,
}

/// One GPU, with the container that holds it and the containers that wait for it.
#[derive(Debug)]
struct Slot {
    id: String,
    /// False for a GPU that a recovered container holds but the agent no longer offers. Such a GPU
    /// is never assigned again.
    assignable: bool,
    /// The current holder, followed by the waiting containers.
    containers: VecDeque<ContainerId>,
}

/// The assignment of GPUs to containers.
#[derive(Debug, Default)]
pub(super) struct Assignments {
    slots: Vec<Slot>,
    /// Containers that hold GPUs and are being destroyed.
    ending: BTreeSet<ContainerId>,
}

impl Assignments {
    /// Starts with all GPUs free. They are assigned in the given order.
    pub(super) fn new(ids: impl IntoIterator<Item = String>) -> Self {
        let slot = |id| Slot { id, assignable: true, containers: VecDeque::new() };
        Assignments { slots: ids.into_iter().map(slot).collect(), ending: BTreeSet::new() }
    }

    /// Assigns `wanted` GPUs to a container and returns their ids. Assigns none and fails if too
    /// few are free. If the container already has GPUs, returns those and ignores `wanted`.
    pub(super) fn assign(
        &mut self,
        container: &ContainerId,
        wanted: usize,
    ) -> Result<Vec<String>, NotEnoughGpus> {
        let held = self.gpus_of(container);
        if wanted == 0 || !held.is_empty() {
            return Ok(held);
        }

        let ending = &self.ending;
        let all = self.slots.iter().filter(|slot| slot.assignable).count();
        let mut free: Vec<&mut Slot> = self
            .slots
            .iter_mut()
            .filter(|slot| slot.assignable)
            .filter(|slot| slot.containers.iter().all(|other| ending.contains(other)))
            .collect();
        if free.len() < wanted {
            return Err(NotEnoughGpus { wanted, free: free.len(), all });
        }

        // Prefer the GPUs with the fewest waiting containers. The sort is stable, so ties keep
        // their order.
        free.sort_by_key(|slot| slot.containers.len());
        for slot in free.into_iter().take(wanted) {
            slot.containers.push_back(container.clone());
        }
        Ok(self.gpus_of(container))
    }

    /// Changes the number of a running container's GPUs to `wanted`. When the number shrinks, the
    /// container keeps the GPUs that come first in the inventory.
    pub(super) fn resize(
        &mut self,
        container: &ContainerId,
        wanted: usize,
    ) -> Result<Vec<String>, NotEnoughGpus> {
        let held = self.gpus_of(container);
        if wanted < held.len() {
            let excess: Vec<String> = held.iter().skip(wanted).cloned().collect();
            for slot in self.slots.iter_mut().filter(|slot| excess.contains(&slot.id)) {
                slot.containers.retain(|other| other != container);
            }
            return Ok(self.gpus_of(container));
        }

        // Add only GPUs that no other container holds or waits for. Unlike a launch, a running
        // container cannot wait for a GPU to be released.
        let missing = wanted - held.len();
        let all = self.slots.iter().filter(|slot| slot.assignable).count();
        let is_unassigned = |slot: &&mut Slot| slot.assignable && slot.containers.is_empty();
        let mut free: Vec<&mut Slot> = self.slots.iter_mut().filter(is_unassigned).collect();
        if free.len() < missing {
            return Err(NotEnoughGpus { wanted: missing, free: free.len(), all });
        }

        for slot in free.iter_mut().take(missing) {
            slot.containers.push_back(container.clone());
        }
        Ok(self.gpus_of(container))
    }

    /// Assigns the GPUs `ids` to a container again after a restart of the agent.
    ///
    /// Each GPU has a queue of containers, and only the first container may use the GPU. If
    /// `started` is true, `container` may already be using the GPUs, so it goes to the front of
    /// their queues.
    pub(super) fn recover(&mut self, container: &ContainerId, ids: &[String], started: bool) {
        for id in ids {
            let existing = self.slots.iter().position(|slot| slot.id == *id);
            let index = existing.unwrap_or_else(|| {
                let containers = VecDeque::new();
                self.slots.push(Slot { id: id.clone(), assignable: false, containers });
                self.slots.len() - 1
            });

            let containers = &mut self.slots[index].containers;
            match (containers.contains(container), started) {
                (true, _) => {}
                (false, true) => containers.push_front(container.clone()),
                (false, false) => containers.push_back(container.clone()),
            }
        }
    }

    /// Returns the GPUs that a container holds or waits for, in inventory order.
    pub(super) fn gpus_of(&self, container: &ContainerId) -> Vec<String> {
        let is_assigned = |slot: &&Slot| slot.containers.contains(container);
        self.slots.iter().filter(is_assigned).map(|slot| slot.id.clone()).collect()
    }

    /// Returns whether all GPUs of a container are ready for it, because no earlier container still
    /// uses them.
    pub(super) fn is_ready(&self, container: &ContainerId) -> bool {
        let slots = self.slots.iter().filter(|slot| slot.containers.contains(container));
        slots.into_iter().all(|slot| slot.containers.front() == Some(container))
    }

    /// Marks the container as being destroyed, so that other containers can queue for its GPUs.
    pub(super) fn mark_ending(&mut self, container: &ContainerId) {
        if self.slots.iter().any(|slot| slot.containers.contains(container)) {
            self.ending.insert(container.clone());
        }
    }

    /// Releases a container's GPUs. Returns whether it had any.
    pub(super) fn release(&mut self, container: &ContainerId) -> bool {
        self.ending.remove(container);
        let mut had_gpus = false;
        for slot in &mut self.slots {
            let before = slot.containers.len();
            slot.containers.retain(|other| other != container);
            had_gpus |= slot.containers.len() < before;
        }
        self.slots.retain(|slot| slot.assignable || !slot.containers.is_empty());
        had_gpus
    }
}
