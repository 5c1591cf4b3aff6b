//! Reports the routes whose requests mostly fail.

use mezzo_apps_model::routing::{Counts, TrafficHistory};
use mezzo_apps_model::{App, RouteKey, subject_of};
use mezzo_journal::{Entry, Journal, Kind, Note};

use crate::{Check, Facts, Finding, debounce, join_problems};

const CHECK: Check = Check("routes");

/// Time for which most requests must fail, and the minimum number of requests in that time.
const FAILURE_SECS: u64 = 60;
const REQUESTS_MIN: u64 = 20;

/// Time in which few errors show a recovery, and the minimum number of requests in that time.
const RECOVERY_SECS: u64 = 20;
const RECOVERY_REQUESTS_MIN: u64 = 3;
/// Largest share of errors in a recovery. The gap to one half keeps a problem from flapping.
const RECOVERY_SHARE_MAX: f64 = 0.25;
/// Time after which a route that has not failed counts as recovered, even without visitors.
const CALM_SECS: u64 = 300;

/// The state of a route, from the worst to the best.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RouteHealth {
    /// A sentence with the numbers.
    Failing(String),
    /// The traffic neither begins nor ends a problem.
    Unclear,
    Working,
}

impl RouteHealth {
    pub fn of(route: &RouteKey, history: &TrafficHistory) -> RouteHealth {
        let samples = history.samples.iter().rev();
        let newest_first = Vec::from_iter(
            samples.map(|sample| Counts { requests: sample.requests, errors: sample.errors }),
        );
        let intervals = |seconds: u64| (seconds / history.interval_seconds.max(1)) as usize;
        let last = |seconds| newest_first.iter().take(intervals(seconds)).copied();

        // A short burst of errors can outnumber the other requests of its minute. Intervals without
        // requests say nothing.
        let fails = |counts: &Counts| counts.mostly_fail();
        let mut earlier = last(2 * FAILURE_SECS).skip(intervals(FAILURE_SECS));
        let has_lasted = newest_first.first().is_some_and(fails)
            && earlier.find(|counts| counts.requests > 0).is_some_and(|counts| fails(&counts));
        let minute: Counts = last(FAILURE_SECS).sum();
        if has_lasted && minute.mostly_fail() && minute.requests >= REQUESTS_MIN {
            let Counts { requests, errors } = minute;
            let errors = errors.min(requests);
            return RouteHealth::Failing(format!(
                "{errors} of {requests} requests to {route} have failed within a minute"
            ));
        }

        let latest: Counts = last(RECOVERY_SECS).sum();
        let has_recovered = latest.requests >= RECOVERY_REQUESTS_MIN
            && latest.error_share().is_some_and(|share| share <= RECOVERY_SHARE_MAX);
        let is_calm =
            newest_first.len() >= intervals(CALM_SECS) && !last(CALM_SECS).any(Counts::mostly_fail);
        if has_recovered || is_calm { RouteHealth::Working } else { RouteHealth::Unclear }
    }
}

/// Finds one problem for each app with a failing route.
pub(crate) fn check(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    let apps = facts.routes?;
    let failing = Vec::from_iter(apps.iter().filter_map(|(app, health)| match health {
        RouteHealth::Failing(summary) => Some((&app.id, summary)),
        RouteHealth::Unclear | RouteHealth::Working => None,
    }));

    let parts = failing.iter().map(|(id, summary)| format!("{id}: {summary}"));
    let mut finding = match join_problems(parts.collect()).zip(failing.first()) {
        Some((message, (first, _))) => {
            CHECK.error(message, format!("see `mezzo app logs {first}` and `mezzo routes`"))
        }
        None if apps.is_empty() => return Some(Vec::new()),
        None => CHECK.ok("no route is failing"),
    };

    for (app, health) in apps {
        match health {
            RouteHealth::Failing(summary) => {
                let note = Note::new(subject_of(app), Kind::Finding, summary);
                finding.fail_at_once(key_of(app), note.hint(format!("mezzo app logs {}", app.id)));
            }
            RouteHealth::Unclear => finding.skip(key_of(app)),
            RouteHealth::Working => finding.pass(key_of(app), "the requests no longer fail"),
        }
    }
    Some(vec![finding])
}

/// Returns the problem that this check has begun for an app, while it is open.
pub fn open_problem<'a>(journal: &'a Journal, app: &App) -> Option<&'a Entry> {
    journal.open_problem(&[debounce::KEY_PREFIX, &key_of(app)].concat())
}

fn key_of(app: &App) -> String {
    format!("route{}", app.id)
}

#[cfg(test)]
mod tests {
    use mezzo_apps_model::routing::TrafficSample;

    use super::*;

    /// Judges intervals of 10 s with the same number of requests, oldest first. Each digit is the
    /// share of errors in ninths, and `-` an interval without requests.
    fn health(requests: u64, intervals: &str) -> RouteHealth {
        let samples = intervals.chars().map(|ninths| match ninths.to_digit(10) {
            Some(ninths) => {
                let errors = requests * u64::from(ninths) / 9;
                TrafficSample { requests, errors, ..TrafficSample::default() }
            }
            None => TrafficSample::default(),
        });
        let history = TrafficHistory { interval_seconds: 10, samples: samples.collect() };
        RouteHealth::of(&RouteKey::Http { host: "web".into(), path: "/api".into() }, &history)
    }

    #[test]
    fn fails_with_over_half_errors_for_a_minute_and_20_requests() {
        let message = "30 of 54 requests to web/api have failed within a minute";
        assert_eq!(health(9, "05555555"), RouteHealth::Failing(message.to_owned()));
        assert!(matches!(health(30, "9---9---9"), RouteHealth::Failing(_)));

        for (requests, intervals) in
            [(9, "0999999"), (3, "9999999"), (9, "4444444"), (90, "--9---9")]
        {
            assert_eq!(health(requests, intervals), RouteHealth::Unclear, "{intervals}");
        }
    }

    #[test]
    fn recovers_with_few_errors_or_after_five_calm_minutes() {
        assert_eq!(health(9, "999999922"), RouteHealth::Working);
        for calm in ["4", "-"] {
            assert_eq!(health(9, &format!("9999999{}", calm.repeat(29))), RouteHealth::Unclear);
            assert_eq!(health(9, &format!("9999999{}", calm.repeat(30))), RouteHealth::Working);
        }
    }

    #[test]
    fn new_leader_ends_nothing_without_requests() {
        assert_eq!(health(9, "------"), RouteHealth::Unclear);
    }
}
