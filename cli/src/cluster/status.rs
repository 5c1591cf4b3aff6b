//! `mezzo status`: the health of the cluster on one screen, as far as the caller may see it.
//!
//! `mezzo-health` has the checks that the app scheduler runs too. The modules here call the
//! schedulers, and count tasks, apps and services by the states that other commands show.

mod cluster;
mod schedulers;

use mezzo_health::secrets::{self, MissingVersions};
use mezzo_health::{
    Conditions, Level, Owner, agents, backups, masters, memory, now_seconds, releases,
    service_backups, tunnel, volumes,
};
use mezzo_sdk::OperatorError;

use crate::arguments::Global;
use crate::output::failure::Failure;
use crate::output::findings::{self, ReportFailure};

/// Prints the report, and returns the exit code.
pub(crate) async fn status(global: &Global) -> Result<u8, Failure> {
    let master = global.connect().await?;
    let (masters, agents, frameworks, tasks) =
        tokio::try_join!(master.masters(), master.agents(), master.frameworks(), master.tasks())?;
    let conditions = Conditions::new(&agents);

    let (metrics, key, apps, https, targets, services, listed, mut volumes) = tokio::join!(
        master.metrics(),
        secrets::fetch(&master),
        schedulers::apps(global, &frameworks),
        schedulers::certificates(global, &frameworks),
        schedulers::targets(global, &frameworks),
        schedulers::services(global, &frameworks),
        schedulers::volumes(global, &frameworks),
        volumes::Usage::fetch(&master, &agents, &conditions, volumes::AGENT_TIMEOUT, |_, _| ()),
    );
    let metrics = match metrics {
        // A user who may not read the metrics still gets the rest of the report.
        Err(OperatorError::Refused { code: 403, .. }) => Vec::new(),
        metrics => metrics?,
    };
    let key = match key {
        Ok((status, unreadable)) => {
            secrets::finding(status, unreadable, !services.items.is_empty())
        }
        Err(OperatorError::Refused { code: 401 | 403, .. }) => {
            secrets::CHECK.skipped("you may not use the secret store")
        }
        Err(error) => {
            secrets::CHECK.failed(Level::Warning, &Failure::of(&error), "see the leader's log")
        }
    };
    let definitions = Vec::from_iter(apps.items.iter().map(|status| &status.app));

    let mut findings = vec![masters::finding(&masters)];
    if !metrics.is_empty() {
        findings.push(masters::storage(&metrics));
    }
    findings.extend(agents::findings(&agents, &conditions));
    findings.extend(memory::findings(&master, &agents, &conditions).await);
    findings.extend(tunnel::findings(&master).await);
    findings.extend(releases::finding(&masters, &agents));
    findings.extend([
        cluster::resources(&agents, &conditions),
        cluster::frameworks(&frameworks),
        cluster::tasks(&tasks, &frameworks, &conditions),
        apps.finding,
        services.finding,
        key,
    ]);
    findings.extend(schedulers::stayed_apps(&apps.items));
    findings.extend(schedulers::tasks_before_mounts(&apps.items));
    findings.extend(schedulers::routing(global, &frameworks, &apps.items).await);
    findings.extend(schedulers::failing_routes(&apps.items));
    findings.extend(https);
    findings.extend(targets);
    findings.extend(MissingVersions::of_apps(&master, &definitions).await.first_finding());
    findings.extend(secrets::outdated_reference(&master, &definitions).await);
    if !services.items.is_empty() {
        findings.extend(schedulers::service_secrets(global, &master).await);
    }
    findings.extend(schedulers::images(global, &frameworks).await);
    findings.extend(schedulers::unkept_volumes(global, &definitions).await);
    findings.extend(schedulers::backups(global, &listed).await);
    findings.extend(service_backups::findings(&services.items, now_seconds()));
    findings.extend(backups::unmanaged_data(&definitions));
    volumes.set_projects(listed);
    findings.extend(volumes.findings(|volume| {
        Owner::find(
            volume,
            |id| definitions.iter().copied().find(|app| app.id == *id),
            &services.items,
        )
    }));
    findings.extend(masters::certificate(&metrics));
    findings.extend(schedulers::masters_backup(global, &frameworks).await);

    findings::print(global.output, &findings)
}
