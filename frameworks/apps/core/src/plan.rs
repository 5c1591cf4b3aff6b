//! Plans: the new definitions of a change, and the order in which the apps adopt them.

mod carry_over;
mod images;
mod release;
mod removal;
mod secrets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_harms::{Confirmation, Harm};
use serde::{Deserialize, Serialize};

pub(crate) use carry_over::{CarriedService, CarryOver};
pub(crate) use images::MissingImage;
pub use images::{FoundImage, FoundImages, ImageQuery, ImageQuestion};
pub(crate) use release::{Reaction, ReleasePlan};
pub(crate) use removal::Removal;
pub(crate) use secrets::SecretRule;
pub use secrets::{FoundSecrets, SecretQuery};

use crate::{DeploymentId, Error, InstanceId, VolumeRecord, tenant};

/// Releases of other apps, by their `lastConfigChangeAt`. `None` stands for the end of a removed
/// app.
pub(crate) type Awaited = BTreeMap<PathId, Option<Timestamp>>;

/// New definitions by id. `None` removes an app.
pub(crate) type NewApps<'a> = BTreeMap<&'a PathId, Option<&'a App>>;

/// A validated change.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// All zeros until the plan is deployed.
    pub id: DeploymentId,
    /// The version of the new definitions.
    pub version: Timestamp,
    /// The apps that change.
    pub apps: BTreeMap<PathId, Transition>,
    /// The groups that are created or removed, or whose settings change.
    pub groups: BTreeMap<PathId, GroupTransition>,
    /// The actions in the order that Marathon reports. The apps follow only their own conditions.
    pub steps: Vec<Vec<Action>>,
    /// Sentences for the author of the change. They are not stored.
    pub warnings: Vec<String>,
    /// True for a request through `/mezzo/v1`. Its changes of settings join the running deployments
    /// of their apps, and only a release that is making progress locks an app.
    pub is_native: bool,
    /// See [`Request::must_start`](crate::Request::must_start).
    pub(crate) must_start: bool,
    /// The tags that must be resolved. Unless this is empty, the change must be planned again.
    pub image_query: ImageQuery,
    /// See [`check_images`](Self::check_images).
    pub(crate) missing_image: Option<MissingImage>,
    /// The effects that the author must confirm. The shell adds the harms that only it can know.
    pub harms: Vec<Harm>,
    pub(crate) confirmation: Confirmation,
    /// Set for a [`Change::Remove`](crate::Change::Remove).
    pub(crate) removal: Option<Removal>,
    /// `None` if the plan only continues an earlier change.
    pub(crate) release: Option<Arc<ReleasePlan>>,
    /// The requested definitions that use secrets, including unchanged definitions.
    pub(crate) secret_rules: Vec<(Arc<App>, SecretRule)>,
    /// The deployment that this plan rolls back.
    pub(crate) reverts: Option<DeploymentId>,
    /// True if a user has asked to delete the removed apps with their data. Otherwise their volumes
    /// are kept.
    pub(crate) destroys_volumes: bool,
    /// The instances that the user has chosen for scaling down.
    pub(crate) victims: Vec<InstanceId>,
    pub(crate) carry_over: CarryOver,
}

/// The definitions of an app before and after a change; `None` if the app does not exist.
#[derive(Clone, Debug, Default)]
pub struct Transition {
    pub old: Option<Arc<App>>,
    pub new: Option<Arc<App>>,
    /// The last definition that worked. It differs from `old` if the deployment of `old` did not
    /// succeed.
    pub(crate) stable: Option<Arc<App>>,
    /// In a rollback, the version to which `new` returns.
    pub(crate) restores: Option<Timestamp>,
    /// The releases that a new release waits for. The workload stores them.
    pub(crate) after: Awaited,
    /// True if the app or job runs again, because a dependency or a volume has changed.
    pub(crate) repeats: bool,
    /// True if a new release is judged by its responses. Requests to `/v2` are exempt.
    pub(crate) checks_responses: bool,
}

/// The settings that a group applies to all apps below it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GroupSettings {
    /// Apps and groups that are deployed first.
    pub dependencies: BTreeSet<PathId>,
    /// True if the apps must use the name of this top-level group as their role.
    pub enforce_role: bool,
}

/// The settings of a group before and after a change; `None` if the group does not exist.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupTransition {
    pub old: Option<GroupSettings>,
    pub new: Option<GroupSettings>,
}

/// The work of a step on one app.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Action {
    pub kind: ActionKind,
    pub app: PathId,
}

/// The kind of an [`Action`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ActionKind {
    Stop,
    /// Has no effect. As in Marathon, a later `Scale` starts the instances of a new app.
    Start,
    Scale,
    Restart,
}

impl ActionKind {
    /// Returns Marathon's name of the action.
    pub fn name(self) -> &'static str {
        match self {
            ActionKind::Stop => "StopApplication",
            ActionKind::Start => "StartApplication",
            ActionKind::Scale => "ScaleApplication",
            ActionKind::Restart => "RestartApplication",
        }
    }
}

impl Plan {
    /// Returns a plan that changes no definition, and only follows the instances of `app` on their
    /// way to it.
    pub(crate) fn follow(app: &Arc<App>, version: Timestamp) -> Plan {
        let old = Some(app.clone());
        let new = Some(app.clone());
        Plan {
            version,
            apps: [(app.id.clone(), Transition { old, new, ..Transition::default() })].into(),
            steps: vec![vec![Action { kind: ActionKind::Restart, app: app.id.clone() }]],
            ..Plan::default()
        }
    }

    /// Refuses a plan that gives an app a built image which no agent can serve. The error shows
    /// whether an image exists, so call this only after the plan is authorized.
    pub fn check_images(&self) -> Result<(), Error> {
        self.missing_image.as_ref().map_or(Ok(()), |missing| Err(missing.refusal()))
    }

    /// Returns the gangs that are new, or get other tasks or another size.
    pub fn changed_gangs(&self) -> impl Iterator<Item = &App> {
        self.apps.values().filter_map(|transition| {
            let new = transition.new.as_deref()?;
            let old_size = transition.old.as_deref().and_then(App::gang).map(|gang| gang.size);
            let is_resized = old_size != Some(new.gang()?.size);
            (is_resized || !transition.keeps_release()).then_some(new)
        })
    }

    /// Returns the part of the plan that concerns the selected apps.
    pub(crate) fn only(&self, is_selected: impl Fn(&PathId) -> bool) -> Plan {
        let mut plan = self.clone();
        plan.apps.retain(|id, _| is_selected(id));
        for step in &mut plan.steps {
            step.retain(|action| plan.apps.contains_key(&action.app));
        }
        plan.steps.retain(|step| !step.is_empty());
        plan
    }

    /// Returns whether the plan ends the running deployment of an app.
    pub fn displaces(&self, id: &PathId) -> bool {
        self.apps.get(id).is_some_and(|transition| !self.is_native || !transition.keeps_release())
    }

    pub(crate) fn new_apps(&self) -> NewApps<'_> {
        self.apps.iter().map(|(id, transition)| (id, transition.new.as_deref())).collect()
    }

    /// Returns whether the plan changes no app, no group and no volume.
    pub fn is_empty(&self) -> bool {
        self.apps.is_empty()
            && self.groups.is_empty()
            && self.carry_over.volumes.is_empty()
            && self.deleted_volumes().is_empty()
            && self.numbered_release().is_none()
    }

    /// Returns the volumes of projects that the plan deletes.
    pub fn deleted_volumes(&self) -> &[VolumeRecord] {
        self.removal.as_ref().map_or(&[], |removal| &removal.deleted)
    }

    /// Returns the apps that are removed when the release has succeeded.
    pub fn pruned(&self) -> impl Iterator<Item = &PathId> {
        self.release.iter().flat_map(|release| &release.pruned)
    }

    /// Returns the apps of a file or a return, including the unchanged and the pruned apps.
    pub fn named(&self) -> impl Iterator<Item = &PathId> {
        self.release.iter().flat_map(|release| &release.named).chain(self.pruned())
    }

    /// Returns the apps of a return that neither stay nor leave.
    pub fn returning(&self) -> impl Iterator<Item = &PathId> {
        let named = self
            .release
            .iter()
            .flat_map(|release| release.named.iter().filter(|id| !release.stayed.contains_key(id)));
        named.filter(|id| self.apps.get(id).is_none_or(|app| app.new.is_some()))
    }

    /// Returns the previous version of each app of which only the settings change.
    pub fn replaced_settings(&self) -> BTreeMap<PathId, Timestamp> {
        let mut versions = BTreeMap::new();
        for (id, transition) in &self.apps {
            if let Transition { old: Some(old), new: Some(new), .. } = transition
                && transition.keeps_release()
                && !new.same_definition(old)
            {
                versions.insert(id.clone(), old.version);
            }
        }
        versions
    }

    /// Returns the release, unless the plan changes only settings.
    pub(crate) fn numbered_release(&self) -> Option<&ReleasePlan> {
        let release = self.release.as_deref()?;
        // A return may consist only of addresses.
        let is_return = release.returns_to.is_some() && !self.apps.is_empty();
        let has_release = self.apps.values().any(Transition::is_numbered);
        (has_release || is_return || release.changes_pruning).then_some(release)
    }

    /// Returns whether the plan may have requested the deletion of volumes. Unlike
    /// `destroys_volumes`, the answer survives a failover.
    pub(crate) fn may_destroy_volumes(&self) -> bool {
        !self.is_rollback()
    }

    /// Returns the root group for a plan that changes the apps of several tenants.
    pub(crate) fn tenant(&self) -> PathId {
        let mut tenants = self.apps.keys().map(tenant::of_app);
        let first = tenants.next().or_else(|| self.groups.keys().next().map(tenant::of_group));
        let first = first.unwrap_or_default();
        if tenants.all(|tenant| tenant == first) { first } else { PathId::root() }
    }

    /// Returns whether the plan undoes a running deployment, which needs no force.
    pub fn is_rollback(&self) -> bool {
        self.reverts.is_some()
    }
}

impl Transition {
    /// Returns whether only settings change.
    pub fn keeps_release(&self) -> bool {
        self.old.as_deref().map(App::config_version) == self.release()
    }

    /// Returns whether the change belongs in the history of the app's project.
    pub(crate) fn is_numbered(&self) -> bool {
        !self.keeps_release() && self.old.iter().chain(&self.new).any(|app| app.one_off().is_none())
    }

    /// Returns the `lastConfigChangeAt` of the new definition.
    pub fn release(&self) -> Option<Timestamp> {
        self.new.as_deref().map(App::config_version)
    }

    /// Returns the versions of `old`, `new` and `stable`.
    pub(crate) fn versions(&self) -> [Option<Timestamp>; 3] {
        [&self.old, &self.new, &self.stable].map(|app| app.as_ref().map(|app| app.version))
    }
}
