//! The entries of one scheduler, and their records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use jiff::{SignedDuration, Timestamp};
use mezzo_types::{Now, top_level_role};

use crate::note::safe_line;
use crate::retention::{Retention, Role};
use crate::{Entry, Kind, Note, Problem};

/// Prefix of the keys of a journal's records. The id of an entry follows.
pub const KEY_PREFIX: &str = "journal:";

/// Name of the record with the sequence of the last imported entry.
const IMPORT_CURSOR: &str = "imported";

/// Time within which the same fact, or the same problem after its end, counts in the same entry.
const REPEAT_WINDOW: SignedDuration = SignedDuration::from_mins(10);

/// News that a shell has for the journal of its core.
#[derive(Clone, Debug)]
pub enum Report {
    /// See [`Journal::begin`].
    Begin { key: String, note: Note },
    /// See [`Journal::end`].
    End { key: String, resolution: String },
    /// See [`Journal::import`].
    Import(Entry),
}

/// A bounded history. No method fails: a full journal drops its oldest entries.
pub struct Journal {
    /// The first part of the ids of this journal's own entries.
    name: &'static str,
    by_sequence: BTreeMap<u64, Entry>,
    by_id: BTreeMap<String, u64>,
    /// The sequence of the latest problem with each key.
    by_key: BTreeMap<String, u64>,
    retention: Retention,
    sequence: u64,
    import_cursor: u64,
    /// The names of the records that differ from the store.
    changed: BTreeSet<String>,
    has_unstored_news: bool,
}

impl Journal {
    pub fn new(name: &'static str) -> Journal {
        Journal {
            name,
            by_sequence: BTreeMap::new(),
            by_id: BTreeMap::new(),
            by_key: BTreeMap::new(),
            retention: Retention::new(),
            sequence: 0,
            import_cursor: 0,
            changed: BTreeSet::new(),
            has_unstored_news: false,
        }
    }

    /// Continues from a scheduler's records. An unreadable entry stays in the store, for a version
    /// that can read it.
    pub fn restore(name: &'static str, records: &BTreeMap<String, Vec<u8>>) -> Journal {
        let mut journal = Journal::new(name);
        let mut entries: Vec<Entry> = Vec::new();
        for (key, value) in records.range(KEY_PREFIX.to_owned()..) {
            match key.strip_prefix(KEY_PREFIX) {
                Some(IMPORT_CURSOR) => {
                    journal.import_cursor = serde_json::from_slice(value).unwrap_or_default();
                }
                Some(_) => entries.extend(serde_json::from_slice::<Entry>(value).ok()),
                None => break,
            }
        }

        entries.sort_by_key(|entry| entry.sequence);
        for entry in entries {
            journal.insert(entry);
        }
        journal
    }

    /// Returns the sequence of the latest news.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Returns the other journal's sequence of the last imported entry.
    pub fn import_cursor(&self) -> u64 {
        self.import_cursor
    }

    /// Returns the entries with news after `sequence`, in the order of their sequences.
    pub fn after(&self, sequence: u64) -> impl DoubleEndedIterator<Item = &Entry> {
        let later = self.by_sequence.range((Bound::Excluded(sequence), Bound::Unbounded));
        later.map(|(_, entry)| entry)
    }

    pub fn open_problems(&self) -> impl Iterator<Item = &Entry> {
        self.open_problems_below("")
    }

    /// Returns the open problems whose keys begin with `prefix`.
    pub fn open_problems_below(&self, prefix: &str) -> impl Iterator<Item = &Entry> {
        let keys = self.by_key.range(prefix.to_owned()..);
        let keys = keys.take_while(move |(key, _)| key.starts_with(prefix));
        let latest = keys.filter_map(|(_, sequence)| self.by_sequence.get(sequence));
        latest.filter(|entry| entry.is_open())
    }

    pub fn get(&self, id: &str) -> Option<&Entry> {
        self.by_sequence.get(self.by_id.get(id)?)
    }

    pub fn open_problem(&self, key: &str) -> Option<&Entry> {
        self.latest_problem(key).filter(|entry| entry.is_open())
    }

    /// Records a fact.
    pub fn record(&mut self, now: Now, note: Note) {
        self.record_in(now, None, note);
    }

    /// Counts a fact in the entry `earlier`, which takes its description. Without that entry,
    /// records the fact as usual. Returns the id of the entry that has the fact.
    pub(crate) fn record_in(&mut self, now: Now, earlier: Option<&str>, note: Note) -> String {
        let new = self.new_entry(now, note);
        let entry = match earlier.and_then(|id| self.get(id)) {
            Some(earlier) => count_in(earlier, new),
            None => {
                let newest = self.retention.newest_fact(&new.role);
                merge(newest.and_then(|sequence| self.by_sequence.get(&sequence)), new)
            }
        };

        let id = entry.id.clone();
        self.publish(entry);
        id
    }

    /// Begins a problem. If the problem is open, only updates its description.
    pub fn begin(&mut self, now: Now, key: &str, note: Note) {
        self.begin_with_extent(now, key, note, false);
    }

    pub(crate) fn begin_with_extent(&mut self, now: Now, key: &str, note: Note, is_partial: bool) {
        if let Some(entry) = self.open_problem_mut(key) {
            if (entry.kind, &entry.summary, &entry.hint) != (note.kind, &note.summary, &note.hint) {
                entry.kind = note.kind;
                entry.summary = note.summary;
                entry.hint = note.hint;
                let id = entry.id.clone();
                self.changed.insert(id);
            }
            return;
        }

        let mut entry = self.new_entry(now, note);
        if self.retention.has_room_for_problem(&entry.role) {
            return self.open(key, entry, is_partial);
        }

        let key = self.overflow_key(entry.role.as_deref());
        if self.open_problem(&key).is_none() {
            entry.kind = Kind::Finding;
            entry.summary = "too many problems are open to list this and further problems".into();
            entry.hint = Some("mezzo status".into());
            self.open(&key, entry, false);
        }
    }

    fn open(&mut self, key: &str, mut entry: Entry, is_partial: bool) {
        entry.problem = Some(Problem {
            key: key.to_owned(),
            begin_sequence: entry.sequence,
            is_partial,
            end_time: None,
            resolution: None,
        });
        self.publish(merge(self.latest_problem(key), entry));
    }

    /// Returns the key of the problem that stands for a role's problems beyond its limit.
    fn overflow_key(&self, role: Option<&str>) -> String {
        format!("overflow:{}:{}", self.name, role.unwrap_or_default())
    }

    /// Lets an open problem begin again, because its subject no longer serves at all.
    pub(crate) fn escalate(&mut self, now: Now, key: &str, note: Note) {
        let Some(mut entry) = self.open_problem(key).cloned() else { return };
        let sequence = self.next_sequence(now);
        if let Some(problem) = &mut entry.problem {
            problem.begin_sequence = sequence;
            problem.is_partial = false;
        }

        let Note { kind, summary, hint, .. } = note;
        let last_time = time_of(now);
        let summary = format!("worse since {last_time:.0}: {summary}");
        self.publish(Entry { sequence, last_time, kind, summary, hint, ..entry });
    }

    /// Counts another occurrence of a problem, if the problem is open.
    pub fn repeat(&mut self, now: Now, key: &str) {
        let Some(entry) = self.open_problem_mut(key) else { return };
        entry.count = entry.count.saturating_add(1);
        entry.last_time = time_of(now);
        let id = entry.id.clone();
        self.changed.insert(id);
    }

    /// Ends a problem, if it is open.
    pub fn end(&mut self, now: Now, key: &str, resolution: &str) {
        let Some(mut entry) = self.open_problem(key).cloned() else { return };
        entry.sequence = self.next_sequence(now);
        if let Some(problem) = &mut entry.problem {
            problem.end_time = Some(time_of(now));
            problem.resolution = Some(safe_line(resolution));
        }

        let role = entry.role.clone();
        self.publish(entry);
        self.review_overflow(now, &role);
    }

    fn review_overflow(&mut self, now: Now, role: &Role) {
        if self.retention.has_room_for_problem(role) {
            let resolution = "problems are listed again; `mezzo status` shows any missed problems";
            self.end(now, &self.overflow_key(role.as_deref()), resolution);
        }
    }

    /// Adds or replaces an entry of another journal. Pass the entries in the order of their
    /// sequences; an entry that arrives twice is ignored.
    pub fn import(&mut self, now: Now, mut entry: Entry) {
        if entry.sequence <= self.import_cursor {
            return;
        }

        // The other journal has dropped the end of an earlier problem before it was imported.
        if let Some(key) = entry.key()
            && self.open_problem(key).is_some_and(|open| open.id != entry.id)
        {
            self.end(now, key, "ended at an unknown time");
        }

        let sequence = self.next_sequence(now);
        if let Some(problem) = &mut entry.problem {
            let known = self.open_problem(&problem.key).and_then(|open| open.problem.as_ref());
            problem.begin_sequence = match known {
                Some(known) if problem.begin_sequence <= self.import_cursor => known.begin_sequence,
                _ => sequence,
            };
        }

        self.import_cursor = entry.sequence;
        self.changed.insert(IMPORT_CURSOR.to_owned());

        let role = entry.role.clone();
        self.publish(Entry { sequence, ..entry });
        self.review_overflow(now, &role);
    }

    pub fn apply(&mut self, now: Now, report: Report) {
        match report {
            Report::Begin { key, note } => self.begin(now, &key, note),
            Report::End { key, resolution } => self.end(now, &key, &resolution),
            Report::Import(entry) => self.import(now, entry),
        }
    }

    /// Returns whether the changes justify a write. The repeats of an open problem can wait for the
    /// scheduler's next write.
    pub fn has_unstored_news(&self) -> bool {
        self.has_unstored_news
    }

    /// Returns the keys of the changed records with their values, or with `None` to delete them.
    pub fn take_changes(&mut self) -> Vec<(String, Option<Vec<u8>>)> {
        self.has_unstored_news = false;
        let names = std::mem::take(&mut self.changed);
        names.iter().map(|name| (format!("{KEY_PREFIX}{name}"), self.encode(name))).collect()
    }

    fn encode(&self, name: &str) -> Option<Vec<u8>> {
        if name == IMPORT_CURSOR {
            return Some(self.import_cursor.to_string().into_bytes());
        }
        let entry = self.get(name)?;
        Some(serde_json::to_vec(entry).expect("an entry has only texts and numbers"))
    }

    fn latest_problem(&self, key: &str) -> Option<&Entry> {
        self.by_sequence.get(self.by_key.get(key)?)
    }

    fn open_problem_mut(&mut self, key: &str) -> Option<&mut Entry> {
        self.by_sequence.get_mut(self.by_key.get(key)?).filter(|entry| entry.is_open())
    }

    /// A sequence is at least the time in milliseconds. A journal that has lost its newest entries,
    /// as in a restore from a backup, therefore reuses no sequence that a reader has seen.
    fn next_sequence(&self, now: Now) -> u64 {
        let unix_ms = u64::try_from(time_of(now).as_millisecond()).unwrap_or_default();
        unix_ms.max(self.sequence.saturating_add(1))
    }

    fn new_entry(&self, now: Now, note: Note) -> Entry {
        let Note { subject, kind, summary, hint, author } = note;
        let sequence = self.next_sequence(now);
        Entry {
            id: format!("{}-{sequence}", self.name),
            sequence,
            first_time: time_of(now),
            last_time: time_of(now),
            count: 1,
            role: subject.role.as_deref().map(|role| top_level_role(role).to_owned()),
            subject,
            kind,
            summary,
            hint,
            author,
            problem: None,
        }
    }

    /// Adds an entry with a new sequence, in place of the entry with the same id.
    fn publish(&mut self, entry: Entry) {
        if let Some(&replaced) = self.by_id.get(&entry.id) {
            self.remove(replaced);
        }

        let role = entry.role.clone();
        self.has_unstored_news = true;
        self.changed.insert(entry.id.clone());
        self.insert(entry);

        while let Some(dropped) = self.retention.excess(&role).and_then(|old| self.remove(old)) {
            self.changed.insert(dropped.id);
        }
    }

    fn insert(&mut self, entry: Entry) {
        self.sequence = entry.sequence;
        self.retention.add(&entry);
        self.by_id.insert(entry.id.clone(), entry.sequence);
        if let Some(key) = entry.key() {
            self.by_key.insert(key.to_owned(), entry.sequence);
        }
        self.by_sequence.insert(entry.sequence, entry);
    }

    fn remove(&mut self, sequence: u64) -> Option<Entry> {
        let entry = self.by_sequence.remove(&sequence)?;
        self.retention.remove(&entry);
        self.by_id.remove(&entry.id);
        if let Some(key) = entry.key()
            && self.by_key.get(key) == Some(&sequence)
        {
            self.by_key.remove(key);
        }
        Some(entry)
    }
}

/// Counts a new entry as another occurrence of a recent entry that says the same.
fn merge(earlier: Option<&Entry>, new: Entry) -> Entry {
    let Some(earlier) = earlier else { return new };
    let pause = new.last_time.duration_since(earlier.end_time().unwrap_or(earlier.last_time));
    let is_same = (&earlier.subject, earlier.kind, &earlier.summary, &earlier.author)
        == (&new.subject, new.kind, &new.summary, &new.author);
    if is_same && pause <= REPEAT_WINDOW { count_in(earlier, new) } else { new }
}

fn count_in(earlier: &Entry, new: Entry) -> Entry {
    Entry {
        id: earlier.id.clone(),
        first_time: earlier.first_time,
        count: earlier.count.saturating_add(1),
        ..new
    }
}

/// Returns the wall clock with the precision of entries.
pub fn time_of(now: Now) -> Timestamp {
    Timestamp::from_millisecond(now.unix_ns / 1_000_000).unwrap_or_default()
}
