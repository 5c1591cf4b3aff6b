//! All targets of the cluster.

use std::collections::BTreeMap;

use mezzo_journal::Journal;
use mezzo_limits::fits_share;
use mezzo_types::Now;
use serde::de::DeserializeOwned;

use crate::api::TargetStatus;
use crate::outbox::Outbox;
use crate::records::{NETWORKS_KEY, PROGRESS_PREFIX, SETTINGS_PREFIX, progress_key, settings_key};
use crate::target::NotificationTarget;
use crate::{
    AllowedNetworks, DeliveryRound, TargetError, TargetId, TargetRecords, TargetSecrets, Ticket,
    WebhookRequest,
};

/// Maximum number of targets. It bounds the connections, and the work for each new entry. The
/// top-level roles get shares of this number.
const TARGETS_MAX: usize = 500;
/// Maximum number of the targets of one role, or of the cluster: a few chats and pagers.
pub(crate) const ROLE_TARGETS_MAX: usize = 10;

/// Decides which requests to send, and when.
#[derive(Default)]
pub struct Notifier {
    targets: BTreeMap<TargetId, NotificationTarget>,
    networks: AllowedNetworks,
    records: TargetRecords,
    /// Number of targets that this leader has added.
    generation: u64,
    /// The journal's sequence at the last pass over the targets; `None` after a target's change.
    last_pass: Option<u64>,
    deadline_ns: Option<u64>,
}

impl Notifier {
    /// Continues from the records with the [prefix](crate::RECORD_PREFIX).
    pub fn restore(now: Now, records: &BTreeMap<String, Vec<u8>>, journal: &Journal) -> Self {
        let networks = decode(records, NETWORKS_KEY).unwrap_or_default();
        let mut notifier = Self { networks, ..Self::default() };
        let ids = |prefix: &'static str| {
            records.keys().filter_map(move |key| TargetId::from_path(key.strip_prefix(prefix)?))
        };

        for id in ids(SETTINGS_PREFIX) {
            let outbox = match decode(records, &progress_key(&id)) {
                Some(progress) => Outbox::restore(now, progress),
                None => Outbox::new(now, journal.sequence()),
            };
            let settings = decode(records, &settings_key(&id));
            notifier.targets.insert(id.clone(), NotificationTarget::new(id, 0, settings, outbox));
        }

        // A leader may have ended between the two writes of a new target.
        for id in ids(PROGRESS_PREFIX).filter(|id| !notifier.targets.contains_key(id)) {
            notifier.records.delete(progress_key(&id));
        }
        notifier
    }

    pub fn has_unreadable_targets(&self) -> bool {
        self.targets.values().any(NotificationTarget::is_unreadable)
    }

    /// Resumes the targets whose records have become readable.
    pub fn reread(&mut self, records: &BTreeMap<String, Vec<u8>>) {
        for (id, target) in &mut self.targets {
            if let Some(record) = records.get(&settings_key(id)) {
                target.read_settings(record);
            }
        }
        self.last_pass = None;
    }

    pub fn contains(&self, id: &TargetId) -> bool {
        self.targets.contains_key(id)
    }

    /// Adds a target for the journal's later news, or replaces the settings of a target.
    ///
    /// # Errors
    /// The role or the cluster has too many targets.
    pub fn put(
        &mut self,
        now: Now,
        id: TargetId,
        settings: TargetSecrets,
        journal: &Journal,
    ) -> Result<(), TargetError> {
        let outbox = if let Some(replaced) = self.targets.get(&id) {
            replaced.outbox().redirected(now)
        } else {
            self.check_room(id.role())?;
            Outbox::new(now, journal.sequence())
        };

        self.generation += 1;
        self.records.put_secret(settings_key(&id), &settings);
        self.targets.insert(
            id.clone(),
            NotificationTarget::new(id, self.generation, Some(settings), outbox),
        );
        self.last_pass = None;
        Ok(())
    }

    /// Removes a target with its undelivered news.
    ///
    /// # Errors
    /// The target does not exist.
    pub fn remove(&mut self, id: &TargetId) -> Result<(), TargetError> {
        self.targets.remove(id).ok_or_else(|| TargetError::Unknown(id.clone()))?;
        self.records.delete(settings_key(id));
        self.records.delete(progress_key(id));
        Ok(())
    }

    /// Returns a request with a sample, which does not count as a message.
    ///
    /// # Errors
    /// The target does not exist, is suspended, or gets too many tests.
    pub fn test(&mut self, now: Now, id: &TargetId) -> Result<WebhookRequest, TargetError> {
        self.targets.get_mut(id).ok_or_else(|| TargetError::Unknown(id.clone()))?.test(now)
    }

    /// Describes the targets that `is_selected` accepts.
    pub fn statuses(&self, is_selected: impl Fn(&TargetId) -> bool) -> Vec<TargetStatus> {
        let selected = self.targets.iter().filter(|(id, _)| is_selected(id));
        selected.map(|(_, target)| target.status(&self.records)).collect()
    }

    pub fn networks(&self) -> &AllowedNetworks {
        &self.networks
    }

    /// Lets all targets use a private address or network.
    ///
    /// # Errors
    /// The network is invalid, or the list is full.
    pub fn allow(&mut self, network: &str) -> Result<(), TargetError> {
        self.networks.insert(network)?;
        self.records.put(NETWORKS_KEY.to_owned(), &self.networks);
        Ok(())
    }

    /// Returns the networks that would remain after [`disallow`](Self::disallow).
    ///
    /// # Errors
    /// The list lacks this network.
    pub fn networks_without(&self, network: &str) -> Result<AllowedNetworks, TargetError> {
        let mut networks = self.networks.clone();
        networks.remove(network)?;
        Ok(networks)
    }

    /// Returns the URLs of all targets, each with its target.
    pub fn urls(&self) -> impl Iterator<Item = (&TargetId, &str)> {
        self.targets.iter().flat_map(|(id, target)| target.urls().map(move |url| (id, url)))
    }

    /// Undoes [`allow`](Self::allow).
    ///
    /// # Errors
    /// The list lacks this network.
    pub fn disallow(&mut self, network: &str) -> Result<(), TargetError> {
        self.networks.remove(network)?;
        self.records.put(NETWORKS_KEY.to_owned(), &self.networks);
        Ok(())
    }

    /// Takes the outcome of a request. The reason of a failure is shown to the target's viewers.
    pub fn finish(&mut self, now: Now, ticket: &Ticket, outcome: Result<(), String>) {
        if let Some(target) = self.targets.get_mut(&ticket.target) {
            target.finish(now, ticket, outcome);
            self.last_pass = None;
        }
    }

    /// Returns the requests to send after storing the [records](Self::records). A round without
    /// news visits no target.
    pub fn advance(&mut self, round: &DeliveryRound<'_>) -> Vec<WebhookRequest> {
        let pass = Some(round.journal.sequence());
        if self.last_pass == pass && !self.deadline_ns.is_some_and(|time| round.now.reached(time)) {
            return Vec::new();
        }

        let mut requests = Vec::new();
        let mut deadlines = Vec::new();
        for target in self.targets.values_mut() {
            deadlines.extend(target.advance(round, &mut requests));
            target.store_progress(&mut self.records);
        }

        self.last_pass = pass;
        self.deadline_ns = deadlines.into_iter().min();
        requests
    }

    /// Returns the monotonic time at which to call [`advance`](Self::advance) at the latest.
    pub fn poll_timeout(&self) -> Option<u64> {
        self.deadline_ns
    }

    pub fn records(&mut self) -> &mut TargetRecords {
        &mut self.records
    }

    fn check_room(&self, role: Option<&str>) -> Result<(), TargetError> {
        let held = self.targets.keys().filter(|id| id.role() == role).count();
        let free = TARGETS_MAX.saturating_sub(self.targets.len());
        if held >= ROLE_TARGETS_MAX || !fits_share(held, 1, free) {
            return Err(TargetError::TooManyTargets(held));
        }
        Ok(())
    }
}

fn decode<T: DeserializeOwned>(records: &BTreeMap<String, Vec<u8>>, key: &str) -> Option<T> {
    serde_json::from_slice(records.get(key)?).ok()
}
