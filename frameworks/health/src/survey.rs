//! The verdicts of one run of the checks.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use mezzo_journal::{Kind, Note, Subject};

use crate::{Finding, Level};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Faulty(Note),
    /// The phrase describes the end of an earlier fault.
    Healthy(&'static str),
    /// The check has not run, or another fault explains its result.
    Unknown,
}

/// Verdicts by key. A key is a path such as `volume/HOST/ID`, without counts, ages or states. Keys
/// are stored with their problems, so they must not change between releases.
///
/// A key without a verdict has the verdict of its parent. A check therefore passes its whole
/// subtree, and then names the exceptions. All keys of a check that has not run are unknown.
#[derive(Debug, Default)]
pub struct Survey {
    verdicts: BTreeMap<String, Verdict>,
    /// The keys of the faults whose checks know that they have lasted long enough.
    lasting: BTreeSet<String>,
}

impl Survey {
    pub(crate) fn pass(&mut self, key: impl Into<String>, resolution: &'static str) {
        self.verdicts.insert(key.into(), Verdict::Healthy(resolution));
    }

    pub(crate) fn fail(&mut self, key: impl Into<String>, note: Note) {
        self.verdicts.insert(key.into(), Verdict::Faulty(note));
    }

    /// Records a fault that needs no delay, because the check has measured its duration.
    pub(crate) fn fail_at_once(&mut self, key: String, note: Note) {
        self.lasting.insert(key.clone());
        self.fail(key, note);
    }

    pub(crate) fn has_lasted(&self, key: &str) -> bool {
        self.lasting.contains(key)
    }

    /// Makes a key unknown, unless the key has a verdict of its own.
    pub(crate) fn skip(&mut self, key: impl Into<String>) {
        self.verdicts.entry(key.into()).or_insert(Verdict::Unknown);
    }

    /// Records a finding. A warning that becomes an error is a second problem, and both last until
    /// the check passes.
    pub(crate) fn add(&mut self, key: &str, subject: Subject, finding: Finding, command: &str) {
        let level = match finding.level {
            Level::Ok => return,
            Level::Skipped => return self.skip(key),
            Level::Warning => "warning",
            Level::Error => "error",
        };

        let summary = format!("{}; {}", finding.message, finding.remedy.unwrap_or_default());
        self.skip(key);
        self.fail(
            format!("{key}/{level}"),
            Note::new(subject, Kind::Finding, summary).hint(command),
        );
    }

    pub(crate) fn verdict(&self, key: &str) -> &Verdict {
        let mut ancestors = successors(Some(key), |key| Some(key.rsplit_once('/')?.0));
        ancestors.find_map(|key| self.verdicts.get(key)).unwrap_or(&Verdict::Unknown)
    }

    pub(crate) fn faults(&self) -> impl Iterator<Item = (&str, &Note)> {
        self.verdicts.iter().filter_map(|(key, verdict)| match verdict {
            Verdict::Faulty(note) => Some((key.as_str(), note)),
            _ => None,
        })
    }

    #[cfg(test)]
    pub(crate) fn faulty_keys(&self) -> Vec<&str> {
        self.faults().map(|(key, _)| key).collect()
    }
}
