//! Sends each container's events to the agent's core, or to the subscriber of that container.

use std::collections::HashMap;

use mezzo_agent_container::ContainerEvent;
use mezzo_types::ContainerId;
use parking_lot::Mutex;
use tokio::sync::mpsc::{Receiver, Sender, channel};

/// Number of unread events at which a subscriber stalls its container. A whole life cycle has fewer
/// events.
const EVENTS_MAX: usize = 8;

#[derive(Debug)]
pub(crate) struct EventRoutes {
    core: Sender<ContainerEvent>,
    subscribers: Mutex<HashMap<ContainerId, Sender<ContainerEvent>>>,
}

impl EventRoutes {
    pub(crate) fn new(core: Sender<ContainerEvent>) -> Self {
        EventRoutes { core, subscribers: Mutex::default() }
    }

    pub(crate) fn sender(&self, id: &ContainerId) -> Sender<ContainerEvent> {
        self.subscribers.lock().get(id).unwrap_or(&self.core).clone()
    }

    pub(crate) fn subscribe(&self, id: ContainerId) -> Receiver<ContainerEvent> {
        let (sender, receiver) = channel(EVENTS_MAX);
        self.subscribers.lock().insert(id, sender);
        receiver
    }

    pub(crate) fn unsubscribe(&self, id: &ContainerId) {
        self.subscribers.lock().remove(id);
    }
}
