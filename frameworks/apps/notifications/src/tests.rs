//! A notifier with a journal, a store and a clock.

mod delivery;
mod simulation;

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_journal::{Entry, Journal, Kind, Note, Subject, SubjectKind};
use mezzo_types::Now;

use crate::api::NewTarget;
use crate::{DeliveryRound, Message, Notifier, Rights, TargetId, TargetSecrets, WebhookRequest};

/// The app that no author may view.
const HIDDEN: &str = "/shop/hidden";

struct Authors {
    are_removed: bool,
}

impl Rights for Authors {
    fn may_manage(&self, _: Option<&str>, _: &TargetId) -> bool {
        !self.are_removed
    }

    fn may_view(&self, _: Option<&str>, entry: &Entry) -> bool {
        !self.are_removed && entry.subject.name != HIDDEN
    }
}

struct World {
    now: Now,
    journal: Journal,
    notifier: Notifier,
    store: BTreeMap<String, Vec<u8>>,
    authors: Authors,
    is_read_only: bool,
}

fn id(path: &str) -> TargetId {
    TargetId::from_path(path).unwrap()
}

fn note(app: &str, kind: Kind) -> Note {
    let role = app.split('/').nth(1).unwrap();
    Note::new(Subject::new(SubjectKind::App, app, role), kind, "reason")
}

impl World {
    /// Returns a world with the target `shop/chat`.
    fn new() -> World {
        let mut world = World {
            now: Now { mono_ns: 0, unix_ns: 1_800_000_000_000_000_000 },
            journal: Journal::new("apps"),
            notifier: Notifier::default(),
            store: BTreeMap::new(),
            authors: Authors { are_removed: false },
            is_read_only: false,
        };
        world.put("shop/chat", NewTarget::default());
        world.round();
        world
    }

    fn put(&mut self, path: &str, new: NewTarget) {
        let settings = TargetSecrets::new(&id(path), new, None).unwrap();
        self.notifier.put(self.now, id(path), settings, &self.journal).unwrap();
    }

    fn begin(&mut self, app: &str) {
        self.journal.begin(self.now, app, note(app, Kind::Down));
    }

    fn end(&mut self, app: &str) {
        self.journal.end(self.now, app, "up");
    }

    fn pass(&mut self, seconds: u64) {
        self.now = self.now.advanced(Duration::from_secs(seconds));
    }

    fn round(&mut self) -> Vec<WebhookRequest> {
        let requests = self.notifier.advance(&DeliveryRound {
            now: self.now,
            journal: &self.journal,
            rights: &self.authors,
            is_read_only: self.is_read_only,
        });

        let records = std::mem::take(self.notifier.records());
        for (key, value) in records.plain {
            match value {
                Some(value) => self.store.insert(key, value),
                None => self.store.remove(&key),
            };
        }
        self.store.extend(records.secret);
        requests
    }

    /// Runs a round whose requests succeed.
    fn deliver(&mut self) -> Vec<Message> {
        let requests = self.round();
        for request in &requests {
            self.notifier.finish(self.now, &request.ticket, Ok(()));
        }
        requests.into_iter().filter_map(|request| request.message).collect()
    }

    fn texts(&mut self) -> Vec<String> {
        self.deliver().into_iter().map(|message| message.text).collect()
    }

    fn fail_over(&mut self) {
        self.now.mono_ns = 0;
        self.notifier = Notifier::restore(self.now, &self.store, &self.journal);
    }

    fn problem(&self) -> Option<String> {
        self.notifier.statuses(|_| true).remove(0).problem
    }
}
