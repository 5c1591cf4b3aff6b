//! The `VOLUME`s that nothing keeps: `/mezzo/v1/unkept-volumes`, and the harm of ending their
//! tasks. Only an agent knows the `VOLUME`s of an app that lacks `mezzo.imageVolumes`.

use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_apps_core::{Instance, Plan, Source, Transition};
use mezzo_apps_model::{App, DeclaredImage, PathId, UnkeptVolumes, VolumeAudit};
use mezzo_harms::{Action, Harm, HarmKind};
use mezzo_sdk::Master;

use super::{ApiError, Call, Permissions, Reply, response};
use crate::declared_images::Subject;
use crate::leader::{Handle, State};
use crate::server::Node;

/// The answers to a [`DeclarationQuery`].
pub(super) type Declarations = BTreeMap<PathId, DeclaredImage>;

/// The apps whose images agents must inspect before a plan is complete.
#[derive(Debug)]
pub(crate) struct DeclarationQuery {
    subjects: Vec<Subject>,
    all_apps: Vec<Arc<App>>,
}

impl DeclarationQuery {
    pub(super) async fn run(self, node: &Node, master: &Master) -> Declarations {
        let images = node.declared_images.get(master, &self.subjects, &self.all_apps).await;
        let answers = self.subjects.iter().zip(images);
        answers.filter_map(|(subject, image)| Some((subject.app.id.clone(), image?))).collect()
    }
}

/// Adds a harm for each app whose running tasks would end with the only copy of their files.
pub(super) fn add_harms(state: &State, call: &Call, plan: &mut Plan) -> Result<(), ApiError> {
    if !plan.is_native || plan.is_rollback() {
        return Ok(());
    }

    let changed = plan.apps.values().filter(|transition| ends_tasks(transition));
    let pruned = plan.pruned().filter_map(|id| state.core.catalog().app(id));
    let ending = changed.filter_map(|transition| transition.old.as_ref()).chain(pruned);
    for (app, image) in running_images(state, call, ending)? {
        let new = plan.apps.get(&app.id).and_then(|transition| transition.new.as_deref());
        match image {
            // In a removal, the flag for this harm would also delete the app's volumes.
            Some(image) => {
                let is_removal = new.is_none() && call.request.source == Source::Command;
                let harm = lost_files(&app, &image, new);
                plan.harms.extend(harm.map(|harm| harm.requested_if(is_removal)));
            }
            // A release may be the remedy for an agent that does not answer.
            None => plan.warnings.push(unchecked(&app.id).message),
        }
    }
    Ok(())
}

/// Refuses an action without a plan that would end the tasks of `ids` with such files.
pub(super) fn check_stops<'a>(
    state: &State,
    call: &Call,
    ids: impl IntoIterator<Item = &'a PathId>,
) -> Result<(), ApiError> {
    let apps = ids.into_iter().filter_map(|id| state.core.catalog().app(id));
    let images = running_images(state, call, apps)?;
    let harms = images.iter().filter_map(|(app, image)| lost_files(app, image.as_ref()?, None));
    Ok(call.check_harms(&Vec::from_iter(harms))?)
}

/// An app that runs, with the settings of its image unless its agent has not answered.
type RunningImage = (Arc<App>, Option<DeclaredImage>);

fn running_images<'a>(
    state: &State,
    call: &Call,
    apps: impl Iterator<Item = &'a Arc<App>>,
) -> Result<Vec<RunningImage>, ApiError> {
    let mut subjects =
        Vec::from_iter(apps.filter(|app| is_audited(app)).map(|app| subject(state, app)));
    subjects.retain(|subject| subject.agent.is_some());

    let is_open = |subject: &Subject| subject.app.declared_image().is_none();
    if call.declared_images.is_none() && subjects.iter().any(is_open) {
        subjects.retain(is_open);
        let all_apps = audited_apps(state);
        return Err(ApiError::DeclarationsNeeded(DeclarationQuery { subjects, all_apps }));
    }

    let images = subjects.into_iter().map(|Subject { app, .. }| {
        let inspected = || call.declared_images.as_ref()?.get(&app.id);
        let image = app.declared_image().or_else(inspected).cloned();
        (app, image)
    });
    Ok(images.collect())
}

/// The apps whose tasks an action ends, and that may have files in such a `VOLUME`.
pub(super) struct EndingApps {
    query: DeclarationQuery,
    /// A kill may be the remedy for an agent in trouble, so a failed inspection does not stop it.
    is_kill: bool,
}

impl EndingApps {
    pub(super) fn find(state: &State, action: &Action) -> Self {
        let ends = |instance: &Instance| match action {
            Action::Drain { agent_id, .. } | Action::RemoveAgent { agent_id, .. } => {
                // Nothing can save the files on an agent that is away.
                instance.agent.id.as_str() == agent_id && !instance.is_suspect()
            }
            Action::KillTask { task_id, .. } => instance.task_id().as_str() == task_id,
            Action::RemoveFramework { framework_id } => {
                state.core.framework_id().is_some_and(|own| own.as_str() == framework_id)
            }
            _ => false,
        };

        let all_apps = audited_apps(state);
        let runs_there = |app: &&Arc<App>| {
            state.core.instances(&app.id).any(|own| ends(own) && own.task.started_at.is_some())
        };

        let subjects = all_apps.iter().filter(runs_there).map(|app| subject(state, app)).collect();
        let is_kill = matches!(action, Action::KillTask { .. });
        Self { query: DeclarationQuery { subjects, all_apps }, is_kill }
    }

    /// Returns the harm of ending the tasks of each app.
    pub(super) async fn harms(mut self, node: &Node, master: &Master) -> Vec<(PathId, Harm)> {
        let apps =
            Vec::from_iter(self.query.subjects.iter().map(|subject| Arc::clone(&subject.app)));
        self.query.subjects.retain(|subject| subject.app.declared_image().is_none());
        let inspected = self.query.run(node, master).await;

        let harms = apps.iter().filter_map(|app| {
            let harm = match app.declared_image().or(inspected.get(&app.id)) {
                Some(image) => lost_files(app, image, None)?,
                None => unchecked(&app.id).requested_if(self.is_kill),
            };
            Some((app.id.clone(), harm))
        });
        harms.collect()
    }
}

fn ends_tasks(transition: &Transition) -> bool {
    let (Some(old), Some(new)) = (&transition.old, &transition.new) else { return true };
    // A resize in place replaces the tasks that cannot grow.
    new.instances < old.instances || !transition.keeps_release()
}

fn unchecked(id: &PathId) -> Harm {
    let message =
        format!("could not check whether the image of {id} has a VOLUME that nothing keeps");
    Harm::new(HarmKind::Unchecked, id, message)
}

fn lost_files(old: &App, image: &DeclaredImage, new: Option<&App>) -> Option<Harm> {
    let mut paths = UnkeptVolumes::of(old, image)?.paths;
    if let Some(settings) = new.and_then(|new| new.mezzo.image_volumes.as_ref()) {
        paths.retain(|path| !settings.temporary.contains(path));
    }

    let id = &old.id;
    let first = paths.first()?;
    let message =
        format!("{id} loses the files in {}, a VOLUME that nothing keeps", paths.join(", "));
    Some(Harm::new(HarmKind::DataLoss, id, message).remedy(format!(
        "`mezzo status` shows how to save them; if they may be lost, run `mezzo app update {id} \
         --temporary {first}`"
    )))
}

fn audited_apps(state: &State) -> Vec<Arc<App>> {
    state.core.catalog().apps(&PathId::root()).filter(|app| is_audited(app)).cloned().collect()
}

pub(super) async fn audit(node: &Node, leader: &Handle, call: Call) -> Reply {
    let reading = leader.read(move |state| {
        let all = audited_apps(state);
        let visible = all.iter().filter(|app| call.caller.may_view(&app.id));
        (Vec::from_iter(visible.map(|app| subject(state, app))), all)
    });
    let (subjects, all) = reading.await?;

    let (known, open): (Vec<_>, _) =
        subjects.into_iter().partition(|subject| subject.app.declared_image().is_some());
    let mut images = Vec::from_iter(known.iter().map(|it| it.app.declared_image().cloned()));
    images.extend(node.declared_images.get(&leader.master, &open, &all).await);

    let mut audit = VolumeAudit::default();
    for (Subject { app, agent }, image) in known.iter().chain(&open).zip(images) {
        match image {
            Some(image) => audit.unkept.extend(UnkeptVolumes::of(app, &image)),
            // An app that runs nowhere has no files to lose.
            None if agent.is_none() => {}
            None => audit.unknown.push(app.id.clone()),
        }
    }
    Ok(response::json(&audit))
}

/// The tasks of a job end anyway, so its user has seen their files go.
fn is_audited(app: &App) -> bool {
    app.image().is_some() && app.mezzo.job.is_none()
}

fn subject(state: &State, app: &Arc<App>) -> Subject {
    let instances = state.core.instances(&app.id);
    let started = instances.filter(|instance| instance.task.started_at.is_some());
    let started = started.min_by_key(|instance| instance.is_suspect());
    Subject { app: Arc::clone(app), agent: started.map(|instance| instance.agent.id.clone()) }
}
