//! The commands of users.

use std::collections::BTreeMap;

use mezzo_apps_model::PathId;
use mezzo_apps_volumes::VolumeTable;
use mezzo_journal::{Kind, Note, Subject, SubjectKind};

use super::subject_of;
use crate::deployments::Deployments;
use crate::round::Round;
use crate::words::counted;
use crate::{Catalog, Command, InstanceId, VolumeId};

/// The description of a command that has not been carried out yet.
pub(crate) enum Description {
    Apps(BTreeMap<PathId, String>),
    Routing(String),
    Projects(Vec<(Subject, String)>),
}

impl Description {
    pub fn of(command: &Command, deployments: &Deployments, volumes: &VolumeTable) -> Description {
        let one = |id: &PathId, text: &str| Description::Apps([(id.clone(), text.into())].into());
        match command {
            Command::Cancel(id) => {
                let apps = deployments.get(*id).into_iter().flat_map(|running| running.pending());
                let cancelled = apps.map(|id| (id.clone(), "deployment cancelled".to_owned()));
                Description::Apps(cancelled.collect())
            }
            Command::Kill { instances, wipe } => Description::of_kill(instances, *wipe),
            Command::Replace { app, index } => {
                one(app, &format!("instance {index} replaced, with empty volumes"))
            }
            Command::DeleteKeptVolumes(id) => one(id, "kept volumes deleted"),
            Command::DeleteVolumes(ids) => Description::of_volumes(ids, "deleted", volumes),
            Command::KeepVolumes(ids, _) => {
                let apps = ids.iter().filter_map(|id| Some(volumes.get(id)?.reservation()?.app));
                let texts = BTreeMap::from_iter(apps.map(|app| (app, "volumes chosen".to_owned())));
                if texts.is_empty() {
                    Description::of_volumes(ids, "made current", volumes)
                } else {
                    Description::Apps(texts)
                }
            }
            Command::Adopt(id) => one(id, "adopted"),
            Command::Discard(id) => one(id, "held tasks killed"),
            Command::ResetDelay(id) => one(id, "launch delay reset"),
            Command::Promote(id) => one(id, "promoted"),
            Command::Rebalance(id) => one(id, "rebalancing started"),
            Command::StartRun(id, _) => one(id, "run requested"),
            Command::StopRun(id, number) => one(id, &format!("run {number} stopped")),
            Command::StopRuns(id) => one(id, "runs stopped"),
            // An operation records the commands that concern it.
            Command::KeepAlive(_)
            | Command::RemoveBackupStorage(_)
            | Command::ContinueCopy(_)
            | Command::ConfirmCopy(_)
            | Command::FailCopy { .. }
            | Command::CancelOperation(_) => Description::Apps(BTreeMap::new()),
            Command::Assign { name, role: Some(role), .. } => {
                Description::Routing(format!("{name} assigned to the role {role}"))
            }
            Command::Assign { name, .. } => Description::Routing(format!("{name} unassigned")),
            Command::Free { claim, .. } => Description::Routing(format!("{claim} freed")),
            Command::ConfigureRouters { .. } => Description::Routing("settings changed".to_owned()),
        }
    }

    pub fn of_volumes<'a>(
        ids: impl IntoIterator<Item = &'a VolumeId>,
        verb: &str,
        volumes: &VolumeTable,
    ) -> Description {
        let notes = ids.into_iter().filter_map(|id| {
            let volume = volumes.get(id)?;
            let key = volume.key();
            let host = volume.agent().name();
            let subject = Subject::new(SubjectKind::Project, key.project.as_str(), volume.role());
            Some((subject, format!("volume {key} ({} on {host}) {verb}", id.short())))
        });
        Description::Projects(notes.collect())
    }

    fn of_kill(instances: &[InstanceId], wipe: bool) -> Description {
        let mut counts = BTreeMap::<_, u32>::new();
        for instance in instances {
            *counts.entry(&instance.app).or_default() += 1;
        }

        let verb = if wipe { "killed and wiped" } else { "killed" };
        let text = |count| format!("{} {verb}", counted(count, "instance"));
        Description::Apps(counts.into_iter().map(|(id, count)| (id.clone(), text(count))).collect())
    }

    /// Records that the command was carried out, and returns its apps.
    pub fn record(self, author: Option<&str>, catalog: &Catalog, round: &mut Round) -> Vec<PathId> {
        let note = |subject, text: &str| Note::new(subject, Kind::Change, text).author(author);
        match self {
            Description::Routing(text) => {
                round.journal.record(round.now, note(Subject::cluster("routing"), &text));
                Vec::new()
            }
            Description::Projects(notes) => {
                for (subject, text) in notes {
                    round.journal.record(round.now, note(subject, &text));
                }
                Vec::new()
            }
            Description::Apps(texts) => {
                for (id, text) in &texts {
                    let subject = find_subject(id, catalog, &round.config.default_role);
                    round.journal.record(round.now, note(subject, text));
                }
                texts.into_keys().collect()
            }
        }
    }
}

/// Volumes and held tasks can outlast all definitions of their app.
fn find_subject(id: &PathId, catalog: &Catalog, default_role: &str) -> Subject {
    if let Some(app) = catalog.last_definition(id) {
        return subject_of(&app);
    }
    let group = id.top_level_group();
    let role = group.as_ref().and_then(|group| group.segments().next());
    Subject::new(SubjectKind::App, id.as_str(), role.unwrap_or(default_role))
}
