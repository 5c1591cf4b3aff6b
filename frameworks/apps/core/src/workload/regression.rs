//! Compares the responses of a new release with those of the old release.
//!
//! | The new release's visitors ask for | It has regressed if |
//! |---|---|
//! | Several paths, or a path that works | Nearly all requests fail, also without the worst path, and the old release works |
//! | Nearly only the route's own path | That path fails, and works in the old release |
//! | One failing path, or nothing | The route's own path fails, and works in the old release |
//! | One failing path, and the route's own path is no page | The old release serves that path |

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use mezzo_apps_model::routing::{Counts, Responses};
use mezzo_types::Now;
use serde::{Deserialize, Serialize};

/// Share of errors from which nearly all requests fail.
const NEARLY_ALL: f64 = 0.8;
/// Number of requests below which visitors show nothing.
const VISITS_MIN: u64 = 3;
/// Number of recent visits that suffice, so that a busy release is judged by its last second.
const VISITS_KEPT: u64 = 50;
const VISIT_AGE_MAX: Duration = Duration::from_secs(10);
/// Number of visits for which older visits count too, so that light traffic also shows a fault.
const RARE_VISITS: u64 = 2 * VISITS_MIN;
pub(super) const RARE_VISIT_AGE_MAX: Duration = Duration::from_secs(60);
const GETS_KEPT: usize = 5;

/// The latest responses of one release. They age only while further responses arrive.
#[derive(Default)]
pub(super) struct Recent {
    /// The reports with visits and their times, oldest first.
    reports: VecDeque<(u64, Responses)>,
    gets: Vec<u16>,
    error_status: u16,
}

/// The responses of the old release.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Baseline {
    pub responses: Responses,
    /// The traffic of the app's routes just before the update. It stands in for the visitors of an
    /// old release that stops at once.
    pub earlier: Counts,
}

/// The numbers which show that the new release fails where the old release works.
#[derive(Clone, Copy, Debug)]
pub(super) struct Regression {
    new: Counts,
    old: Counts,
    /// The status of a recent error.
    pub status: u16,
}

impl Recent {
    /// Adds the responses of a report, and returns all recent responses.
    pub fn add(&mut self, now: Now, mut report: Responses) -> Responses {
        self.gets.append(&mut report.gets);
        self.gets.drain(..self.gets.len().saturating_sub(GETS_KEPT));
        if report.error_status != 0 {
            self.error_status = report.error_status;
        }
        if visits(&report).requests > 0 {
            self.reports.push_back((now.mono_ns, report));
        }

        let mut sum = Responses {
            gets: self.gets.clone(),
            error_status: self.error_status,
            ..Responses::default()
        };
        let mut used = 0;
        for (time_ns, report) in self.reports.iter().rev() {
            let newer = visits(&sum);
            // Old errors say nothing against a release that has worked since.
            let needs_older = newer.requests < RARE_VISITS && working(newer).is_none();
            let age_max = if needs_older { RARE_VISIT_AGE_MAX } else { VISIT_AGE_MAX };
            if now.since(*time_ns) > age_max || newer.requests >= VISITS_KEPT {
                break;
            }
            for (path, counts) in &report.visits {
                sum.visits.entry(*path).or_default().merge(*counts);
            }
            used += 1;
        }

        self.reports.drain(..self.reports.len() - used);
        sum
    }
}

impl Baseline {
    pub fn is_known(&self) -> bool {
        !self.responses.gets.is_empty()
    }

    pub fn has_few_gets(&self) -> bool {
        self.responses.gets.len() < GETS_KEPT
    }

    /// Returns whether the route's path and the visitors' requests work. A new leader needs these
    /// facts, but not the latest numbers.
    pub fn outline(&self) -> [Option<bool>; 2] {
        [route_path(&self.responses), without_worst_path(&self.responses)]
            .map(|counts| (counts.requests > 0).then(|| working(counts).is_some()))
    }

    /// Returns whether the latest responses, or else those before the update, were good.
    pub fn has_worked(&self) -> bool {
        if self.is_known() {
            !self.outline().contains(&Some(false))
        } else {
            working(self.earlier).is_some()
        }
    }

    /// Returns whether the old release answers as in a warm-up, or has had no visitor since errors.
    pub fn may_recover(&self) -> bool {
        if self.has_worked() {
            let has_failed = self.earlier.requests >= VISITS_MIN && self.earlier.mostly_fail();
            has_failed && self.responses.visits.is_empty()
        } else {
            is_warm_up(self.responses.error_status)
        }
    }

    /// Returns how long the new release must wait for further visitors, if those of the old release
    /// are served, and its own are not known to be.
    pub fn wait_for_visitors(&self, new: &Responses) -> Duration {
        let own = visits(new);
        let served = self.served(visits(&self.responses)).unwrap_or_default();

        if served.requests == 0 || Regression::has_enough_visits(new) {
            Duration::ZERO
        } else if nearly_all_fail(own) {
            RARE_VISIT_AGE_MAX
        } else if own.requests == 0 && served.requests.max(self.earlier.requests) >= VISITS_MIN {
            VISIT_AGE_MAX
        } else {
            Duration::ZERO
        }
    }

    /// Returns the responses to a `selection` of the old release's visitors, if they are good.
    fn served(&self, selection: Counts) -> Option<Counts> {
        // The route's path shows a fault that has begun just before the update.
        let is_unvisited =
            self.responses.visits.is_empty() && !route_path(&self.responses).mostly_fail();
        working(if is_unvisited { self.earlier } else { selection })
    }
}

impl Regression {
    /// Returns whether the visits are enough to tell a broken release from one broken path.
    fn has_enough_visits(responses: &Responses) -> bool {
        visits(responses).requests >= RARE_VISITS
    }

    /// Returns whether the new release fails so often that it needs the old release as an excuse.
    pub fn is_possible(new: &Responses) -> bool {
        nearly_all_fail(route_path(new)) || nearly_all_fail(visits(new))
    }

    pub fn find(new: &Responses, baseline: &Baseline) -> Option<Regression> {
        let old = &baseline.responses;
        let between = |new_counts, old_counts: Option<Counts>| {
            let regression =
                Regression { new: new_counts, old: old_counts?, status: new.error_status };
            nearly_all_fail(new_counts).then_some(regression)
        };
        let on_route_path = between(route_path(new), working(route_path(old)));

        let others = without_worst_path(new);
        if others.requests >= VISITS_MIN {
            if nearly_all_fail(others) {
                let on_all_paths = between(visits(new), baseline.served(without_worst_path(old)));
                return on_all_paths.or(on_route_path);
            }
            return if nearly_all_fail(visits(new)) { on_route_path } else { None };
        }

        // One broken path is a broken release only if nothing else is known to work.
        let has_success =
            others.errors < others.requests || new.gets.iter().any(|status| *status < 400);
        if on_route_path.is_some() || has_success {
            return on_route_path;
        }
        let (path, counts) = worst_path(new).filter(|(_, counts)| counts.requests >= VISITS_MIN)?;
        between(counts, baseline.served(old.visits.get(&path).copied().unwrap_or_default()))
    }
}

impl fmt::Display for Regression {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Regression { new, old, status } = self;
        write!(
            formatter,
            "the new release answered {} of {} recent requests with errors such as {status}, and \
             the old release {} of {}",
            new.errors, new.requests, old.errors, old.requests
        )
    }
}

/// Returns whether servers answer with `status` while they warm up.
pub(super) fn is_warm_up(status: u16) -> bool {
    (502..=504).contains(&status)
}

fn nearly_all_fail(counts: Counts) -> bool {
    counts.error_share().is_some_and(|share| share >= NEARLY_ALL)
}

/// Returns `counts` if most of those requests have succeeded.
fn working(counts: Counts) -> Option<Counts> {
    (counts.error_share()? < 0.5).then_some(counts)
}

fn visits(responses: &Responses) -> Counts {
    responses.visits.values().copied().sum()
}

/// Returns the responses to the routers' and the visitors' requests for the route's own path.
fn route_path(responses: &Responses) -> Counts {
    let gets = responses.gets.iter().map(|status| Counts::of(*status, 1));
    gets.chain(responses.visits.get(&Responses::ROUTE_PATH).copied()).sum()
}

/// Returns the path with the most errors, among the paths that mostly fail.
fn worst_path(responses: &Responses) -> Option<(u8, Counts)> {
    let paths = responses.visits.iter().map(|(path, counts)| (*path, *counts));
    paths.filter(|(_, counts)| counts.mostly_fail()).max_by_key(|(_, counts)| counts.errors)
}

fn without_worst_path(responses: &Responses) -> Counts {
    let worst = worst_path(responses).map(|(path, _)| path);
    let others = responses.visits.iter().filter(|(path, _)| Some(**path) != worst);
    others.map(|(_, counts)| *counts).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_errors_count_only_until_a_visit_succeeds() {
        let mut recent = Recent::default();
        let mut add = |second: u64, status, requests| {
            let now = Now { mono_ns: second * 1_000_000_000, unix_ns: 0 };
            let visits = [(0, Counts::of(status, requests))].into();
            super::visits(&recent.add(now, Responses { visits, ..Responses::default() }))
        };

        add(0, 500, 30);
        assert_eq!(add(20, 500, 1), Counts { requests: 31, errors: 31 });
        assert_eq!(add(40, 200, 4), Counts { requests: 4, errors: 0 });
    }
}
