//! Surveys the service scheduler, and the secrets of its services.

use mezzo_health::secrets::MissingVersions;
use mezzo_health::service_scheduler::Presence;
use mezzo_health::{Facts, Survey};
use mezzo_journal::Page;
use tokio::time::timeout;

use super::{CheckGroup, Pace, REQUEST_TIMEOUT, fetch};
use crate::leader::Handle;
use crate::server::Node;
use crate::service_scheduler::{ServiceScheduler, ServiceSchedulerError};

pub(super) struct ServiceChecks;

impl CheckGroup for ServiceChecks {
    async fn survey(&mut self, node: &Node, leader: &Handle, _: &mut Pace) -> Option<Survey> {
        let master = &leader.master;
        let scheduler = match ServiceScheduler::find(&node.replica, master).await {
            Ok(Some(scheduler)) => scheduler,
            Ok(None) => return Some(judge(Presence::Unlisted, None)),
            Err(ServiceSchedulerError::Search(_)) => return Some(judge(Presence::Silent, None)),
            Err(_) => return None,
        };

        // The journal is the only source of the services' problems.
        let probe = timeout(REQUEST_TIMEOUT, scheduler.get::<Page>("/v1/journal?limit=1")).await;
        if !matches!(probe, Ok(Ok(_))) {
            return Some(judge(Presence::Silent, None));
        }

        let Some(secrets) = fetch(scheduler.get("/v1/secrets")).await else {
            return Some(judge(Presence::Answers, None));
        };
        let missing = timeout(REQUEST_TIMEOUT, MissingVersions::of_services(master, secrets)).await;
        Some(judge(Presence::Answers, missing.as_ref().ok()))
    }
}

fn judge(presence: Presence, service_secrets: Option<&MissingVersions>) -> Survey {
    Survey::of(&Facts { service_scheduler: Some(presence), service_secrets, ..Facts::default() })
}
