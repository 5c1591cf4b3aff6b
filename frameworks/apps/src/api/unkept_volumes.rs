//! `/mezzo/v1/unkept-volumes`. Only an agent knows the `VOLUME`s of an app that lacks
//! `mezzo.imageVolumes`.

use std::sync::Arc;

use mezzo_apps_model::{App, PathId, UnkeptVolumes, VolumeAudit};

use super::{Call, Permissions, Reply, response};
use crate::declared_images::Subject;
use crate::leader::{Handle, State};
use crate::server::Node;

pub(super) async fn audit(node: &Node, leader: &Handle, call: Call) -> Reply {
    let reading = leader.read(move |state| {
        let all = state.core.catalog().apps(&PathId::root()).filter(|app| is_audited(app));
        let all = Vec::from_iter(all.cloned());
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
    let mut instances = state.core.instances(&app.id);
    let started = instances.find(|instance| instance.task.started_at.is_some());
    Subject { app: Arc::clone(app), agent: started.map(|instance| instance.agent.id.clone()) }
}
