//! Asks the schedulers what a call to a master or an agent would do to their apps and services.

use futures::future::join_all;
use hyper::{Method, Uri};
use mezzo_access::SchedulerKind;
use mezzo_apps_model::api::PREFIX;
use mezzo_harms::{Action, Harm, HarmKind, Impact};
use mezzo_sdk::Master;
use mezzo_sdk::v1::FrameworkInfo;
use serde_json::json;

use super::scheduler::Client;
use crate::arguments::Global;
use crate::output::failure::Failure;
use crate::output::findings::in_time;

pub(crate) struct Schedulers<'a> {
    global: &'a Global,
    master: &'a Master,
    /// The value of `--scheduler`.
    apps_url: Option<Uri>,
}

impl<'a> Schedulers<'a> {
    pub(crate) fn new(global: &'a Global, master: &'a Master) -> Self {
        Schedulers { global, master, apps_url: None }
    }

    pub(crate) fn with_apps_at(self, apps_url: Option<Uri>) -> Self {
        Schedulers { apps_url, ..self }
    }

    /// Fails unless the user accepts the harms of `action`.
    pub(crate) async fn confirm(&self, action: &Action, force: bool) -> Result<(), Failure> {
        while self.global.consent.obtain(&self.impact(action).await?.harms, force).await? {}
        Ok(())
    }

    /// Joins the schedulers' answers. A scheduler that does not answer is a harm.
    pub(crate) async fn impact(&self, action: &Action) -> Result<Impact, Failure> {
        let frameworks = self.master.frameworks().await?.frameworks;
        // A scheduler that is only disconnected still has its apps or services.
        let kinds = [SchedulerKind::APPS, SchedulerKind::SERVICES].into_iter().filter(|kind| {
            self.url_of(kind).is_some()
                || frameworks.iter().any(|known| concerns(action, kind, &known.framework_info))
        });

        let mut all = Impact::default();
        for impact in join_all(kinds.map(|kind| self.ask(kind, action))).await {
            all.harms.extend(impact.harms);
            all.stopped.extend(impact.stopped);
            all.volumes.extend(impact.volumes);
            if let Some(reason) = impact.refusal {
                return Err(Failure::new(reason));
            }
        }
        Ok(all)
    }

    async fn ask(&self, kind: &'static SchedulerKind, action: &Action) -> Impact {
        let prefix = if kind.name == SchedulerKind::APPS.name { PREFIX } else { "/v1" };
        let request = async {
            let client = Client::new(self.global, kind, self.url_of(kind)).await?;
            Ok(client.call(Method::POST, &format!("{prefix}/impact"), Some(json!(action))).await?)
        };

        in_time(&format!("the {kind}"), request).await.unwrap_or_else(|failure| {
            let message = format!("the {kind} cannot report the harms of this command");
            let mut harm = Harm::new(HarmKind::Unchecked, kind, message);
            if matches!(action, Action::RemoveSecret { .. } | Action::RemoveBackupStorage { .. }) {
                harm = harm.implied_by_force();
            } else if matches!(action, Action::KillTask { .. }) {
                // A kill may be the remedy for a cluster in trouble.
                harm = harm.requested_if(true);
            }
            Impact { harms: vec![harm.remedy(failure.without_hint())], ..Impact::default() }
        })
    }

    fn url_of(&self, kind: &SchedulerKind) -> Option<Uri> {
        if kind.name == SchedulerKind::APPS.name { self.apps_url.clone() } else { None }
    }
}

/// Returns whether `framework` is a scheduler of `kind` that can have an answer.
fn concerns(action: &Action, kind: &SchedulerKind, framework: &FrameworkInfo) -> bool {
    let is_apps = kind.name == SchedulerKind::APPS.name;
    let is_asked = match action {
        Action::RemoveFramework { framework_id } => {
            framework.id.as_ref().is_some_and(|id| id.value == *framework_id)
        }
        Action::KillTask { framework_id, .. } => {
            is_apps && framework.id.as_ref().is_some_and(|id| id.value == *framework_id)
        }
        Action::RemoveService { .. } => is_apps,
        Action::RemoveBackupStorage { .. } => !is_apps,
        _ => true,
    };
    is_asked && framework.name == kind.name
}
