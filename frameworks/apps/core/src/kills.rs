//! Tasks that must end.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use mezzo_types::{Now, TaskId};

/// Maximum number of unanswered kills, as in Marathon.
const IN_FLIGHT_MAX: usize = 100;
/// Time after which an unanswered kill is repeated, as in Marathon.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// Kills that the master has not answered with a status update.
#[derive(Default)]
pub(crate) struct Kills {
    unanswered: BTreeSet<TaskId>,
    /// Kills to send. Answered kills are skipped when they reach the front.
    waiting: VecDeque<TaskId>,
    /// Sent kills with their deadlines, oldest first.
    in_flight: VecDeque<(u64, TaskId)>,
}

impl Kills {
    pub fn request(&mut self, task: TaskId) {
        if self.unanswered.insert(task.clone()) {
            self.waiting.push_back(task);
        }
    }

    pub fn answered(&mut self, task: &TaskId) {
        if self.unanswered.remove(task) {
            self.in_flight.retain(|(_, sent)| sent != task);
        }
    }

    pub fn next_deadline(&self) -> Option<u64> {
        self.in_flight.front().map(|(deadline, _)| *deadline)
    }

    /// Returns the next task to send a kill for. Retries go last, so a silent agent cannot block
    /// other kills for ever.
    pub fn poll(&mut self, now: Now) -> Option<TaskId> {
        while let Some((_, task)) = self.in_flight.pop_front_if(|(due, _)| now.reached(*due)) {
            self.waiting.push_back(task);
        }
        while self.in_flight.len() < IN_FLIGHT_MAX {
            let task = self.waiting.pop_front()?;
            if self.unanswered.contains(&task) {
                self.in_flight.push_back((now.plus(RETRY_AFTER), task.clone()));
                return Some(task);
            }
        }
        None
    }
}
