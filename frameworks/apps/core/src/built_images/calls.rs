//! The calls to agents about their images, and their order.
//!
//! A list runs alone on its agent, so it never shows an image whose record is still to come. An
//! addition (Keep or Copy) never overlaps a removal of the same name, so that removal cannot undo
//! the addition. The addition also waits for earlier removals of that name, so that a role cannot
//! pile up the images that exceed its limit.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mezzo_apps_model::built::KeepImage;
use mezzo_builds::BuiltImage;
use mezzo_types::AgentId;

/// Number of lists and removals that run at once. A new leader lists the images of all agents.
const CHORES_MAX: usize = 16;

/// A call to an agent.
#[derive(Clone, Debug, PartialEq)]
pub struct ImageCall {
    pub agent: AgentId,
    pub work: ImageWork,
}

/// The content of an [`ImageCall`].
#[derive(Clone, Debug, PartialEq)]
pub enum ImageWork {
    /// Keeps the image of a build task, unless its blobs exceed `bytes_max`.
    Keep { request: KeepImage, bytes_max: u64 },
    /// Keeps an image, which the agent downloads from `holders`. Each holder is `HOST:PORT`.
    Copy { image: BuiltImage, holders: Vec<String> },
    /// Stops keeping an image.
    Remove(BuiltImage),
    /// Lists all images that the agent keeps.
    List,
    /// Lets the agent remove these images, in this order, when other work needs their space. This
    /// call does not wait for other calls, which may be that work.
    SetExpendable(Vec<BuiltImage>),
}

/// The answer to a successful [`ImageCall`].
#[derive(Clone, Debug, PartialEq)]
pub enum ImageAnswer {
    Done,
    Kept(StoredImage),
    Listed {
        images: Vec<StoredImage>,
        /// Size of the file system that has the images. It is 0 if the agent does not say.
        disk_bytes: u64,
    },
    /// The agent has taken its list of expendable images, but no longer keeps all of them.
    Lacking,
}

/// An image as an agent describes it.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredImage {
    pub image: BuiltImage,
    /// The architecture in the spelling of `AgentInfo`, such as `x86_64`.
    pub architecture: String,
    /// The size of each blob in bytes, by its digest.
    pub blobs: BTreeMap<String, u64>,
}

impl ImageWork {
    /// Returns whether this call concerns the role and the name of `image`. A Keep has no digest.
    fn concerns(&self, image: &BuiltImage) -> bool {
        let (role, name) = match self {
            ImageWork::Keep { request, .. } => (request.role.as_str(), request.name.as_str()),
            ImageWork::Copy { image, .. } | ImageWork::Remove(image) => {
                (image.role(), image.name())
            }
            ImageWork::List => return true,
            ImageWork::SetExpendable(_) => return false,
        };
        role == image.role() && name == image.name()
    }

    fn is_chore(&self) -> bool {
        matches!(self, ImageWork::Remove(_) | ImageWork::List)
    }
}

/// The running and the waiting calls of one agent. A *chore* is a list or a removal.
#[derive(Default)]
struct CallQueue {
    running: Vec<ImageWork>,
    additions: Vec<ImageWork>,
    removals: BTreeSet<BuiltImage>,
    needs_list: bool,
}

impl CallQueue {
    fn is_empty(&self) -> bool {
        let CallQueue { running, additions, removals, needs_list } = self;
        running.is_empty() && additions.is_empty() && removals.is_empty() && !needs_list
    }

    /// Starts the additions that wait for no chore, and returns them.
    fn start_additions(&mut self) -> Vec<ImageWork> {
        let CallQueue { running, additions, removals, .. } = self;
        let may_start = |addition: &mut ImageWork| {
            let is_blocked = running.iter().any(|other| match other {
                ImageWork::Remove(image) => addition.concerns(image),
                other => *other == ImageWork::List,
            });
            !is_blocked && !removals.iter().any(|image| addition.concerns(image))
        };

        let started = Vec::from_iter(additions.extract_if(.., may_start));
        running.extend(started.iter().cloned());
        started
    }

    /// Starts the next chore, unless one runs. Removals come first, so that a list does not bring
    /// their images back.
    fn start_chore(&mut self) -> Option<ImageWork> {
        if self.running.iter().any(ImageWork::is_chore) {
            return None;
        }

        let is_free = |image: &&BuiltImage| !self.running.iter().any(|work| work.concerns(image));
        let work = if let Some(image) = self.removals.iter().find(is_free).cloned() {
            self.removals.remove(&image);
            ImageWork::Remove(image)
        } else if self.running.is_empty() && std::mem::take(&mut self.needs_list) {
            ImageWork::List
        } else {
            return None;
        };
        self.running.push(work.clone());
        Some(work)
    }
}

#[derive(Default)]
pub(super) struct Calls {
    queues: BTreeMap<AgentId, CallQueue>,
    /// The additions that the shell has yet to take.
    started: VecDeque<ImageCall>,
    /// The agents that may be ready for a chore.
    due: BTreeSet<AgentId>,
    running_chores: usize,
}

impl Calls {
    /// Starts a Keep or a Copy as soon as possible.
    pub fn add(&mut self, agent: AgentId, work: ImageWork) {
        self.queues.entry(agent.clone()).or_default().additions.push(work);
        self.advance(agent);
    }

    pub fn remove(&mut self, agent: AgentId, image: BuiltImage) {
        self.queues.entry(agent.clone()).or_default().removals.insert(image);
        self.due.insert(agent);
    }

    pub fn cancel_removal(&mut self, agent: &AgentId, image: &BuiltImage) {
        if self.queues.get_mut(agent).is_some_and(|queue| queue.removals.remove(image)) {
            self.advance(agent.clone());
        }
    }

    pub fn list(&mut self, agent: AgentId) {
        self.queues.entry(agent.clone()).or_default().needs_list = true;
        self.due.insert(agent);
    }

    /// Returns whether an agent has a running or a waiting call.
    pub fn concern(&self, agent: &AgentId) -> bool {
        self.queues.contains_key(agent)
    }

    pub fn finish(&mut self, ImageCall { agent, work }: &ImageCall) {
        let Some(queue) = self.queues.get_mut(agent) else { return };
        let Some(position) = queue.running.iter().position(|other| other == work) else { return };
        queue.running.remove(position);
        self.running_chores -= usize::from(work.is_chore());
        self.advance(agent.clone());
    }

    fn advance(&mut self, agent: AgentId) {
        let Some(queue) = self.queues.get_mut(&agent) else { return };
        for work in queue.start_additions() {
            self.started.push_back(ImageCall { agent: agent.clone(), work });
        }

        if queue.is_empty() {
            self.queues.remove(&agent);
        } else {
            self.due.insert(agent);
        }
    }

    /// Returns the next call to make.
    pub fn poll(&mut self) -> Option<ImageCall> {
        if let Some(call) = self.started.pop_front() {
            return Some(call);
        }

        while self.running_chores < CHORES_MAX {
            // A busy agent is due again when its call ends.
            let agent = self.due.pop_first()?;
            if let Some(work) = self.queues.get_mut(&agent).and_then(CallQueue::start_chore) {
                self.running_chores += 1;
                return Some(ImageCall { agent, work });
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(name: &str, number: u32) -> BuiltImage {
        BuiltImage::new("shop", name, &format!("sha256:{number:064}")).unwrap()
    }

    fn copy() -> ImageWork {
        ImageWork::Copy { image: image("web", 1), holders: Vec::new() }
    }

    #[test]
    fn list_and_addition_never_overlap() {
        let agent = AgentId::from("a");
        let mut calls = Calls::default();
        calls.add(agent.clone(), copy());
        calls.list(agent.clone());

        let addition = calls.poll().unwrap();
        assert_eq!((&addition.work, calls.poll()), (&copy(), None));

        calls.finish(&addition);
        let list = calls.poll().unwrap();
        calls.add(agent, copy());
        assert_eq!((&list.work, calls.poll()), (&ImageWork::List, None));

        calls.finish(&list);
        assert_eq!(calls.poll(), Some(addition));
    }

    #[test]
    fn overlapping_additions_cannot_postpone_a_removal() {
        let agent = AgentId::from("a");
        let mut calls = Calls::default();
        calls.add(agent.clone(), copy());
        let addition = calls.poll().unwrap();

        calls.remove(agent.clone(), image("web", 2));
        calls.remove(agent.clone(), image("worker", 2));
        calls.add(agent, copy());
        let unrelated = calls.poll().unwrap();
        assert_eq!(unrelated.work, ImageWork::Remove(image("worker", 2)));
        calls.finish(&unrelated);
        assert_eq!(calls.poll(), None);

        calls.finish(&addition);
        let removal = calls.poll().unwrap();
        assert_eq!((&removal.work, calls.poll()), (&ImageWork::Remove(image("web", 2)), None));

        calls.finish(&removal);
        assert_eq!(calls.poll(), Some(addition));
    }

    #[test]
    fn lists_of_many_agents_take_turns_and_delay_no_addition() {
        let mut calls = Calls::default();
        for number in 0..100 {
            calls.list(AgentId::from(format!("{number:03}")));
        }
        let running = Vec::from_iter(std::iter::from_fn(|| calls.poll()));
        assert_eq!(running.len(), CHORES_MAX);

        calls.add(AgentId::from("099"), copy());
        assert_eq!(calls.poll().unwrap().work, copy());

        calls.finish(&running[0]);
        assert_eq!(std::iter::from_fn(|| calls.poll()).count(), 1);
    }
}
