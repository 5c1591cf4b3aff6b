//! `mezzo status`: the health of the cluster on one screen, as far as the caller may see it.
//!
//! `mezzo-health` has the checks. The modules here read their facts, and count tasks, apps and
//! services by the states that other commands show.

mod cluster;
mod scheduler_facts;
mod schedulers;

use std::collections::BTreeSet;

use mezzo_health::machines::Machines;
use mezzo_health::routes::RouteHealth;
use mezzo_health::secrets::{self, MissingVersions, SecretKey};
use mezzo_health::volumes::{self, Usage, Volume, Volumes};
use mezzo_health::{Conditions, Facts, Finding, Level, Owner, memory, tunnel};
use mezzo_sdk::{Master, OperatorError};

use self::scheduler_facts::SchedulerFacts;
use crate::app::now;
use crate::arguments::Global;
use crate::output::failure::Failure;
use crate::output::findings::{self, ReportFailure};

/// Prints the report, and returns the exit code.
pub(crate) async fn status(global: &Global) -> Result<u8, Failure> {
    let master = global.connect().await?;
    let (masters, agents, frameworks, tasks) =
        tokio::try_join!(master.masters(), master.agents(), master.frameworks(), master.tasks())?;
    let conditions = Conditions::new(&agents);

    let (metrics, secret_key, broken_paths, short_agents, apps, services, listed, mut usage) = tokio::join!(
        master.metrics(),
        secret_key(&master),
        tunnel::fetch(&master),
        memory::fetch(&master, &agents, &conditions),
        schedulers::apps(global, &frameworks),
        schedulers::services(global, &frameworks),
        scheduler_facts::volumes(global, &frameworks),
        Usage::fetch(&master, &agents, &conditions, volumes::AGENT_TIMEOUT, |_, _| ()),
    );
    let metrics = match metrics {
        // A user who may not read the metrics still gets the rest of the report.
        Err(OperatorError::Refused { code: 403, .. }) => None,
        metrics => Some(metrics?),
    };

    let definitions = Vec::from_iter(apps.items.iter().map(|status| &status.app));
    let (read, app_secrets, service_secrets, outdated_reference) = tokio::join!(
        SchedulerFacts::read(global, &frameworks, &apps.items, &listed),
        MissingVersions::of_apps(&master, &definitions),
        scheduler_facts::service_secrets(global, &master, &services.items),
        secrets::outdated_reference(&master, &definitions),
    );

    let mut own =
        Vec::from_iter(broken_paths.as_ref().err().map(|it| tunnel::CHECK.skipped(it.to_string())));
    own.extend([
        cluster::resources(&agents, &conditions),
        cluster::frameworks(&frameworks),
        cluster::tasks(&tasks, &frameworks, &conditions),
        apps.finding,
        services.finding,
    ]);
    own.extend(schedulers::stayed_apps(&apps.items));
    own.extend(schedulers::tasks_before_mounts(&apps.items));
    own.extend(secret_key.as_ref().err().cloned());
    own.extend(outdated_reference);
    own.extend(read.failures());

    let failing_routes = Vec::from_iter(apps.items.iter().filter_map(|status| {
        Some((&status.app, RouteHealth::Failing(status.route_warning.clone()?)))
    }));
    usage.set_projects(listed);
    let find_owner = |volume: &Volume| {
        let find_app = |id: &_| definitions.iter().copied().find(|app| app.id == *id);
        Some(Owner::find(volume, find_app, &services.items))
    };

    let facts = Facts {
        now: now(),
        machines: Some(Machines { masters: &masters, agents: &agents, drained: &BTreeSet::new() }),
        metrics: metrics.as_deref(),
        broken_paths: broken_paths.as_deref().ok(),
        secret_key: secret_key.as_ref().ok(),
        app_secrets: Some(&app_secrets),
        service_secrets: service_secrets.as_ref(),
        routes: Some(&failing_routes),
        volumes: Some(Volumes { usage: &usage, find_owner: &find_owner, journal: None }),
        apps: &definitions,
        services: &services.items,
        short_agents: &short_agents,
        own_findings: &own,
        ..read.facts()
    };
    findings::print(global.output, &mezzo_health::findings(&facts))
}

async fn secret_key(master: &Master) -> Result<SecretKey, Finding> {
    secrets::fetch(master).await.map_err(|error| match error {
        OperatorError::Refused { code: 401 | 403, .. } => {
            secrets::CHECK.skipped("you may not use the secret store")
        }
        _ => secrets::CHECK.failed(Level::Warning, &Failure::of(&error), "see the leader's log"),
    })
}
