//! Passes the responses that the routers see to the core, which judges releases by them.

use mezzo_apps_core::{Input, Scheduler};
use mezzo_apps_model::PathId;
use tokio::time::Instant;

use super::State;
use crate::endpoints;

impl State {
    pub(super) fn pass_samples(&mut self) {
        for sample in self.node.routers.take_samples() {
            if let Ok(id) = sample.app.to_string().parse() {
                self.core.handle(self.now(), Input::Responses(id, sample));
            }
        }
    }

    /// Tells the core the latest traffic of an app, and whether routers will compare its releases.
    pub(super) fn read_traffic(&mut self, id: PathId) {
        let now = Instant::now();
        let is_comparable = is_comparable(&self.core, &id);
        let traffic = self.node.routers.read(|fleet| {
            (is_comparable && fleet.may_have_routers(now)).then(|| fleet.counters.latest(now, &id))
        });
        self.core.handle(self.now(), Input::Traffic(id, traffic));
    }
}

/// Returns false if no HTTP route leads to the old release, for example because it has no port.
fn is_comparable(core: &Scheduler, id: &PathId) -> bool {
    let Some(comparison) = endpoints::comparison(core, id) else { return false };
    let mut rules = endpoints::rules(core, id);
    rules.retain(|rule| rule.protocol.has_requests());

    // After a failover, the old instances may have stopped already.
    let mut backends = rules.iter().flat_map(|rule| &rule.backends);
    let has_stopped = !rules.is_empty() && comparison.old.is_empty();
    has_stopped || backends.any(|backend| comparison.old.contains(backend))
}
