//! Surveys the errors on the routes of apps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_model::{App, PathId, RouteKey};
use mezzo_health::routes::{self, RouteHealth};
use mezzo_health::{Facts, Survey};
use mezzo_journal::Kind;
use tokio::time::Instant;

use super::{CheckGroup, Pace, fetch};
use crate::leader::{Handle, State};
use crate::server::Node;
use crate::view::RouteView;

/// Time for which the errors of a reported outage still count among a route's errors.
const AFTERMATH: Duration = Duration::from_secs(70);

#[derive(Default)]
pub(super) struct RouteChecks {
    /// The last times at which other problems explained the errors of apps.
    explained_at: BTreeMap<PathId, Instant>,
}

/// An app whose routes have had errors.
struct Suspect {
    app: Arc<App>,
    health: RouteHealth,
    /// True if another problem reports the cause, or is about to.
    is_explained: bool,
}

impl CheckGroup for RouteChecks {
    async fn survey(&mut self, _: &Node, leader: &Handle, _: &mut Pace) -> Option<Survey> {
        let suspects = fetch(leader.read(suspects)).await?;
        let now = Instant::now();
        self.explained_at.retain(|_, time| now < *time + AFTERMATH);

        let verdicts = suspects.iter().map(|Suspect { app, health, is_explained }| {
            if *is_explained {
                self.explained_at.insert(app.id.clone(), now);
            }
            let is_news = !self.explained_at.contains_key(&app.id);
            let best_known = if is_news { health } else { health.max(&RouteHealth::Unclear) };
            (&**app, best_known.clone())
        });

        let routes = Vec::from_iter(verdicts);
        Some(Survey::of(&Facts { routes: Some(&routes), ..Facts::default() }))
    }
}

/// Describes the errors on an app's routes, while they are or have begun a problem.
pub(crate) fn route_errors(state: &State, app: &App) -> Option<String> {
    match health_of(state, app)? {
        RouteHealth::Failing(summary) => Some(summary),
        RouteHealth::Unclear => {
            Some(routes::open_problem(state.core.journal(), app)?.summary.clone())
        }
        RouteHealth::Working => None,
    }
}

/// Describes the errors on one route of an app, while most of its requests fail.
pub(crate) fn failing_route(state: &State, id: &PathId, key: &RouteKey) -> Option<String> {
    let history = state.node.routers.read(|fleet| {
        let counters = &fleet.counters;
        (counters.of(key).errors > 0).then(|| counters.route_history(Instant::now(), key))
    })?;
    let RouteHealth::Failing(summary) = RouteHealth::of(key, &history) else { return None };
    state.core.catalog().app(id)?.mezzo.checks_responses().then_some(summary)
}

/// Returns the state of an app's worst route, or `None` if the app needs no check. The first app of
/// a shared route stands for all its apps.
fn health_of(state: &State, app: &App) -> Option<RouteHealth> {
    let has_problem = routes::open_problem(state.core.journal(), app).is_some();
    let is_checked = |app: &App| app.mezzo.checks_responses() && app.instances > 0;
    let is_checked_id =
        |id: &&PathId| state.core.catalog().app(id).is_some_and(|app| is_checked(app));

    state.node.routers.read(|fleet| {
        let counters = &fleet.counters;
        let needs_check = |key: &&RouteKey| {
            (has_problem || counters.of(key).errors > 0)
                && counters.apps_of(key).find(is_checked_id) == Some(&app.id)
        };
        let keys = counters.routes_of(&app.id).iter().filter(needs_check);
        keys.map(|key| RouteHealth::of(key, &counters.route_history(Instant::now(), key))).min()
    })
}

fn suspects(state: &State) -> Vec<Suspect> {
    let core = &state.core;
    let outages = core
        .journal()
        .open_problems()
        .filter(|entry| matches!(entry.kind, Kind::Down | Kind::CrashLoop | Kind::ReleaseFailed));
    let reported = BTreeSet::from_iter(outages.map(|entry| entry.subject.name.as_str()));
    let view = RouteView::new(state);

    let apps = BTreeMap::from_iter(core.catalog().all_routes().map(|(app, _)| (&app.id, app)));
    let suspects = apps.into_iter().filter_map(|(id, app)| {
        let health = health_of(state, app)?;
        let is_explained = reported.contains(id.as_str())
            || (core.ready_count(id) == 0 && !core.is_sleeping(id))
            || view.blames_routers(id);
        Some(Suspect { app: Arc::clone(app), health, is_explained })
    });
    suspects.collect()
}
