//! Reads the use of all persistent volumes. The same reading grows the volumes of projects, and
//! finds the volumes that are short of room.

use std::time::Duration;

use mezzo_apps_core::{DiskReading, Input};
use mezzo_apps_model::{PathId, api};
use mezzo_health::volumes::{Usage, Volume, Volumes};
use mezzo_health::{Conditions, Facts, Owner, Survey};
use mezzo_services_core::api::ServiceStatus;

use super::disks::Disks;
use super::{CheckGroup, Pace, fetch};
use crate::leader::{Handle, State, quotas};
use crate::server::Node;
use crate::service_scheduler::ServiceScheduler;

/// Time for all agents together. It allows 5,000 agents more than a second each.
const TIME_LIMIT: Duration = Duration::from_secs(120);

pub(super) struct VolumeChecks;

impl CheckGroup for VolumeChecks {
    async fn survey(&mut self, node: &Node, leader: &Handle, pace: &mut Pace) -> Option<Survey> {
        let master = &leader.master;
        let agents = fetch(master.agents()).await?;
        let conditions = Conditions::new(&agents);
        let mut disks = Disks::new(&agents);
        let reading = Usage::fetch(master, &agents, &conditions, TIME_LIMIT, |agent, volumes| {
            disks.add_volumes(agent, volumes);
        });
        let mut usage = reading.await;
        *pace = Pace { listed_agents: agents.agents.len(), called_agents: usage.called_agents() };

        if fetch(leader.read(|state| state.core.needs_disks())).await? {
            usage.set_projects(grow(leader, disks).await?);
        }

        let mut services: Option<Vec<ServiceStatus>> = None;
        if usage.full().any(|volume| !volume.is_of_app_scheduler())
            && let Some(Some(scheduler)) =
                fetch(ServiceScheduler::find(&node.replica, master)).await
        {
            services = fetch(scheduler.get("/v1/services")).await;
        }
        fetch(leader.read(move |state| judge(state, &usage, services.as_deref()))).await
    }
}

/// Passes the reading to the core, and returns the volumes as the core then lists them.
async fn grow(leader: &Handle, Disks(agents): Disks) -> Option<Vec<api::Volume>> {
    // Without the quotas, the offers still keep to the limits. Only the warning comes later.
    let quotas = fetch(quotas::read(&leader.master)).await.unwrap_or_default();
    let round = leader.in_round(|state| {
        state.core.handle(state.now(), Input::Disks(DiskReading { agents, quotas }));
        state.core.volumes(&PathId::root())
    });
    fetch(round).await
}

/// `services` is `None` if their scheduler has not listed them.
fn judge(state: &State, usage: &Usage, services: Option<&[ServiceStatus]>) -> Survey {
    let find_owner = |volume: &Volume| {
        let services = if volume.app_id().is_some() { &[] } else { services? };
        Some(Owner::find(volume, |id| state.core.catalog().app(id).map(AsRef::as_ref), services))
    };
    let volumes = Volumes { usage, find_owner: &find_owner, journal: Some(state.core.journal()) };
    Survey::of(&Facts { volumes: Some(volumes), ..Facts::default() })
}
