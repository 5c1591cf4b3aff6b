//! Passes the routers' demand to the core, and tells the routers why a woken app has no instance.

use std::time::Duration;

use mezzo_apps_core::Input;
use mezzo_apps_model::{PathId, Timestamp};
use mezzo_router_protocol::{Update, WakeState};
use tokio::time::Instant;

use super::State;
use crate::endpoints;

/// Time for which a failure explains why an app has no instance. It equals the default of the
/// longest launch delay.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(300);

impl State {
    /// Wakes the sleeping apps for which routers have reported requests.
    pub(super) fn wake_apps(&mut self) {
        for id in self.node.routers.take_woken() {
            self.core.handle(self.now(), Input::Wake(id.clone()));
            // The core wakes no app while launches are off.
            if self.core.is_sleeping(&id) {
                self.update_wake_state(&id);
            }
        }
    }

    /// Tells the core the load on the routes of an app.
    pub(super) fn read_requests(&mut self, id: PathId) {
        self.update_wake_state(&id);
        let backends = |app: &PathId| self.count_backends(app);
        let load = self.node.routers.read(|fleet| fleet.load(Instant::now(), &id, backends));
        self.core.handle(self.now(), Input::Requests(id, load));
    }

    /// Describes an app to the routers.
    pub(crate) fn update_for_routers(&self, id: &PathId) -> Update {
        let mut update = endpoints::update_for_routers(&self.core, id);
        if let Update::App(endpoints) = &mut update
            && self.core.can_wake(id)
        {
            endpoints.wake = Some(self.wake_states.get(id).copied().unwrap_or_default());
        }
        update
    }

    /// Does not run at each change of an instance, so that a quick start causes no further updates.
    fn update_wake_state(&mut self, id: &PathId) {
        if !self.core.can_wake(id) {
            return;
        }
        let state = self.wake_state(id);
        if self.wake_states.insert(id.clone(), state).unwrap_or_default() != state {
            self.subscribers.send_to_routers(&self.update_for_routers(id));
        }
    }

    fn wake_state(&self, id: &PathId) -> WakeState {
        if self.is_failing(id) {
            WakeState::Failing
        } else if self.core.instances(id).all(|instance| instance.task.stopping) {
            WakeState::NoCapacity
        } else {
            WakeState::Starting
        }
    }

    /// Returns whether an instance has failed recently, and after the app last fell asleep.
    fn is_failing(&self, id: &PathId) -> bool {
        let Some(failure) = self.core.last_failure(id) else { return false };
        if Timestamp::from(self.now()).since(failure.time) > FAILURE_AGE_MAX {
            return false;
        }
        let status = self.core.status(self.now(), id, |_| false);
        let Some(autoscale) = status.and_then(|status| status.autoscale) else { return false };
        !autoscale.decisions.iter().any(|decision| decision.to == 0 && decision.time > failure.time)
    }

    pub(super) fn count_backends(&self, id: &PathId) -> usize {
        self.core.backends(id).count()
    }
}
