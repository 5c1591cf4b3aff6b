//! The recent tasks of an app whose agents can tell what has changed in their volumes.

use std::collections::BTreeMap;

use mezzo_apps_model::{App, Timestamp};
use mezzo_types::AgentId;
use serde::{Deserialize, Serialize};

use crate::Instance;

/// Maximum number of launches. Their ids are stored, and must fit into one request to an agent.
const LAUNCHES_MAX: usize = 128;

/// A list that lacks no launch on data of any release after `since`. Releases are named by their
/// `lastConfigChangeAt`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct WatchedTasks {
    since: Timestamp,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    launches: Vec<WatchedLaunch>,
    /// True if the list must be stored.
    #[serde(skip)]
    has_news: bool,
}

#[derive(Clone, Serialize, Deserialize)]
struct WatchedLaunch {
    release: Timestamp,
    agent: String,
    /// A pod has several tasks.
    tasks: Vec<String>,
}

impl WatchedTasks {
    pub(super) fn since(release: Timestamp) -> WatchedTasks {
        WatchedTasks { since: release, ..WatchedTasks::default() }
    }

    /// Makes room for a launch of `app`, which has data. Returns false if the launch cannot be
    /// watched, or need not be.
    pub(super) fn admit(&mut self, app: &App) -> bool {
        if app.has_unmanaged_data() || app.custom_executor().is_some() {
            self.forget(app.config_version());
        }
        if self.launches.len() >= LAUNCHES_MAX
            && let Some(oldest) = self.launches.iter().map(|launch| launch.release).min()
        {
            self.forget(oldest);
        }
        app.config_version() > self.since
    }

    /// Adds a launch that was [admitted](Self::admit).
    pub(super) fn add(&mut self, instance: &Instance) {
        self.launches.push(WatchedLaunch {
            release: instance.app.config_version(),
            agent: instance.agent.id.to_string(),
            tasks: instance.task_ids().iter().map(ToString::to_string).collect(),
        });
        self.has_news = true;
    }

    /// Removes a launch that has started no process. Its agent may never have heard of it.
    pub(super) fn remove(&mut self, task: &str) {
        let count = self.launches.len();
        self.launches.retain(|launch| launch.tasks.iter().all(|other| other != task));
        self.has_news |= self.launches.len() < count;
    }

    /// Gives up the knowledge about `release` and all earlier releases.
    pub(super) fn forget(&mut self, release: Timestamp) {
        if release > self.since {
            self.since = release;
            self.launches.retain(|launch| launch.release > release);
            self.has_news = true;
        }
    }

    pub(super) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Returns the first release after `release` that has had a task.
    pub fn first_after(&self, release: Timestamp) -> Option<Timestamp> {
        self.launches.iter().map(|launch| launch.release).filter(|later| *later > release).min()
    }

    /// Returns the tasks of all releases after `release`, or `None` if they are not all known.
    pub fn after(&self, release: Timestamp) -> Option<BTreeMap<AgentId, Vec<String>>> {
        let mut by_agent = BTreeMap::<_, Vec<_>>::new();
        for launch in self.launches.iter().filter(|launch| launch.release > release) {
            let agent = AgentId::from(launch.agent.as_str());
            by_agent.entry(agent).or_default().extend(launch.tasks.clone());
        }
        (release >= self.since).then_some(by_agent)
    }
}
