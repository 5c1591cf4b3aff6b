//! `mezzo status`: the health of the cluster on one screen, as far as the caller may see it.
//!
//! - `agents`: the states of agents, held spares and blocked ports.
//! - `cluster`: masters, resources, frameworks and tasks.
//! - `https`: the certificates of routes.
//! - `problems`: broken networks, nearly full disks and unprotected ports of agents.
//! - `releases`: masters and agents that an upgrade has not reached.
//! - `routers`: silent routers, and failed routes.
//! - `schedulers`: apps and services.
//! - `secrets`: the masters' key, and secrets that apps or services miss.
//! - `tally`: counts by state, whose length does not depend on the size of the cluster.
//! - `tunnel`: broken paths between agents.
//! - `volumes`, `volume_owner`: persistent volumes that are almost full, and their apps and
//!   services.

mod agents;
mod cluster;
mod https;
mod problems;
mod releases;
mod routers;
mod schedulers;
mod secrets;
mod tally;
mod tunnel;
mod volume_owner;
mod volumes;

use mezzo_sdk::OperatorError;

use self::volume_owner::Owner;
use crate::arguments::Global;
use crate::client::conditions::Conditions;
use crate::output::failure::Failure;
use crate::output::findings;

/// Prints the report, and returns the exit code.
pub(crate) async fn status(global: &Global) -> Result<u8, Failure> {
    let master = global.connect().await?;
    let (masters, agents, frameworks, tasks) =
        tokio::try_join!(master.masters(), master.agents(), master.frameworks(), master.tasks())?;
    let conditions = Conditions::new(&agents);

    let (metrics, key, apps, https, services, volumes) = tokio::join!(
        master.metrics(),
        secrets::fetch(&master),
        schedulers::apps(global, &frameworks),
        https::finding(global, &frameworks),
        schedulers::services(global, &frameworks),
        volumes::Usage::fetch(&master, &agents, &conditions),
    );
    let metrics = match metrics {
        // A user who may not read the metrics still gets the rest of the report.
        Err(OperatorError::Refused { code: 403, .. }) => Vec::new(),
        metrics => metrics?,
    };

    let mut findings = vec![cluster::masters(&masters), cluster::storage(&metrics)];
    findings.extend(agents::findings(&agents, &conditions));
    findings.extend(tunnel::findings(&master).await);
    findings.extend(releases::finding(&masters, &agents));
    findings.extend([
        cluster::resources(&agents, &conditions),
        cluster::frameworks(&frameworks),
        cluster::tasks(&tasks, &frameworks, &conditions),
        apps.finding,
        services.finding,
        secrets::finding(key, !services.items.is_empty()),
    ]);
    findings.extend(schedulers::stayed_apps(&apps.items));
    findings.extend(routers::finding(global, &frameworks, &apps.items).await);
    findings.extend(https);
    findings.extend(secrets::missing_version(&master, &apps.items).await);
    if !services.items.is_empty() {
        findings.extend(secrets::missing_version_of_service(global, &master).await);
    }
    findings.extend(volumes.findings(|volume| Owner::find(volume, &apps.items, &services.items)));
    findings.extend(cluster::certificate(&metrics));

    findings::print(global.output, &findings)
}
