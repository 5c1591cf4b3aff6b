//! Turns verdicts that last into the problems of a journal, without I/O.
//!
//! A problem keeps the text with which it began. A check that cannot run begins and ends nothing,
//! so a full volume on a lost machine stays a problem. Under a new leader, the delay of a fault
//! that is not yet a problem starts again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use mezzo_journal::Report;

use crate::survey::{Survey, Verdict};

/// Time for which a fault must last. It covers an election, and the restart of a daemon.
const BEGIN_DELAY: Duration = Duration::from_secs(60);
/// Time for which a fault must be absent. Within it, a new leader has heard of all faults again.
const END_DELAY: Duration = Duration::from_secs(30);

/// Separates the keys of surveys from the other keys of the journal.
pub(crate) const KEY_PREFIX: &str = "finding:";

/// Measures for how long the surveys have contradicted the journal. Only the journal knows the open
/// problems, so a new leader needs no other state.
#[derive(Debug, Default)]
pub struct Debounce {
    /// The start of each contradiction, by key and by whether the problem is open.
    since: BTreeMap<(String, bool), Instant>,
}

impl Debounce {
    /// Returns the reports that are due. `open` has the keys of the journal's open problems. A
    /// report is returned again until the journal reflects it.
    pub fn observe(
        &mut self,
        now: Instant,
        survey: &Survey,
        open: &BTreeSet<String>,
    ) -> Vec<Report> {
        let earlier = std::mem::take(&mut self.since);
        let mut duration_of = |key: &str| {
            let contradiction = (key.to_owned(), open.contains(key));
            let since = earlier.get(&contradiction).copied().unwrap_or(now);
            self.since.insert(contradiction, since);
            now - since
        };

        let mut reports = Vec::new();
        for key in open {
            if let Some(path) = key.strip_prefix(KEY_PREFIX)
                && let Verdict::Healthy(resolution) = *survey.verdict(path)
                && duration_of(key) >= END_DELAY
            {
                reports.push(Report::End { key: key.clone(), resolution: resolution.to_owned() });
            }
        }

        for (path, verdict) in survey.verdicts() {
            let Verdict::Faulty { note, has_lasted } = verdict else { continue };
            let key = format!("{KEY_PREFIX}{path}");
            if !open.contains(&key) && (*has_lasted || duration_of(&key) >= BEGIN_DELAY) {
                reports.push(Report::Begin { key, note: note.clone() });
            }
        }
        reports
    }
}

#[cfg(test)]
mod tests {
    use mezzo_journal::{Kind, Note, Subject};

    use super::*;

    /// Runs a survey every 30 s, and returns the reports. Each word lists the lost machines; `-` is
    /// a healthy cluster, `?` a check that has not run, and `!` a failover.
    fn reports(timeline: &str) -> Vec<String> {
        let start = Instant::now();
        let mut debounce = Debounce::default();
        let mut open = BTreeSet::from(["machine/of-another-reporter".to_owned()]);
        let mut lines = Vec::new();

        for (time_s, word) in (0..).step_by(30).zip(timeline.split(' ')) {
            if word.contains('!') {
                debounce = Debounce::default();
            }
            let mut survey = Survey::default();
            if !word.contains('?') {
                survey.insert("machine".to_owned(), Verdict::Healthy("back"));
            }
            for host in word.matches(char::is_alphabetic) {
                let note = Note::new(Subject::cluster(host), Kind::Finding, format!("{time_s} s"));
                survey
                    .insert(format!("machine/{host}"), Verdict::Faulty { note, has_lasted: false });
            }

            for report in debounce.observe(start + Duration::from_secs(time_s), &survey, &open) {
                let line = match report {
                    Report::Begin { key, .. } if open.insert(key.clone()) => format!("begin {key}"),
                    Report::End { key, .. } if open.remove(&key) => format!("end {key}"),
                    _ => panic!("{report:?} is no news"),
                };
                lines.push(format!("{time_s}: {}", line.replace("finding:machine/", "")));
            }
        }
        lines
    }

    #[test]
    fn ignores_short_faults() {
        assert!(reports("a a - a a ? a a -").is_empty());
    }

    #[test]
    fn second_machine_is_news_but_a_changed_text_is_not() {
        assert_eq!(reports("a a a ab ab ab b b"), ["60: begin a", "150: begin b", "210: end a"]);
    }

    #[test]
    fn flapping_fault_is_one_problem() {
        assert_eq!(reports("a a a - a - a - - a"), ["60: begin a", "240: end a"]);
    }

    #[test]
    fn check_that_has_not_run_ends_nothing() {
        assert_eq!(reports("a a a ? ? - ? -"), ["60: begin a"]);
    }

    #[test]
    fn failover_neither_repeats_nor_ends_a_problem() {
        assert_eq!(reports("a a a !- a a a !- -"), ["60: begin a", "240: end a"]);
    }
}
