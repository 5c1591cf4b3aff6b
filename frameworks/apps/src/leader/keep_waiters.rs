//! The requests that wait until agents keep the image of a build.

use std::collections::BTreeMap;

use mezzo_apps_core::ImageError;
use mezzo_apps_model::built::{BuildTaskId, KeptImage};
use tokio::sync::watch;

type KeepOutcome = Result<KeptImage, ImageError>;

/// Has one entry for each image that the core is keeping, however often clients ask.
#[derive(Default)]
pub(crate) struct KeepWaiters {
    senders: BTreeMap<BuildTaskId, watch::Sender<Option<KeepOutcome>>>,
}

impl KeepWaiters {
    /// Returns a future for the outcome of `task`. The future gives `None` after the term.
    pub(crate) fn wait(
        &mut self,
        task: BuildTaskId,
    ) -> impl Future<Output = Option<KeepOutcome>> + use<> {
        let sender = self.senders.entry(task).or_insert_with(|| watch::Sender::new(None));
        let mut receiver = sender.subscribe();
        async move {
            let outcome = receiver.wait_for(Option::is_some).await.ok()?;
            Option::clone(&outcome)
        }
    }

    pub(super) fn finish(&mut self, task: &BuildTaskId, outcome: KeepOutcome) {
        if let Some(sender) = self.senders.remove(task) {
            sender.send_replace(Some(outcome));
        }
    }
}
