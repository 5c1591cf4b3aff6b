//! Collects the responses of the old and the new release of an app, while the leader asks for them.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use mezzo_router::{ResponseKind, RouteKey, Router};
use mezzo_router_protocol::{AppId, Comparison, Endpoints, Responses, Rule, Sample, Update};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::routes::table_key;

/// Pause between two `GET`s to one release.
const GET_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of `GET`s that wait for a report. The leader uses only the last few.
const UNREPORTED_GETS_MAX: usize = 16;

pub(crate) struct Comparisons {
    router: Router,
    /// Signals the first response of a release, for which its deployment may be waiting.
    first_response: Arc<Notify>,
    apps: Mutex<BTreeMap<AppId, Compared>>,
}

#[derive(Default)]
struct Compared {
    release: i64,
    routes: Vec<RouteKey>,
    old: Release,
    new: Release,
}

#[derive(Default)]
struct Release {
    backends: BTreeSet<String>,
    gets: Arc<Mutex<Gets>>,
    /// The task that sends the `GET`s, while they have targets.
    sender: Option<AbortOnDropHandle<()>>,
}

#[derive(Default)]
struct Gets {
    /// The routes and backends, which take turns.
    targets: Vec<(RouteKey, String)>,
    responses: Responses,
}

impl Comparisons {
    pub(crate) fn new(router: Router) -> Self {
        Self { router, first_response: Arc::default(), apps: Mutex::default() }
    }

    /// Follows an update that the routes have already applied.
    pub(crate) fn apply(&self, update: &Update) {
        match update {
            Update::App(Endpoints { id, rules, comparison: Some(comparison), .. }) => {
                self.set(id, rules, comparison);
            }
            Update::App(Endpoints { id, .. })
            | Update::Removed { id }
            | Update::Undefined { id, .. } => self.end(self.apps.lock().remove(id)),
            _ => {}
        }
    }

    /// Ends all comparisons. The next leader asks for those that it needs.
    pub(crate) fn clear(&self) {
        self.end(take(&mut *self.apps.lock()).into_values());
    }

    /// Waits for a response that should be reported at once. Cancel-safe.
    pub(crate) async fn first_response(&self) {
        self.first_response.notified().await;
    }

    /// Returns the responses since the previous call.
    pub(crate) fn take_samples(&self) -> Vec<Sample> {
        // Several apps may share a route.
        let mut by_route = BTreeMap::new();
        let mut samples = Vec::new();
        for (id, app) in self.apps.lock().iter() {
            let mut old = take(&mut app.old.gets.lock().responses);
            let mut new = take(&mut app.new.gets.lock().responses);
            for key in &app.routes {
                let visits = by_route
                    .entry(key.clone())
                    .or_insert_with(|| self.router.take_responses(key, true));
                app.old.add_own(visits, &mut old);
                app.new.add_own(visits, &mut new);
            }

            if !old.is_empty() || !new.is_empty() {
                samples.push(Sample { app: id.clone(), release: app.release, old, new });
            }
        }
        samples
    }

    fn set(&self, id: &AppId, rules: &[Rule], comparison: &Comparison) {
        let rules = Vec::from_iter(rules.iter().filter(|rule| rule.protocol.has_requests()));
        let routes = Vec::from_iter(rules.iter().map(|rule| table_key(&rule.key)));

        let mut apps = self.apps.lock();
        let app = apps.entry(id.clone()).or_default();
        if app.release != comparison.release || app.routes != routes {
            let next = Compared { release: comparison.release, routes, ..Compared::default() };
            self.end([std::mem::replace(app, next)]);
            for key in &app.routes {
                self.router.take_responses(key, true);
            }
        }

        self.set_backends(&mut app.old, &comparison.old, &rules);
        self.set_backends(&mut app.new, &comparison.new, &rules);
    }

    /// Aims the `GET`s of a release at its backends in the first route that has any.
    fn set_backends(&self, release: &mut Release, backends: &BTreeSet<String>, rules: &[&Rule]) {
        release.backends.clone_from(backends);
        let mut by_rule = rules.iter().map(|rule| {
            let own = rule.backends.iter().filter(|backend| backends.contains(*backend));
            Vec::from_iter(own.map(|backend| (table_key(&rule.key), backend.clone())))
        });
        let Some(targets) = by_rule.find(|targets| !targets.is_empty()) else {
            release.sender = None;
            return;
        };

        release.gets.lock().targets = targets;
        if release.sender.is_none() {
            let gets = Arc::clone(&release.gets);
            let sending = send_gets(self.router.clone(), gets, Arc::clone(&self.first_response));
            release.sender = Some(AbortOnDropHandle::new(tokio::spawn(sending)));
        }
    }

    /// Stops counting. The next samples resume that for the other apps of a shared route.
    fn end(&self, apps: impl IntoIterator<Item = Compared>) {
        for key in apps.into_iter().flat_map(|app| app.routes) {
            self.router.take_responses(&key, false);
        }
    }
}

impl Release {
    /// Adds those `visits` to `responses` that have reached this release.
    fn add_own(&self, visits: &[(ResponseKind, u64)], responses: &mut Responses) {
        for (ResponseKind { backend, path, status }, count) in visits {
            if self.backends.contains(backend.as_str()) {
                responses.add_visits(*path, status.as_u16(), *count);
            }
        }
    }
}

async fn send_gets(router: Router, gets: Arc<Mutex<Gets>>, first_response: Arc<Notify>) {
    for turn in 0..usize::MAX {
        let target = gets.lock().target(turn);
        if let Some((key, backend)) = target
            && let Some(status) = router.test(&key, &backend).await
        {
            gets.lock().record(status.as_u16());
        }

        if turn == 0 {
            first_response.notify_one();
        }
        sleep(GET_PAUSE).await;
    }
}

impl Gets {
    fn target(&self, turn: usize) -> Option<(RouteKey, String)> {
        self.targets.get(turn.checked_rem(self.targets.len())?).cloned()
    }

    fn record(&mut self, status: u16) {
        if self.responses.gets.len() == UNREPORTED_GETS_MAX {
            self.responses.gets.remove(0);
        }
        self.responses.add_get(status);
    }
}
