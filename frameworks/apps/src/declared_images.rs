//! The settings of the images of apps whose definitions have no answer about their image.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use mezzo_apps_model::{App, DeclaredImage};
use mezzo_sdk::{Master, v1};
use mezzo_types::AgentId;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

/// Maximum time for which a request waits for answers. The next request continues.
const TIME_LIMIT: Duration = Duration::from_secs(5);
/// Number of images that are inspected at once. Deployments need the same calls of their role.
const CONCURRENCY: usize = 4;
/// Time until an image without an answer, or without a digest, is inspected again.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// A role, and the pinned name of an image.
type Key = (String, String);

/// An app whose image is to be inspected.
#[derive(Debug)]
pub(crate) struct Subject {
    pub app: Arc<App>,
    /// An agent that runs the app, and therefore needs no registry.
    pub agent: Option<AgentId>,
}

/// Has at most one entry for each app.
#[derive(Default)]
pub(crate) struct DeclaredImages {
    entries: Mutex<BTreeMap<Key, ImageInspection>>,
}

struct ImageInspection {
    asked_at: Instant,
    had_agent: bool,
    answer: Option<DeclaredImage>,
}

impl DeclaredImages {
    /// Returns the settings of each subject's image, as far as they are known. Forgets the images
    /// that none of `all_apps` has.
    pub(crate) async fn get(
        &self,
        master: &Master,
        subjects: &[Subject],
        all_apps: &[Arc<App>],
    ) -> Vec<Option<DeclaredImage>> {
        let deadline = Instant::now() + TIME_LIMIT;
        let mut entries = self.entries.lock().await;
        let used = BTreeSet::from_iter(all_apps.iter().map(|app| key_of(app)));
        entries.retain(|key, _| used.contains(key));

        // Stored images come first, so that a silent registry cannot use up their time.
        let (running, stopped): (Vec<_>, _) = subjects.iter().partition(|it| it.agent.is_some());
        let mut seen = BTreeSet::new();
        let mut due = Vec::new();
        for subject in running.into_iter().chain(stopped) {
            let key = key_of(&subject.app);
            if entries.get(&key).is_none_or(|entry| entry.is_due(subject)) && seen.insert(key) {
                due.push(inspect(master, subject, deadline));
            }
        }

        let answers = stream::iter(due).buffer_unordered(CONCURRENCY);
        for (key, inspection) in answers.collect::<Vec<_>>().await.into_iter().flatten() {
            entries.insert(key, inspection);
        }
        subjects.iter().map(|subject| entries.get(&key_of(&subject.app))?.answer.clone()).collect()
    }
}

impl ImageInspection {
    fn is_due(&self, subject: &Subject) -> bool {
        let is_old = self.asked_at.elapsed() >= RETRY_INTERVAL;
        match &self.answer {
            Some(answer) => is_old && !answer.image.contains('@'),
            None => is_old || (subject.agent.is_some() && !self.had_agent),
        }
    }
}

fn key_of(app: &App) -> Key {
    (app.role.clone(), app.pinned_image(app.image().unwrap_or_default()))
}

/// Returns `None` if the time was up before the call began.
async fn inspect(
    master: &Master,
    Subject { app, agent }: &Subject,
    deadline: Instant,
) -> Option<(Key, ImageInspection)> {
    let asked_at = Instant::now();
    if asked_at >= deadline {
        return None;
    }

    let (_, image) = app.task_images().pop_first()?;
    let stored = v1::Image { cached: Some(true), ..image };
    let found = timeout_at(deadline, master.inspect_image(&app.role, &stored, agent.as_slice()));
    let details = found.await.ok().and_then(Result::ok).map(|inspected| inspected.details);

    let key = key_of(app);
    let answer = details.map(|details| DeclaredImage::new(key.1.clone(), &details));
    Some((key, ImageInspection { asked_at, had_agent: agent.is_some(), answer }))
}
