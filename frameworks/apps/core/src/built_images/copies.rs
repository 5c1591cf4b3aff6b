//! The copies that are on their way, and the failures that decide the next attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_builds::BuiltImage;
use mezzo_text::truncated;
use mezzo_toolkit::{Backoff, BackoffPolicy};
use mezzo_types::{AgentId, Now};

/// Number of running copies from which only the copies of new builds start. The loss of an agent
/// must not saturate the network.
const RUNNING_MAX: usize = 8;
/// Number of agents that may fail before an image pauses. The fault may lie in its holders.
const FAILURES_BEFORE_PAUSE: usize = 4;
/// Number of failed agents that an image remembers.
const FAILED_MAX: usize = 16 * FAILURES_BEFORE_PAUSE;
/// Maximum length of a remembered error, in characters.
const ERROR_CHARS_MAX: usize = 1000;
const PAUSES: BackoffPolicy =
    BackoffPolicy { initial: Duration::from_secs(5), factor: 2.0, max: Duration::from_secs(300) };

#[derive(Default)]
struct CopyFailures {
    /// The agents that get no further attempt until all other agents have had one.
    agents: BTreeSet<AgentId>,
    backoff: Backoff,
    last_error: String,
}

#[derive(Default)]
pub(super) struct ImageCopies {
    /// The agents that are downloading each image.
    targets: BTreeMap<BuiltImage, BTreeSet<AgentId>>,
    running: usize,
    failures: BTreeMap<BuiltImage, CopyFailures>,
    /// The images that lack copies, each with its number of sources, so that the image in the
    /// greatest danger comes first.
    waiting: BTreeSet<(usize, BuiltImage)>,
}

impl ImageCopies {
    pub fn enqueue(&mut self, image: BuiltImage, sources: usize) {
        self.waiting.insert((sources, image));
    }

    /// Returns the image whose copies may start next.
    pub fn pop_waiting(&mut self) -> Option<BuiltImage> {
        if self.running >= RUNNING_MAX {
            return None;
        }
        self.waiting.pop_first().map(|(_, image)| image)
    }

    pub fn start(&mut self, image: &BuiltImage, agent: AgentId) {
        self.targets.entry(image.clone()).or_default().insert(agent);
        self.running += 1;
    }

    pub fn end(&mut self, image: &BuiltImage, agent: &AgentId) {
        let Some(targets) = self.targets.get_mut(image) else { return };
        self.running -= usize::from(targets.remove(agent));
        if targets.is_empty() {
            self.targets.remove(image);
        }
    }

    pub fn fail(&mut self, now: Now, image: &BuiltImage, agent: AgentId, error: String) {
        let failures = self.failures.entry(image.clone()).or_default();
        failures.last_error = truncated(&error, ERROR_CHARS_MAX);
        if failures.agents.len() == FAILED_MAX {
            failures.agents.clear();
        }

        failures.agents.insert(agent);
        if failures.agents.len().is_multiple_of(FAILURES_BEFORE_PAUSE) {
            failures.backoff.fail(now, &PAUSES);
        }
    }

    /// Notes that no agent is left to try. The agents that have failed get another attempt after a
    /// pause.
    pub fn end_round(&mut self, now: Now, image: &BuiltImage) {
        if !self.targets.contains_key(image)
            && let Some(failures) = self.failures.get_mut(image)
            && !failures.agents.is_empty()
        {
            failures.agents.clear();
            failures.backoff.fail(now, &PAUSES);
        }
    }

    /// Returns the end of an image's pause, in monotonic nanoseconds.
    pub fn pause(&self, now: Now, image: &BuiltImage) -> Option<u64> {
        self.failures.get(image)?.backoff.deadline().filter(|end| !now.reached(*end))
    }

    /// Forgets the failures of an image, and thus ends its pause.
    pub fn forget(&mut self, image: &BuiltImage) {
        self.failures.remove(image);
    }

    pub fn targets(&self, image: &BuiltImage) -> impl Iterator<Item = &AgentId> + use<'_> {
        self.targets.get(image).into_iter().flatten()
    }

    /// Returns whether an agent is downloading an image, or has failed in this round.
    pub fn has_tried(&self, image: &BuiltImage, agent: &AgentId) -> bool {
        self.targets(image).any(|target| target == agent)
            || self.failures.get(image).is_some_and(|failures| failures.agents.contains(agent))
    }

    /// Returns the latest error if other agents have not made up for it. A drain gives up then.
    pub fn lasting_error(&self, image: &BuiltImage) -> Option<&str> {
        self.failures.get(image)?.backoff.deadline()?;
        self.last_error(image)
    }

    pub fn last_error(&self, image: &BuiltImage) -> Option<&str> {
        self.failures.get(image).map(|failures| failures.last_error.as_str())
    }
}
