//! The changes of names that the masters do not have yet, and the times at which to send them. No
//! I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_sdk::v1::state::Name;
use tokio::time::Instant;

/// Time after which a change is sent again, unless the masters have stored it.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Number of cluster names above which a name is large. Every change sends the whole name.
const LARGE_NAME_ENTRIES: usize = 128;
/// Minimum time between two changes of a large name, so that its traffic does not grow with the
/// number of events.
const LARGE_NAME_INTERVAL: Duration = Duration::from_millis(250);
/// Delay of a change that is not urgent. It is long enough for the launch of a replacement.
const DEFERRAL: Duration = Duration::from_millis(100);

/// A DNS label with its new records, or with `None` to remove the name.
pub(super) type Change = (String, Option<Name>);

#[derive(Default)]
pub(super) struct Outbox {
    /// The names that the masters have. `None` after a call with an unknown outcome.
    published: BTreeMap<String, Option<Name>>,
    pending: BTreeMap<String, Option<Name>>,
    /// The earliest next call for the labels that must wait.
    not_before: BTreeMap<String, Instant>,
    /// The same time for the labels whose changes are not urgent. An urgent change ends this wait.
    deferred: BTreeMap<String, Instant>,
}

impl Outbox {
    /// Starts with the removal of all `published` names.
    pub(super) fn new(published: Vec<Name>) -> Self {
        let mut outbox = Self::default();
        for name in published {
            outbox.pending.insert(name.name.clone(), None);
            outbox.published.insert(name.name.clone(), Some(name));
        }
        outbox
    }

    pub(super) fn set(&mut self, label: String, records: Option<Name>) {
        self.deferred.remove(&label);
        self.replace(label, records);
    }

    /// Defers the change, unless an earlier change of the label is pending.
    pub(super) fn set_later(&mut self, label: String, records: Option<Name>, now: Instant) {
        if !self.pending.contains_key(&label) {
            self.deferred.insert(label.clone(), now + DEFERRAL);
        }
        self.replace(label, records);
    }

    fn replace(&mut self, label: String, records: Option<Name>) {
        let is_current = match self.published.get(&label) {
            Some(published) => published.is_some() && *published == records,
            None => records.is_none(),
        };
        if is_current {
            self.pending.remove(&label);
        } else {
            self.pending.insert(label, records);
        }
    }

    /// Revokes the removal of the labels that end with `suffix`.
    pub(super) fn keep(&mut self, suffix: &str) {
        self.pending.retain(|label, name| name.is_some() || !label.ends_with(suffix));
    }

    /// Returns the changes to send now. Each counts as failed until it is
    /// [confirmed](Self::confirm).
    pub(super) fn start_due(&mut self, now: Instant) -> Vec<Change> {
        self.not_before.retain(|_, time| *time > now);
        self.deferred.retain(|_, time| *time > now);
        let due = self.pending.iter().filter(|(label, _)| self.end_of_wait(label).is_none());
        let due = Vec::from_iter(due.map(|(label, name)| (label.clone(), name.clone())));
        for (label, _) in &due {
            self.not_before.insert(label.clone(), now + RETRY_DELAY);
            self.published.insert(label.clone(), None);
        }
        due
    }

    /// Records that the masters have stored the pending change of `label`.
    pub(super) fn confirm(&mut self, label: &str, now: Instant) {
        self.not_before.remove(label);
        self.published.remove(label);
        let Some(name) = self.pending.remove(label).flatten() else { return };
        if name.cluster_names.len() > LARGE_NAME_ENTRIES {
            self.not_before.insert(label.to_owned(), now + LARGE_NAME_INTERVAL);
        }
        self.published.insert(label.to_owned(), Some(name));
    }

    /// Returns the time at which the next postponed change is due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.pending.keys().filter_map(|label| self.end_of_wait(label)).min()
    }

    fn end_of_wait(&self, label: &str) -> Option<Instant> {
        self.not_before.get(label).max(self.deferred.get(label)).copied()
    }
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1::state::ClusterName;

    use super::*;

    fn name(entries: usize) -> Name {
        let cluster_names = vec![ClusterName::default(); entries];
        Name { name: "db".to_owned(), cluster_names, ..Name::default() }
    }

    #[test]
    fn new_leader_leaves_an_unchanged_name_alone() {
        let mut outbox = Outbox::new(vec![name(1)]);
        outbox.set("db".to_owned(), Some(name(1)));
        assert!(outbox.start_due(Instant::now()).is_empty());
    }

    #[test]
    fn unconfirmed_change_is_repeated_without_delaying_other_names() {
        let now = Instant::now();
        let mut outbox = Outbox::default();
        outbox.set("db".to_owned(), Some(name(1)));
        outbox.start_due(now);
        // The call may have arrived, so the name needs a removal.
        outbox.set("db".to_owned(), None);
        outbox.set("web".to_owned(), Some(name(0)));
        assert_eq!(outbox.start_due(now), [("web".to_owned(), Some(name(0)))]);
        outbox.confirm("web", now);
        assert_eq!(outbox.deadline(), Some(now + RETRY_DELAY));
        assert_eq!(outbox.start_due(now + RETRY_DELAY), [("db".to_owned(), None)]);
    }

    #[test]
    fn deferred_change_waits_but_never_delays_an_urgent_change() {
        let now = Instant::now();
        let mut outbox = Outbox::default();
        outbox.set_later("db".to_owned(), Some(name(3)), now);
        outbox.set_later("web".to_owned(), Some(name(0)), now);
        assert!(outbox.start_due(now).is_empty());
        outbox.set("db".to_owned(), Some(name(2)));
        outbox.set_later("db".to_owned(), Some(name(1)), now);
        assert_eq!(outbox.start_due(now), [("db".to_owned(), Some(name(1)))]);
        assert_eq!(outbox.deadline(), Some(now + DEFERRAL));
        assert_eq!(outbox.start_due(now + DEFERRAL), [("web".to_owned(), Some(name(0)))]);
    }

    #[test]
    fn changes_of_a_large_name_are_combined() {
        let now = Instant::now();
        let mut outbox = Outbox::default();
        outbox.set("db".to_owned(), Some(name(200)));
        outbox.start_due(now);
        outbox.confirm("db", now);
        assert_eq!(outbox.deadline(), None);
        outbox.set("db".to_owned(), Some(name(201)));
        assert!(outbox.start_due(now).is_empty());
        assert_eq!(outbox.deadline(), Some(now + LARGE_NAME_INTERVAL));
    }
}
