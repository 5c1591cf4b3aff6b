//! The sentences with which a plan describes the volumes of a project.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use mezzo_apps_model::{App, PathId, ProjectMount, SAVE_ANONYMOUS_VOLUMES, VolumeKey};
use mezzo_apps_volumes::{VolumeCreation, VolumeTable};
use mezzo_harms::{Harm, HarmKind};

use super::mounts::distinct_indexes;
use crate::sets::VolumeSet;
use crate::{Catalog, Plan, Transition, VolumeRecord};

pub(crate) struct VolumeEffects<'a> {
    project: PathId,
    plan: &'a Plan,
    catalog: &'a Catalog,
    /// The definitions before and after the plan, for the apps that the plan names.
    apps: Vec<(Option<&'a App>, Option<&'a App>)>,
    volumes: BTreeMap<&'a VolumeKey, &'a VolumeRecord>,
}

impl<'a> VolumeEffects<'a> {
    /// Returns each kind of sentence once for each project.
    pub fn of(plan: &'a Plan, catalog: &'a Catalog, stored: &'a VolumeTable) -> Vec<String> {
        let mut sentences = Vec::new();
        for effects in VolumeEffects::by_project(plan, catalog, stored) {
            sentences.extend(effects.volume_lists());
            sentences.extend(effects.larger_volumes());
            sentences.extend(effects.ties());
            sentences.extend(effects.carried_tasks());
            sentences.extend(effects.warnings());
        }
        sentences
    }

    /// Returns the effects that need a confirmation.
    pub fn harms(plan: &'a Plan, catalog: &'a Catalog, stored: &'a VolumeTable) -> Vec<Harm> {
        let projects = VolumeEffects::by_project(plan, catalog, stored);
        let harms = projects.iter().flat_map(|own| [own.lost_schedules(), own.left_volumes()]);
        harms.flatten().collect()
    }

    fn by_project(plan: &'a Plan, catalog: &'a Catalog, stored: &'a VolumeTable) -> Vec<Self> {
        let pruned = BTreeSet::from_iter(plan.pruned());
        let mut by_project: BTreeMap<PathId, Vec<_>> = BTreeMap::new();
        for id in BTreeSet::from_iter(plan.apps.keys().chain(plan.named())) {
            let old = catalog.app(id).map(AsRef::<App>::as_ref);
            let new = plan.apps.get(id).map_or(old, |transition| transition.new.as_deref());
            let new = new.filter(|new| !pruned.contains(&new.id));

            let mounts = |app: &App| app.has_mounts() && app.one_off().is_none();
            if old.into_iter().chain(new).any(mounts) || plan.carry_over.services.contains_key(id) {
                by_project.entry(id.parent().unwrap_or_default()).or_default().push((old, new));
            }
        }

        let projects = by_project.into_iter().map(|(project, apps)| {
            let volumes = plan.carry_over.named_volumes(&project, stored);
            let volumes = volumes.map(|volume| (volume.key(), volume)).collect();
            VolumeEffects { project, plan, catalog, apps, volumes }
        });
        projects.collect()
    }

    fn new_apps(&self) -> impl Iterator<Item = &'a App> {
        self.apps.iter().filter_map(|(_, new)| *new)
    }

    /// Returns the apps of the project that the plan does not name.
    fn other_apps(&self) -> impl Iterator<Item = &'a App> {
        let named = BTreeSet::from_iter(self.apps.iter().filter_map(|(old, _)| Some(&(*old)?.id)));
        let all = self.catalog.apps(&self.project).map(AsRef::<App>::as_ref);
        all.filter(move |app| app.one_off().is_none() && !named.contains(&app.id))
    }

    fn volume_lists(&self) -> Vec<String> {
        let mounted = keys_of(self.new_apps());
        let (kept, new): (BTreeSet<_>, _) =
            mounted.iter().cloned().partition(|key| self.volumes.contains_key(key));

        let mut left = keys_of(self.apps.iter().filter_map(|(old, _)| *old));
        left.extend(self.plan.carry_over.volumes.iter().map(|volume| volume.key().clone()));
        let elsewhere = keys_of(self.other_apps());
        left.retain(|key| {
            self.volumes.contains_key(key) && !mounted.contains(key) && !elsewhere.contains(key)
        });

        let project = &self.project;
        let lists = [
            list(new).map(|names| format!("new volumes of {project}: {names}")),
            list(kept).map(|names| format!("kept volumes of {project}: {names}")),
            list(left).map(|names| {
                format!("no longer mounted: {names}; the data stays until `mezzo app volumes rm {project} ID`")
            }),
        ];
        lists.into_iter().flatten().collect()
    }

    fn larger_volumes(&self) -> Vec<String> {
        let mounts = self.new_apps().flat_map(App::mounts);
        let sizes =
            BTreeMap::from_iter(mounts.filter_map(|mount| Some((&mount.name, mount.size?))));

        let mut sentences = Vec::new();
        for (key, volume) in &self.volumes {
            let size_mb = volume.size_mb();
            let is_smaller = |size: &u64| *size < size_mb && Some(*size) != volume.fixed_mb();
            if sizes.get(&key.name).is_some_and(is_smaller) {
                sentences.push(format!("the volume {key} keeps its size of {size_mb} MiB"));
            }
        }
        sentences
    }

    /// Names the apps that lose a freedom with this plan, and the ways to keep it.
    fn ties(&self) -> Vec<String> {
        let newly = |holds: fn(&App) -> bool| {
            let gaining = self.apps.iter().filter(move |(old, _)| !old.is_some_and(holds));
            gaining.filter_map(move |(_, new)| new.filter(|new| holds(new)))
        };
        let names = |holds| list(newly(holds).map(|app| &app.id));
        let is_tied: fn(&App) -> bool = |app| app.has_mounts() || app.is_resident();
        let mounts = Vec::from_iter(newly(is_tied).flat_map(|app| {
            app.mounts().iter().map(move |mount| (mount, mount.is_anonymous_in(&app.id)))
        }));
        let local = mounts.iter().filter(|(mount, _)| !mount.files().is_empty());
        let anonymous = mounts.iter().filter(|(_, is_anonymous)| *is_anonymous);

        let sentences = [
            names(is_tied).map(|apps| format!("tied to one agent by volumes, without spares: {apps}")),
            names(|app| app.mezzo.job.is_none() && (app.writes_mounts_alone() || app.is_resident()))
                .map(|apps| format!("stopped before an update: {apps}")),
            names(|app| app.mezzo.job.is_none() && (app.writes_mounts() || app.is_resident())).map(|apps| {
                format!("rolled back automatically only if the failed release has changed no file in a volume: {apps}")
            }),
            list(BTreeSet::from_iter(local.map(|(mount, _)| &mount.name))).map(|paths| {
                format!("to avoid a volume for files that no service changes, mount them with `:ro`, under a new local name once this plan is applied: {paths}")
            }),
            list(anonymous.map(|(mount, _)| &mount.name)).map(|paths| {
                format!("to avoid a volume for data that may be lost, pass its path to --temporary, or list it in a Compose file's x-mezzo.temporary: {paths}")
            }),
            names(|app| app.replicas_share_volume() && app.index_count() > 1).map(|apps| {
                format!("all replicas share a volume, and thus one agent: {apps}; a volume with perReplica lets them spread")
            }),
        ];
        sentences.into_iter().flatten().collect()
    }

    /// Describes the anonymous volumes of the tasks from 0.2 that keep running. 0.2 never kept that
    /// data.
    fn carried_tasks(&self) -> Option<String> {
        let carried = self.new_apps().filter(|app| {
            self.plan.carry_over.services.contains_key(&app.id)
                && self.plan.apps.get(&app.id).is_none_or(Transition::keeps_release)
        });
        let anonymous = carried
            .flat_map(|app| app.mounts().iter().filter(|mount| mount.is_anonymous_in(&app.id)));
        let names = list(anonymous.map(|mount| &mount.name))?;
        Some(format!(
            "warning: a task of Mezzo 0.2 loses the files at these paths when it ends, and only the next task gets the volume: {names}; {SAVE_ANONYMOUS_VOLUMES}"
        ))
    }

    /// Names the volumes that stay in use, but whose only schedule of backups leaves with an app.
    fn lost_schedules(&self) -> Option<Harm> {
        let removed = self.apps.iter().filter(|(_, new)| new.is_none()).filter_map(|(old, _)| *old);
        let mut lost = keys_of(removed.filter(|app| app.mezzo.backup.is_some()));
        if lost.is_empty() {
            return None;
        }

        let remaining = self.new_apps().chain(self.other_apps());
        let members = remaining.flat_map(|app| {
            let shared = Arc::new(app.clone());
            distinct_indexes(app).map(move |index| (shared.clone(), index))
        });
        let mut sets = VolumeSet::all(members);
        sets.retain(|set| set.apps().all(|app| app.mezzo.backup.is_none()));
        lost.retain(|key| sets.iter().any(|set| set.volumes.contains(key)));

        let names = list(lost)?;
        let message =
            format!("the backups of {names} end, because only a removed app has a schedule");
        let remedy = "to continue them, give an app that mounts these volumes a schedule with \
                      --backup or x-mezzo.backup";
        let harm = Harm::new(HarmKind::LostProtection, &self.project, message);
        Some(harm.remedy(remedy).implied_by_force())
    }

    /// Names the volumes without whose data an app would start: a `VOLUME` that its new image
    /// lacks, or a volume whose path gets an empty volume, for example after a typing error.
    fn left_volumes(&self) -> Option<Harm> {
        let used = self.volumes.values().filter(|volume| {
            !matches!(volume.creation(), VolumeCreation::Requested | VolumeCreation::Created)
        });
        let used = BTreeSet::from_iter(used.map(|volume| &volume.key().name));

        let mut names = Vec::new();
        for (old, new) in self.apps.iter().filter_map(|(old, new)| old.zip(*new)) {
            // The volumes of a release that has never worked may be left.
            let stable = self.plan.apps.get(&new.id).and_then(|app| app.stable.as_deref());
            let settings = new.mezzo.image_volumes.as_ref();
            let is_emptied = |path: &String| {
                let is_empty = |mount: &ProjectMount| {
                    !used.contains(&mount.name) && !mount.read_only && mount.files().is_empty()
                };
                new.mounts().iter().any(|mount| mount.path == *path && is_empty(mount))
            };
            let is_left = |mount: &&ProjectMount| {
                (mount.from_image || is_emptied(&mount.path))
                    && used.contains(&mount.name)
                    && new.mounts().iter().all(|kept| kept.name != mount.name)
                    && settings.is_none_or(|settings| !settings.temporary.contains(&mount.path))
            };
            let mounts = stable.unwrap_or(old).mounts().iter();
            names.extend(mounts.filter(is_left).map(|mount| &mount.name));
        }

        let names = list(names)?;
        let message = format!(
            "new instances start without the data in {names}, because these volumes are no longer mounted"
        );
        let remedy = "to take the data along, use `mezzo app volumes export` and `import`";
        Some(Harm::new(HarmKind::DataLoss, &self.project, message).remedy(remedy))
    }

    fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for &(old, new) in &self.apps {
            let Some(app @ App { id, .. }) = new else { continue };
            let changes_owners = |old: &App| {
                old.has_mounts() && old.has_user_namespace() != app.has_user_namespace()
            };
            if old.is_some_and(changes_owners) && app.has_mounts() {
                warnings.push(format!(
                    "warning: {id} may be unable to open its data, because privileged and ordinary containers see different owners"
                ));
            }
        }
        warnings
    }
}

fn keys_of<'a>(apps: impl Iterator<Item = &'a App>) -> BTreeSet<VolumeKey> {
    apps.flat_map(|app| distinct_indexes(app).flat_map(|index| app.volume_keys(index))).collect()
}

/// Returns `None` for an empty list.
fn list(items: impl IntoIterator<Item = impl Display>) -> Option<String> {
    let items = Vec::from_iter(items.into_iter().map(|item| item.to_string()));
    (!items.is_empty()).then(|| items.join(", "))
}
