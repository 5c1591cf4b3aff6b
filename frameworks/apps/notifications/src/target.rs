//! One receiver of notifications.
//!
//! A target of a role needs `manage_apps` for the group `/ROLE/`, and a target of the cluster needs
//! it for all apps. A target gets the entries of an app outside that group only while its author
//! may view the app. A new target starts at the end of the journal, so it learns of an older
//! problem only when that problem ends.
//!
//! A heartbeat is a `GET` request. It is left out if no leading master answers within 10 s.
//!
//! While the masters' disks are full, a problem may be reported again, and may get no end. A new
//! leader that cannot decrypt the URLs sends nothing until the masters' key returns. A restore
//! returns the targets and the journal to the time of the backup.

use std::num::NonZeroU64;
use std::time::Duration;

use mezzo_journal::{Entry, Journal, time_of};
use mezzo_limits::{Rate, TokenBucket};
use mezzo_types::Now;
use serde::{Deserialize, Serialize};

use crate::api::{DeliveryStatus, NewTarget, Selection, TargetStatus};
use crate::outbox::Outbox;
use crate::records::{progress_key, settings_key};
use crate::request::RequestPurpose;
use crate::{Message, TargetError, TargetId, TargetRecords, Ticket, WebhookRequest, template};

/// Interval of the heartbeats, and of the checks whether a suspended target may send again.
const HEARTBEAT_INTERVAL: Duration = Duration::from_mins(1);
/// Maximum size of a URL or a template. The URLs of webhooks have a few hundred bytes.
const TEXT_BYTES_MAX: usize = 4096;
/// The rate of tests. With the timeout of a request, it bounds a target's connections.
const TEST_RATE: Rate = Rate { per_second: NonZeroU64::MIN, burst: 5 };

/// The current permissions of the authors of targets.
pub trait Rights: Sync {
    fn may_manage(&self, author: Option<&str>, target: &TargetId) -> bool;
    fn may_view(&self, author: Option<&str>, entry: &Entry) -> bool;
}

/// The scheduler's state at the end of a round.
pub struct DeliveryRound<'a> {
    pub now: Now,
    pub journal: &'a Journal,
    pub rights: &'a dyn Rights,
    /// True if nothing is stored, because the masters' disks are full. That is an outage too, so
    /// messages continue.
    pub is_read_only: bool,
}

/// The encrypted record of a target.
#[derive(Serialize, Deserialize)]
pub struct TargetSecrets {
    url: String,
    on: Selection,
    heartbeat: Option<String>,
    template: Option<String>,
    author: Option<String>,
    /// True if the target gets only the entries that its author may view. `None` in a record
    /// of 0.3, which ended with its author, and must not resume for a user who has left.
    #[serde(default)]
    is_restricted: Option<bool>,
}

impl TargetSecrets {
    /// Checks a new target. The shell must check the addresses of its [URLs](Self::urls).
    ///
    /// # Errors
    /// A text is too long, or the template fails for a sample.
    pub fn new(id: &TargetId, new: NewTarget, author: Option<String>) -> Result<Self, TargetError> {
        let NewTarget { url, on, heartbeat, template } = new;
        let settings = Self { url, on, heartbeat, template, author, is_restricted: Some(false) };

        let source = settings.template.as_deref();
        for (field, text) in settings.urls().chain(source.map(|text| ("template", text))) {
            if text.len() > TEXT_BYTES_MAX {
                return Err(TargetError::TooLong { field, max: TEXT_BYTES_MAX });
            }
        }
        if let Some(source) = source {
            template::render(source, &Message::sample(id, Now::default()))?;
        }
        Ok(settings)
    }

    /// Keeps a target from giving its author more than the author may view.
    pub fn restrict_to_author(&mut self) {
        self.is_restricted = Some(true);
    }

    /// Returns the URLs, each after its name in error messages.
    pub fn urls(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let heartbeat = self.heartbeat.as_deref().map(|url| ("heartbeat's URL", url));
        [("webhook's URL", self.url.as_str())].into_iter().chain(heartbeat)
    }

    /// The entries of the target's owner do not depend on the author, who may leave.
    fn selects(&self, id: &TargetId, entry: &Entry, rights: &dyn Rights) -> bool {
        let is_owned = self.is_restricted == Some(false) && id.owns(&entry.subject);
        (id.role().is_none() || id.role() == entry.role.as_deref())
            && (self.on == Selection::All || entry.problem.is_some())
            && (is_owned || rights.may_view(self.author.as_deref(), entry))
    }
}

pub(crate) struct NotificationTarget {
    id: TargetId,
    generation: u64,
    /// `None` while the record is unreadable.
    settings: Option<TargetSecrets>,
    /// True if the target is restricted to an author who has lost the permission for it.
    has_lost_author: bool,
    has_unstored_settings: bool,
    outbox: Outbox,
    /// Not stored, so that an idle cluster writes nothing.
    heartbeats: DeliveryStatus,
    next_heartbeat_ns: u64,
    tests: TokenBucket,
}

impl NotificationTarget {
    pub fn new(
        id: TargetId,
        generation: u64,
        settings: Option<TargetSecrets>,
        outbox: Outbox,
    ) -> Self {
        Self {
            id,
            generation,
            settings,
            has_lost_author: false,
            has_unstored_settings: false,
            outbox,
            heartbeats: DeliveryStatus::default(),
            next_heartbeat_ns: 0,
            tests: TokenBucket::default(),
        }
    }

    pub fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    pub fn urls(&self) -> impl Iterator<Item = &str> {
        self.settings.iter().flat_map(TargetSecrets::urls).map(|(_, url)| url)
    }

    pub fn is_unreadable(&self) -> bool {
        self.settings.is_none()
    }

    /// Takes the settings from `record`, unless the target has settings.
    pub fn read_settings(&mut self, record: &[u8]) {
        if self.is_unreadable() {
            self.settings = serde_json::from_slice(record).ok();
        }
    }

    pub fn store_progress(&mut self, records: &mut TargetRecords) {
        if let Some(progress) = self.outbox.take_change() {
            records.put(progress_key(&self.id), progress);
        }
        if std::mem::take(&mut self.has_unstored_settings) {
            records.put_secret(settings_key(&self.id), &self.settings);
        }
    }

    /// Adds the requests that are due, and returns the time at which to call again.
    pub fn advance(
        &mut self,
        round: &DeliveryRound<'_>,
        requests: &mut Vec<WebhookRequest>,
    ) -> Option<u64> {
        self.check_author(round.rights);
        let (Some(settings), false) = (&self.settings, self.has_lost_author) else {
            // The cursor stays, so a target that is repaired gets the news that it has missed.
            return Some(round.now.plus(HEARTBEAT_INTERVAL));
        };

        let is_wanted = |entry: &Entry| settings.selects(&self.id, entry, round.rights);
        if let Some(news) = self.outbox.start(round.now, round.journal, is_wanted) {
            let mut message = Message::new(&self.id, news);
            if round.is_read_only {
                message.mark_unstored();
            }
            requests.push(self.request(RequestPurpose::News, &settings.url, Some(message)));
        }

        // The monitor must not vouch for a cluster whose messages do not arrive.
        let monitor = if self.outbox.is_stuck() { None } else { settings.heartbeat.as_ref() };
        if let Some(url) = monitor
            && round.now.reached(self.next_heartbeat_ns)
        {
            self.next_heartbeat_ns = round.now.plus(HEARTBEAT_INTERVAL);
            requests.push(self.request(RequestPurpose::Heartbeat, url, None));
        }

        let next_heartbeat = monitor.map(|_| self.next_heartbeat_ns);
        self.outbox.deadline(round.journal).into_iter().chain(next_heartbeat).min()
    }

    /// Passes a target of 0.3 to its role, unless its author has left.
    fn check_author(&mut self, rights: &dyn Rights) {
        let Some(settings) = &mut self.settings else { return };
        self.has_lost_author = settings.is_restricted != Some(false)
            && !rights.may_manage(settings.author.as_deref(), &self.id);

        if settings.is_restricted.is_none() && !self.has_lost_author {
            settings.is_restricted = Some(false);
            self.has_unstored_settings = true;
        }
    }

    pub fn test(&mut self, now: Now) -> Result<WebhookRequest, TargetError> {
        if !self.tests.try_take(now.mono_ns, TEST_RATE, 1) {
            return Err(TargetError::TooManyTests);
        }
        let url = &self.settings.as_ref().ok_or(TargetError::Unreadable)?.url;
        Ok(self.request(RequestPurpose::Test, url, Some(Message::sample(&self.id, now))))
    }

    pub fn finish(&mut self, now: Now, ticket: &Ticket, outcome: Result<(), String>) {
        if ticket.generation != self.generation {
            return;
        }
        match ticket.purpose {
            RequestPurpose::News => self.outbox.finish(now, outcome),
            RequestPurpose::Test => self.outbox.record(now, outcome),
            RequestPurpose::Heartbeat => self.heartbeats.record(time_of(now), outcome),
        }
    }

    pub fn status(&self, records: &TargetRecords) -> TargetStatus {
        let suspension = self.is_unreadable().then(|| TargetError::Unreadable.to_string());
        let problem = suspension
            .or_else(|| self.has_lost_author.then(|| TargetError::AuthorDenied.to_string()))
            .or_else(|| records.problem(&self.id))
            .or_else(|| self.outbox.status().problem("messages"))
            .or_else(|| self.heartbeats.problem("heartbeats"));

        let settings = self.settings.as_ref();
        let has_heartbeat = settings.is_some_and(|settings| settings.heartbeat.is_some());
        TargetStatus {
            name: self.id.name().to_owned(),
            role: self.id.role().map(str::to_owned),
            on: settings.map(|settings| settings.on).unwrap_or_default(),
            author: settings.and_then(|settings| settings.author.clone()),
            has_template: settings.is_some_and(|settings| settings.template.is_some()),
            messages: self.outbox.status().clone(),
            heartbeat: has_heartbeat.then(|| self.heartbeats.clone()),
            problem,
        }
    }

    fn request(
        &self,
        purpose: RequestPurpose,
        url: &str,
        message: Option<Message>,
    ) -> WebhookRequest {
        WebhookRequest {
            ticket: Ticket { target: self.id.clone(), generation: self.generation, purpose },
            url: url.to_owned(),
            message,
            template: self.settings.as_ref().and_then(|settings| settings.template.clone()),
        }
    }
}
