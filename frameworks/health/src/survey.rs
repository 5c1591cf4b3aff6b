//! The verdicts of one run of the checks.

use std::collections::BTreeMap;
use std::iter::successors;

use mezzo_journal::Note;

use crate::Facts;
use crate::checks::CHECKS;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Faulty {
        note: Note,
        /// True if the fault needs no delay, because its check has measured the duration.
        has_lasted: bool,
    },
    /// The phrase describes the end of an earlier fault.
    Healthy(&'static str),
    /// The check has not run, or another fault explains its result.
    Unknown,
}

/// Verdicts by key. A key is a path such as `volume/HOST/ID`, without counts, ages or states. Keys
/// are stored with their problems, so they must not change between releases.
///
/// A key without a verdict has the verdict of its parent. A check that runs passes its whole
/// subtree, and its findings name the exceptions. All keys of a check that has not run are unknown.
#[derive(Debug, Default)]
pub struct Survey {
    verdicts: BTreeMap<String, Verdict>,
}

impl Survey {
    /// Runs all checks whose facts are known.
    pub fn of(facts: &Facts<'_>) -> Survey {
        let mut survey = Survey::default();
        for (run, endings) in CHECKS {
            let Some(findings) = run(facts) else { continue };
            for (root, resolution) in *endings {
                survey.insert((*root).to_owned(), Verdict::Healthy(resolution));
            }
            for (key, verdict) in findings.into_iter().flat_map(|finding| finding.verdicts) {
                survey.insert(key, verdict);
            }
        }
        survey
    }

    /// A later verdict replaces an earlier verdict, unless it is unknown.
    pub(crate) fn insert(&mut self, key: String, verdict: Verdict) {
        if verdict != Verdict::Unknown || !self.verdicts.contains_key(&key) {
            self.verdicts.insert(key, verdict);
        }
    }

    pub(crate) fn verdict(&self, key: &str) -> &Verdict {
        let mut ancestors = successors(Some(key), |key| Some(key.rsplit_once('/')?.0));
        ancestors.find_map(|key| self.verdicts.get(key)).unwrap_or(&Verdict::Unknown)
    }

    pub(crate) fn verdicts(&self) -> impl Iterator<Item = (&str, &Verdict)> {
        self.verdicts.iter().map(|(key, verdict)| (key.as_str(), verdict))
    }

    #[cfg(test)]
    pub(crate) fn faulty_keys(&self) -> Vec<&str> {
        let faults = self.verdicts().filter(|(_, own)| matches!(own, Verdict::Faulty { .. }));
        faults.map(|(key, _)| key).collect()
    }
}
