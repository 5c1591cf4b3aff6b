//! Surveys everything but routes, volumes and services. No check lists tasks or calls an agent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use mezzo_apps_model::routing::RouterStatus;
use mezzo_apps_model::{App, PathId, subject_of};
use mezzo_health::https::Certificate;
use mezzo_health::machines::{self, Machines};
use mezzo_health::routers::{self, Routers};
use mezzo_health::secrets::{self, MissingVersions};
use mezzo_health::{Facts, Survey, tunnel};
use mezzo_router_protocol::BrokenPath;
use mezzo_sdk::v1::master::response::GetAgents;
use tokio::time::timeout;

use super::{CheckGroup, Pace, REQUEST_TIMEOUT, fetch};
use crate::leader::{Handle, State};
use crate::routers::LISTED_MAX;
use crate::server::Node;
use crate::view::RouteView;

pub(super) struct ClusterChecks {
    term_start: Instant,
    /// The latest list of the machines that have joined with a router.
    joined_routers: Option<Vec<String>>,
}

impl CheckGroup for ClusterChecks {
    async fn survey(&mut self, node: &Node, leader: &Handle, pace: &mut Pace) -> Option<Survey> {
        let master = &leader.master;
        let directory = fetch(leader.read(|state| Arc::clone(&state.directory))).await?;
        let list = fetch(directory.refresh(master)).await?;
        let agents = &list.answer;
        pace.listed_agents = agents.agents.len();
        if fetch(leader.read(State::has_agent_news)).await? {
            leader.start_round();
        }

        let members = fetch(master.masters()).await?;
        let drained = update_drained(leader, agents).await?;
        let statuses = fetch(leader.read(router_statuses)).await?;
        let apps = fetch(leader.read(apps_with_secrets)).await?;

        let certificates = fetch(leader.read(certificates)).await?;
        let metrics = fetch(master.metrics()).await;
        let broken_paths = fetch(tunnel::fetch(master)).await;
        let expected = match &statuses {
            Some(statuses) => self.expected_routers(node, statuses).await,
            None => Some(Vec::new()),
        };
        let targets = fetch(leader.read(|state| state.notifier.statuses(|_| true))).await?;
        let images = fetch(leader.read(State::image_report)).await?;

        let backups = leader.read(|state| {
            let now = state.now();
            (state.core.set_backups(now, &PathId::root()), state.masters_backup.get().cloned(), now)
        });
        let (sets, masters_backup, now) = fetch(backups).await?;

        let secret_key = fetch(secrets::fetch(master)).await;
        let apps = Vec::from_iter(apps.iter().map(AsRef::as_ref));
        let app_secrets = timeout(REQUEST_TIMEOUT, MissingVersions::of_apps(master, &apps)).await;

        let listed = statuses.as_deref().unwrap_or_default();
        Some(Survey::of(&Facts {
            now: now.into(),
            machines: Some(Machines { masters: &members, agents, drained: &drained }),
            metrics: metrics.as_deref(),
            broken_paths: broken_paths.as_deref(),
            secret_key: secret_key.as_ref(),
            app_secrets: app_secrets.as_ref().ok(),
            routers: Some(Routers { listed, expected: expected.as_deref() }),
            certificates: Some(&certificates),
            targets: Some(&targets),
            images: Some(&images),
            backups: Some(&sets),
            masters_backup: Some(masters_backup.as_ref()),
            ..Facts::default()
        }))
    }
}

impl ClusterChecks {
    pub(super) fn new() -> Self {
        ClusterChecks { term_start: Instant::now(), joined_routers: None }
    }

    /// Returns the names of the routers that should report, if they are known.
    async fn expected_routers(
        &mut self,
        node: &Node,
        listed: &[RouterStatus],
    ) -> Option<Vec<String>> {
        let replica = &node.replica;
        let listing = async {
            let client =
                mezzo_enrollment::Client::new(replica.identity.clone(), &replica.flags.master)?;
            routers::joined(&client).await
        };
        if replica.identity.is_encrypted()
            && let Some(names) = fetch(listing).await
        {
            self.joined_routers = Some(names);
        }

        // A cluster that was set up by hand has no list of members. A router counts as removed once
        // the previous leader would have forgotten it too.
        if self.joined_routers.is_none() && self.term_start.elapsed() > LISTED_MAX {
            return Some(listed.iter().map(|status| status.router.name.clone()).collect());
        }
        self.joined_routers.clone()
    }
}

/// Returns the ids of the drained agents, and stores them if they have changed.
async fn update_drained(leader: &Handle, agents: &GetAgents) -> Option<BTreeSet<String>> {
    let before = fetch(leader.read(|state| state.drained_agents.ids().clone())).await?;
    let drained = machines::drained_agents(agents, &before);
    if drained != before {
        let ids = drained.clone();
        fetch(leader.in_round(|state| state.drained_agents.set(ids))).await?;
    }
    Some(drained)
}

/// Returns `None` if no app has a route.
fn router_statuses(state: &State) -> Option<Vec<RouterStatus>> {
    state.core.catalog().all_routes().next()?;

    // Routers name a machine by its address, but the master by its host name.
    let mut statuses = RouteView::new(state).routers;
    for path in statuses.iter_mut().flat_map(|status| &mut status.broken_paths) {
        if let Some(name) = host_name(state, path) {
            path.host = name;
        }
    }
    Some(statuses)
}

fn host_name(state: &State, path: &BrokenPath) -> Option<String> {
    let ip = path.host.parse().ok()?;
    let mut instances = state.core.instances(&path.app.to_string().parse().ok()?);
    Some(instances.find(|instance| instance.agent.ip == Some(ip))?.agent.hostname.clone())
}

fn certificates(state: &State) -> Vec<Certificate> {
    let routes = state.core.catalog().all_routes().filter(|(_, route)| route.protocol.uses_tls());
    let apps = BTreeMap::from_iter(routes.map(|(app, route)| (&route.host, &**app)));

    let statuses = state.certificates.statuses(state.now().into(), |_| true);
    let certificates = statuses.into_iter().map(|status| {
        let owner = apps.get(&status.host).copied().map(subject_of);
        Certificate { status, owner }
    });
    certificates.collect()
}

fn apps_with_secrets(state: &State) -> Vec<Arc<App>> {
    let apps = state.core.catalog().apps(&PathId::default());
    apps.filter(|app| !app.secret_versions.is_empty()).cloned().collect()
}
