//! Look-ups for v0 scheduler drivers.

use mezzo_proto::v1;
use mezzo_v0::scheduler::FrameworkState;

use super::View;

impl View {
    /// Returns `None` if the framework has not subscribed to this leader.
    pub(crate) fn framework_state(&self, id: &str) -> Option<FrameworkState> {
        let state = self.state.lock();
        let facts = &state.framework(id)?.facts;
        if facts.connected {
            Some(FrameworkState::Connected)
        } else {
            (!facts.recovered).then_some(FrameworkState::Disconnected)
        }
    }

    /// Returns the ids of a framework's outstanding offers.
    pub(crate) fn offer_ids(&self, framework: &str) -> Vec<v1::OfferId> {
        let offers = self.state.lock().framework(framework).map(|entry| entry.offers.clone());
        offers.unwrap_or_default().iter().map(|entry| (&entry.offer.id).into()).collect()
    }
}
