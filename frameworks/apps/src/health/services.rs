//! Surveys the service scheduler, and the secrets of its services.

use mezzo_health::secrets::MissingVersions;
use mezzo_health::{Survey, service_scheduler};
use mezzo_journal::Page;
use tokio::time::timeout;

use super::{Checks, Pace, REQUEST_TIMEOUT, fetch};
use crate::leader::Handle;
use crate::server::Node;
use crate::service_scheduler::{ServiceScheduler, ServiceSchedulerError};

pub(super) struct ServiceChecks;

impl Checks for ServiceChecks {
    async fn survey(&mut self, node: &Node, leader: &Handle, _: &mut Pace) -> Option<Survey> {
        let master = &leader.master;
        let mut survey = Survey::default();
        let scheduler = match ServiceScheduler::find(&node.replica, master).await {
            Ok(Some(scheduler)) => scheduler,
            Ok(None) => {
                service_scheduler::survey_unlisted(&mut survey);
                return Some(survey);
            }
            Err(ServiceSchedulerError::Search(_)) => {
                service_scheduler::survey(&mut survey, false);
                return Some(survey);
            }
            Err(_) => return None,
        };

        // The journal is the only source of the services' problems.
        let probe = timeout(REQUEST_TIMEOUT, scheduler.get::<Page>("/v1/journal?limit=1")).await;
        let has_answered = matches!(probe, Ok(Ok(_)));
        service_scheduler::survey(&mut survey, has_answered);

        if has_answered
            && let Some(secrets) = fetch(scheduler.get("/v1/secrets")).await
            && let Ok(missing) =
                timeout(REQUEST_TIMEOUT, MissingVersions::of_services(master, secrets)).await
        {
            missing.survey(&mut survey);
        }
        Some(survey)
    }
}
