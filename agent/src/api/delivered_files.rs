//! Finds the volumes whose delivered files have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mezzo_agent_containerizer::disks::VolumeUsage;
use mezzo_agent_containerizer::volumes::Volumes;
use mezzo_permits::Permits;
use mezzo_types::{Resource, top_level_role};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Time after which a team's volumes are listed as unchanged. That loses no data, because each
/// delivery checks the files again.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks the volumes of each top-level role on one thread. A task can block that thread for
/// hours, which must not keep the volumes of other teams from being listed, and so from growing.
#[derive(Clone, Debug)]
pub(super) struct DeliveredFiles {
    storage: Arc<Volumes>,
    threads: Arc<Permits<String>>,
}

impl DeliveredFiles {
    pub(super) fn new(storage: Arc<Volumes>) -> Self {
        DeliveredFiles { storage, threads: Arc::new(Permits::new(1)) }
    }

    /// Returns the indexes of the changed volumes.
    pub(super) async fn changed(&self, volumes: &[VolumeUsage]) -> BTreeSet<usize> {
        let mut by_team = BTreeMap::<String, Vec<_>>::new();
        for (index, volume) in volumes.iter().enumerate() {
            if let Some(resource) = &volume.resource {
                let team = top_level_role(&volume.role).to_owned();
                by_team.entry(team).or_default().push((index, resource.clone()));
            }
        }

        let checks = by_team
            .into_iter()
            .map(|(team, volumes)| timeout(CHECK_TIMEOUT, self.changed_in_team(team, volumes)));
        join_all(checks).await.into_iter().flat_map(Result::unwrap_or_default).collect()
    }

    async fn changed_in_team(&self, team: String, volumes: Vec<(usize, Resource)>) -> Vec<usize> {
        let permit = self.threads.acquire(team, 1).await;
        let storage = Arc::clone(&self.storage);
        let check = spawn_blocking(move || {
            let _permit = permit;
            let changed = volumes.iter().filter(|(_, volume)| storage.has_changed_files(volume));
            changed.map(|(index, _)| *index).collect()
        });
        check.await.unwrap_or_default()
    }
}
