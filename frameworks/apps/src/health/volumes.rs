//! Surveys the persistent volumes of apps and services.

use std::time::Duration;

use mezzo_health::volumes::{Usage, Volume};
use mezzo_health::{Conditions, Owner, Survey};
use mezzo_services_core::api::ServiceStatus;

use super::{Checks, Pace, fetch};
use crate::leader::{Handle, State};
use crate::server::Node;
use crate::service_scheduler::ServiceScheduler;

/// Time for all agents together. It allows 5,000 agents more than a second each.
const TIME_LIMIT: Duration = Duration::from_secs(120);

pub(super) struct VolumeChecks;

impl Checks for VolumeChecks {
    async fn survey(&mut self, node: &Node, leader: &Handle, pace: &mut Pace) -> Option<Survey> {
        let master = &leader.master;
        let agents = fetch(master.agents()).await?;
        let usage = Usage::fetch(master, &agents, &Conditions::new(&agents), TIME_LIMIT).await;
        *pace = Pace { listed_agents: agents.agents.len(), called_agents: usage.called_agents() };

        let mut services: Option<Vec<ServiceStatus>> = None;
        if usage.full().any(|volume| volume.app_id().is_none())
            && let Some(Some(scheduler)) =
                fetch(ServiceScheduler::find(&node.replica, master)).await
        {
            services = fetch(scheduler.get("/v1/services")).await;
        }
        fetch(leader.read(move |state| judge(state, &usage, services.as_deref()))).await
    }
}

/// `services` is `None` if their scheduler has not listed them.
fn judge(state: &State, usage: &Usage, services: Option<&[ServiceStatus]>) -> Survey {
    let find_owner = |volume: &Volume| {
        let services = if volume.app_id().is_some() { &[] } else { services? };
        Some(Owner::find(volume, |id| state.core.catalog().app(id).map(AsRef::as_ref), services))
    };
    usage.survey(find_owner, state.core.journal())
}
