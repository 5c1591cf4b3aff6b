//! Downloads that precede a stop, so that a slow or failing registry causes no downtime.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_model::{App, Timestamp};
use mezzo_types::AgentId;

use crate::built_images::ImageView;
use crate::round::Round;
use crate::timers::{AppTimer, Timer};
use crate::{Effect, Instance, Pull};

/// Time after which a failed download is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// The reason why an agent cannot start a release at once.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum PendingPull {
    #[error("the agent is still downloading the image")]
    Downloading,
    #[error("the agent cannot get the image: {0}")]
    Failed(String),
}

impl Pull {
    /// Returns whether `agent` may lack the images with which `app` replaces `old`.
    pub(crate) fn is_needed(app: &App, agent: &AgentId, old: &Instance) -> bool {
        let images = app.pulled_images();
        let is_stored = old.agent.id == *agent
            && images == old.app.pulled_images()
            && images.values().all(|image| image.cached != Some(false));
        !images.is_empty() && !is_stored
    }

    pub(crate) fn start(app: &Arc<App>, agent: &AgentId, round: &mut Round, images: ImageView) {
        let mut pulled = Vec::from_iter(app.pulled_images().into_values());
        for image in &mut pulled {
            images.add_holders(image);
        }
        round.ask(Effect::Pull(Pull { app: app.clone(), agent: agent.clone(), images: pulled }));
    }
}

/// The state of each download, by agent and release.
#[derive(Default)]
pub(super) struct Pulls(BTreeMap<(AgentId, Timestamp), Result<(), PendingPull>>);

impl Pulls {
    /// Checks that `agent` has the images with which `app` replaces `old`, or starts their
    /// download.
    pub fn require(
        &mut self,
        app: &Arc<App>,
        agent: &AgentId,
        old: &Instance,
        round: &mut Round,
        images: ImageView,
    ) -> Result<(), PendingPull> {
        if !Pull::is_needed(app, agent, old) {
            return Ok(());
        }

        let state = self.0.entry((agent.clone(), app.config_version())).or_insert_with(|| {
            Pull::start(app, agent, round, images);
            Err(PendingPull::Downloading)
        });
        state.clone()
    }

    /// Returns whether the download to an agent has succeeded, or `None` if it has not ended.
    pub fn outcome(&self, agent: &AgentId, app: &App) -> Option<bool> {
        match self.0.get(&(agent.clone(), app.config_version()))? {
            Err(PendingPull::Downloading) => None,
            ended => Some(ended.is_ok()),
        }
    }

    pub fn end(&mut self, pull: &Pull, result: Result<(), String>, round: &mut Round) {
        let Pull { app, agent, .. } = pull;
        let Some(state) = self.0.get_mut(&(agent.clone(), app.config_version())) else { return };
        *state = result.map_err(PendingPull::Failed);

        // The next offers show this agent again, or another agent to try.
        round.wakeups.add_role(&app.role);
        if state.is_err() {
            round.ensure_timer(Timer::App(app.id.clone(), AppTimer::Pull), RETRY_DELAY);
        }
    }

    /// Returns the first download that has not succeeded.
    pub fn obstacle(&self) -> Option<&PendingPull> {
        self.0.values().find_map(|state| state.as_ref().err())
    }

    pub fn forget_failures(&mut self) {
        self.0.retain(|_, state| !matches!(state, Err(PendingPull::Failed(_))));
    }
}
