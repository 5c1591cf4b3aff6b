//! The requests with which one apply checks and deploys its definitions.

use std::collections::BTreeSet;

use mezzo_apps_compose::{ServiceDefinition, Translation};
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{Apply, PREFIX, PlanSummary};
use mezzo_harms::HarmKind;

use crate::app::client::{Client, RequestError};
use crate::app::defaults::Defaults;
use crate::output::failure::Failure;

pub(super) struct Requests<'a> {
    pub(super) client: &'a Client,
    /// The fields that all requests share.
    pub(super) template: Apply,
    /// The apps to remove once the whole file is deployed.
    pub(super) remove: BTreeSet<PathId>,
    /// True if the dry run accepts services that would wait for room.
    pub(super) accepts_wait: bool,
}

impl Requests<'_> {
    /// Returns the request that changes only these services.
    pub(super) fn part(&self, definitions: &[ServiceDefinition]) -> Apply {
        let services = definitions.iter().map(|service| service.json().clone());
        let definition = Defaults::of(&self.client.global).complete(services.collect());
        Apply { definition, ..self.template.clone() }
    }

    /// Returns the request for the whole file.
    pub(super) fn whole(&self, translation: &Translation) -> Apply {
        Apply { remove: self.remove.clone(), ..self.part(&translation.definitions) }
    }

    /// Has the user accept harms early, before the command builds images or stores secrets.
    pub(super) async fn confirm(
        &self,
        plan: &PlanSummary,
        kinds: &[HarmKind],
    ) -> Result<(), Failure> {
        if !self.template.dry_run {
            let harms = plan.harms.iter().filter(|harm| kinds.contains(&harm.kind)).cloned();
            self.client.global.consent.obtain(&Vec::from_iter(harms), self.template.force).await?;
        }
        Ok(())
    }

    /// Sends a dry run, and fails with the errors of both the file and the scheduler.
    pub(super) async fn check(
        &self,
        translation: &mut Translation,
    ) -> Result<PlanSummary, Failure> {
        let request = Apply {
            dry_run: true,
            force: self.accepts_wait,
            // The definitions of an invalid file have placeholders, which could never start.
            must_start: translation.messages.errors.is_empty(),
            ..self.whole(translation)
        };

        let outcome = self.client.submit(&format!("{PREFIX}/apply"), request).await;
        if let Err(RequestError::Refused(_, refusal)) = &outcome {
            for detail in &refusal.details {
                translation.add_error(detail);
            }
        }
        if translation.messages.errors.is_empty() {
            return Ok(outcome?);
        }

        let failure = invalid_file(translation);
        if self.client.network(&PathId::root()).await.is_ok_and(|network| !network.enabled) {
            return Err(failure.hint(
                "Compose files need images and the cluster network; `mezzo dev` has both only as root",
            ));
        }
        Err(failure)
    }
}

pub(super) fn invalid_file(translation: &Translation) -> Failure {
    let errors = translation.messages.error_lines().join("\n  ");
    Failure::new(format!("could not apply the file, so nothing was changed\n  {errors}"))
}
