//! Turns the changing health of apps or services into few problems.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_types::Now;

use crate::{Entry, Journal, Kind, Note};

/// Prefix of the keys of outages. The name of the subject follows.
const KEY_PREFIX: &str = "outage:";

/// Time for which a subject may be down. It covers the usual replacement of a task.
const GRACE: Duration = Duration::from_secs(15);

/// The same time during a planned start, which may have to download an image.
const START_GRACE: Duration = Duration::from_secs(300);

/// Minimum time for which a subject must work before its outage ends.
const RECOVERY_MIN: Duration = Duration::from_secs(30);

/// Time after which a failure says nothing about the next failure.
const MEMORY: Duration = Duration::from_secs(300);

/// Time after which a problem is reported again if the journal had no room for it.
const REPORT_RETRY: Duration = Duration::from_secs(60);

/// Number of crashes of one instance or node that form a crash loop.
const LOOP_CRASHES: u32 = 3;

/// The present state of an app or a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    Up,
    /// The subject works, but lacks instances. This ends no crash loop.
    Degraded,
    /// The subject is down during a planned start.
    Starting,
    /// The subject serves, but a part of it is down.
    PartlyDown,
    Down,
    /// The state is in doubt, so no outage begins or ends.
    Unknown,
    /// The subject need not run. Its outage ends at once, with this resolution.
    Excused(&'static str),
}

/// The work that [`Outages::review`] leaves to its caller.
#[derive(Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Review {
    /// The kind of a problem to describe and to [report](Outages::report).
    pub problem: Option<Kind>,
    /// The time after which the subject needs another review, even if it does not change.
    pub wait: Option<Duration>,
}

/// The subjects that fail or have recently failed, by name. A subject that is down and crashes has
/// one problem. Only that problem is stored, so a new leader starts all waits again.
pub struct Outages(BTreeMap<String, Outage>);

#[derive(Default)]
struct Outage {
    key: String,
    down_since_ns: Option<u64>,
    /// The same without the time in which the subject was only partly down.
    wholly_down_since_ns: Option<u64>,
    up_since_ns: Option<u64>,
    /// The id of the entry that counts the recent crashes, and the time of the first of them.
    crash_entry: Option<(String, u64)>,
    /// The time for which the subject has worked between its last two failures.
    respite: Duration,
    /// False while the subject has only been down within its grace.
    has_failed: bool,
    is_looping: bool,
    have_all_crashed: bool,
    has_escalated: bool,
    crashes: BTreeMap<String, Crashes>,
}

/// The consecutive crashes of one instance or node.
#[derive(Default)]
struct Crashes {
    count: u32,
    last_ns: u64,
}

impl Crashes {
    fn are_repeating(&self, now: Now) -> bool {
        self.count > 1 && now.since(self.last_ns) <= MEMORY
    }
}

impl Outages {
    /// Continues with the open outages of a journal.
    pub fn restore(journal: &Journal) -> Outages {
        let open = journal.open_problems_below(KEY_PREFIX);
        Outages(open.map(|entry| (entry.subject.name.clone(), Outage::restore(entry))).collect())
    }

    pub fn is_open(name: &str, journal: &Journal) -> bool {
        journal.open_problem(&key_of(name)).is_some()
    }

    /// Returns whether the open outage of `name` is a crash loop.
    pub fn is_crash_loop(name: &str, journal: &Journal) -> bool {
        journal.open_problem(&key_of(name)).is_some_and(|entry| entry.kind == Kind::CrashLoop)
    }

    /// Begins, updates or escalates the outage of a note's subject.
    pub fn report(&mut self, now: Now, note: Note, journal: &mut Journal) {
        let Some(outage) = self.0.get_mut(&note.subject.name) else { return };
        if note.kind == Kind::Down && journal.open_problem(&outage.key).is_some_and(is_partial) {
            outage.has_escalated = true;
            journal.escalate(now, &outage.key, note);
        } else {
            let is_partial = outage.wholly_down_since_ns.is_none() && !outage.have_all_crashed;
            journal.begin_with_extent(now, &outage.key, note, is_partial);
        }
    }

    /// Counts a crash of `member`, one of `members` instances or nodes. A review must follow.
    ///
    /// The crash counts in the outage of the note's subject, or else in a fact. Crashes that are
    /// close together share that fact, so that they do not displace the history of changes.
    pub fn crashed(
        &mut self,
        now: Now,
        note: Note,
        member: String,
        members: usize,
        journal: &mut Journal,
    ) {
        let name = &note.subject.name;
        let outage = self.0.entry(name.to_owned()).or_insert_with(|| Outage::new(name));
        outage.count_crash(now, member);
        let repeated = outage.crashes.values().filter(|crashes| crashes.are_repeating(now));
        outage.have_all_crashed = repeated.count() >= members;

        // A crash loop begins with the next review, and counts this crash as its first.
        if outage.is_looping || journal.open_problem(&outage.key).is_some() {
            return journal.repeat(now, &outage.key);
        }

        let recent = outage.crash_entry.take().filter(|(_, time_ns)| now.since(*time_ns) < MEMORY);
        let (earlier, time_ns) = recent.unzip();
        let id = journal.record_in(now, earlier.as_deref(), note);
        outage.crash_entry = Some((id, time_ns.unwrap_or(now.mono_ns)));
    }

    /// Ends the outage of a subject that no longer exists.
    pub fn forget(&mut self, now: Now, name: &str, resolution: &str, journal: &mut Journal) {
        if let Some(outage) = self.0.remove(name) {
            journal.end(now, &outage.key, resolution);
        }
    }

    /// Notes the health of a subject, and ends its outage if that is over.
    pub fn review(
        &mut self,
        now: Now,
        name: &str,
        health: Health,
        journal: &mut Journal,
    ) -> Review {
        if matches!(health, Health::Starting | Health::PartlyDown | Health::Down)
            && !self.0.contains_key(name)
        {
            self.0.insert(name.to_owned(), Outage::new(name));
        }
        let Some(outage) = self.0.get_mut(name) else { return Review::default() };

        let review = outage.review(now, health, journal);
        if review.is_none() {
            self.0.remove(name);
        }
        review.unwrap_or_default()
    }
}

impl Outage {
    fn new(name: &str) -> Outage {
        Outage { key: key_of(name), ..Outage::default() }
    }

    fn restore(entry: &Entry) -> Outage {
        let length = entry.last_time.duration_since(entry.first_time).unsigned_abs();
        let repeats = u32::try_from(entry.count.saturating_sub(1)).unwrap_or(u32::MAX);
        let is_looping = entry.kind == Kind::CrashLoop;

        // The pace of a crash loop is unknown until it repeats.
        let assumed = if is_looping { MEMORY } else { Duration::ZERO };
        Outage {
            respite: length.checked_div(repeats).unwrap_or(assumed),
            has_failed: true,
            is_looping,
            ..Outage::new(&entry.subject.name)
        }
    }

    fn count_crash(&mut self, now: Now, member: String) {
        self.end_respite(now);
        self.has_failed = true;

        let crashes = self.crashes.entry(member).or_default();
        let earlier = if now.since(crashes.last_ns) > MEMORY { 0 } else { crashes.count };
        *crashes = Crashes { count: earlier.saturating_add(1), last_ns: now.mono_ns };
        self.is_looping |= crashes.count >= LOOP_CRASHES;
    }

    /// Returns `None` if the subject can be forgotten.
    fn review(&mut self, now: Now, health: Health, journal: &mut Journal) -> Option<Review> {
        let is_open = journal.open_problem(&self.key).is_some();
        if matches!(health, Health::Starting | Health::Down) {
            self.wholly_down_since_ns.get_or_insert(now.mono_ns);
        } else {
            self.wholly_down_since_ns = None;
        }

        let mut review = match health {
            Health::Excused(resolution) => {
                journal.end(now, &self.key, resolution);
                return None;
            }
            Health::Unknown => self.suspend(),
            Health::Degraded if self.is_looping => self.suspend(),
            Health::Up | Health::Degraded => self.recover(now, journal)?,
            Health::Starting => self.fail(now, START_GRACE, is_open),
            Health::PartlyDown | Health::Down => self.fail(now, GRACE, is_open),
        };

        let crash_loop = (self.is_looping && !self.has_escalated).then_some(Kind::CrashLoop);
        review.problem = match journal.open_problem(&self.key) {
            None => crash_loop.or(review.problem),
            Some(entry) if is_partial(entry) && review.problem.is_some() => review.problem,
            Some(entry) => crash_loop.filter(|kind| *kind != entry.kind),
        };

        if review.problem.is_some() && !is_open {
            review.wait.get_or_insert(REPORT_RETRY);
        }
        Some(review)
    }

    fn suspend(&mut self) -> Review {
        self.down_since_ns = None;
        self.up_since_ns = None;
        Review::default()
    }

    /// Once the problem is open, only the time for which the subject is wholly down counts.
    fn fail(&mut self, now: Now, grace: Duration, is_open: bool) -> Review {
        self.end_respite(now);
        self.down_since_ns.get_or_insert(now.mono_ns);
        let since_ns = if is_open { self.wholly_down_since_ns } else { self.down_since_ns };
        let Some(since_ns) = since_ns else { return Review::default() };

        let downtime = now.since(since_ns);
        if downtime < grace {
            return Review { problem: None, wait: Some(grace - downtime) };
        }

        self.has_failed = true;
        Review { problem: Some(Kind::Down), wait: None }
    }

    fn recover(&mut self, now: Now, journal: &mut Journal) -> Option<Review> {
        if !self.has_failed {
            return None;
        }
        self.down_since_ns = None;
        let uptime = now.since(*self.up_since_ns.get_or_insert(now.mono_ns));

        // A subject that fails at intervals must clearly outlast its last interval.
        let needed = self.respite.saturating_mul(2).clamp(RECOVERY_MIN, MEMORY);
        if uptime < needed {
            return Some(Review { problem: None, wait: Some(needed - uptime) });
        }

        journal.end(now, &self.key, "running again");
        self.is_looping = false;
        self.has_escalated = false;
        (uptime < MEMORY).then(|| Review { problem: None, wait: Some(MEMORY - uptime) })
    }

    fn end_respite(&mut self, now: Now) {
        if let Some(since_ns) = self.up_since_ns.take() {
            self.respite = now.since(since_ns);
        }
    }
}

fn key_of(name: &str) -> String {
    format!("{KEY_PREFIX}{name}")
}

fn is_partial(entry: &Entry) -> bool {
    entry.problem.as_ref().is_some_and(|problem| problem.is_partial)
}
