//! The return of a project: which apps get their earlier releases, which are removed, and which
//! stay.
//!
//! Dependents return before their dependencies, unless the dependent fails or the dependency is
//! down. The release's changes of routes and aliases are undone. A return is never returned itself.
//!
//! - A migration that has succeeded or is running stays, so the next `apply` does not repeat it.
//! - An added app is removed, unless it has run with data. If it has worked, it runs until the
//!   other apps have returned.
//! - A removed app comes back with its kept volumes.
//! - An app of which no earlier release has worked stays.
//!
//! A rollback without a number passes over restarts. A rollback in which all apps would stay is
//! refused.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::project::{ReleaseId, ReleaseKind, Stay};
use mezzo_apps_model::{App, OnFailure, PathId};

use super::{Draft, order};
use crate::inspection::InspectionFindings;
use crate::plan::ReleasePlan;
use crate::projects::{Before, Undo};
use crate::workload::Workload;
use crate::workloads::Workloads;
use crate::{Catalog, Error};

pub(crate) struct ProjectReturn<'a> {
    target: ReleaseId,
    members: BTreeMap<&'a PathId, ReturningApp<'a>>,
    /// A removed app that would start on data that the second app has used since the target.
    taken_over: Option<(PathId, PathId)>,
    findings: &'a InspectionFindings,
}

struct ReturningApp<'a> {
    undo: &'a Undo,
    /// The current definition, or the last definition of a removed app.
    last: Arc<App>,
    /// `None` for a removed app.
    workload: Option<&'a Workload>,
    fate: Fate,
}

enum Fate {
    /// Only the app's addresses return.
    KeepsRelease,
    Returns(Arc<App>),
    Leaves,
    Stays(StayCause),
}

/// The reason why an app stays.
enum StayCause {
    Data,
    /// This app with data stays, and has never run with the earlier release.
    NeededBy(PathId),
    /// This app stays, and shares a segment only with the newest release.
    ConnectedTo(PathId),
    FinishedMigration,
    RunningJob,
    NeverWorked,
    Adopted,
}

impl<'a> ProjectReturn<'a> {
    /// Decides on each app. `with_data` lets earlier releases start on the data of later releases.
    /// Otherwise they start only on the data that the `findings` show to be unchanged.
    pub fn new(
        target: ReleaseId,
        way_back: &'a BTreeMap<PathId, Undo>,
        with_data: bool,
        findings: &'a InspectionFindings,
        catalog: &Catalog,
        workloads: &'a Workloads,
    ) -> Result<ProjectReturn<'a>, Error> {
        let mut members = BTreeMap::new();
        for (id, undo) in way_back {
            if catalog.app(id).is_none() && undo.version().is_none() {
                continue;
            }

            let gone = || Error::ReleaseIsGone(target.clone(), id.clone());
            let last = catalog.last_definition(id).ok_or_else(gone)?;
            let fate = match undo.before {
                Before::Absent => Fate::Leaves,
                Before::Unproven => Fate::Stays(StayCause::NeverWorked),
                Before::Version(version) => {
                    Fate::Returns(catalog.app_version(id, version).ok_or_else(gone)?)
                }
            };

            let workload = workloads.get(id).filter(|known| !known.is_removed());
            let mut member = ReturningApp { undo, last, workload, fate };
            if member.has_its_release() {
                member.fate = Fate::KeepsRelease;
            } else if let Some(cause) = member.cause_to_stay(with_data || findings.is_unchanged(id))
            {
                member.fate = Fate::Stays(cause);
            }
            members.insert(id, member);
        }

        let mut removed = members
            .iter()
            .filter(|(_, app)| app.workload.is_none() && !app.may_start_on_later_data(with_data));
        let taken_over = removed.find_map(|(id, member)| {
            let successor = find_successor(member.returning(), way_back, catalog)?;
            Some((PathId::clone(id), successor.clone()))
        });
        Ok(ProjectReturn { target, members, taken_over, findings })
    }

    /// Returns the apps that stay only because a later release has used their data.
    pub fn staying_for_data(&self) -> BTreeSet<PathId> {
        let staying =
            self.members.iter().filter(|(_, app)| matches!(app.fate, Fate::Stays(StayCause::Data)));
        staying.map(|(&id, _)| id.clone()).collect()
    }

    /// Returns whether the project already has the releases of the target.
    pub fn has_arrived(&self) -> bool {
        self.members
            .values()
            .all(|app| matches!(app.fate, Fate::KeepsRelease) && app.workload.is_some())
    }

    /// Enters the return into a draft and its release.
    pub fn write(mut self, draft: &mut Draft, release: &mut ReleasePlan) -> Result<(), Error> {
        // A removed app cannot stay on a later release.
        if let Some((app, successor)) = self.taken_over {
            return Err(Error::DataTakenOver { app, successor, target: self.target });
        }

        self.keep_dependencies(draft);
        draft.is_return = true;
        release.kind = ReleaseKind::Return;
        release.project = Some(self.target.project.clone());
        release.returns_to = Some(self.target.number);

        for (&id, member) in &self.members {
            release.named.insert(id.clone());
            let app = self.with_earlier_addresses(member);
            match &member.fate {
                Fate::Returns(earlier) => draft.put_back(earlier, &app),
                // A removed job must not run again.
                _ if member.workload.is_none() => draft.put_back(&member.last, &app),
                _ => draft.put(app),
            }

            release.warnings.extend(member.migration_warning());
            if let Fate::Stays(cause) = &member.fate {
                release.stayed.insert(id.clone(), self.describe(id, cause));
                release.warnings.extend(self.secret_warning(&member.last));
            }
        }

        for (id, stay) in release.stayed.iter().filter(|(_, stay)| stay.needs_attention) {
            if let Some((competitor, resource)) = draft.new_conflict_of(&self.members[id].last) {
                return Err(Error::ReturnConflict {
                    app: competitor.clone(),
                    resource,
                    stay: stay.clone(),
                });
            }
        }

        // The apps that return may use an added app until they have arrived.
        for (&id, member) in self.members.iter().filter(|(_, app)| matches!(app.fate, Fate::Leaves))
        {
            let is_service = member.last.mezzo.job.is_none();
            if is_service && member.has_worked() && draft.new_conflict_of(&member.last).is_none() {
                release.named.remove(id);
                release.pruned.insert(id.clone());
            } else {
                draft.remove_app(id)?;
            }
        }
        Ok(())
    }

    /// Keeps the direct and indirect dependencies of the apps that stay for their data, and the
    /// apps whose return would cut them off from such an app.
    fn keep_dependencies(&mut self, draft: &Draft) {
        let staying =
            self.members.iter().filter(|(_, app)| matches!(app.fate, Fate::Stays(StayCause::Data)));
        let mut stack = Vec::from_iter(staying.map(|(id, _)| *id));
        while let Some(dependent) = stack.pop() {
            let named = order::prerequisites(draft, dependent);
            for dependency in named.into_iter().flat_map(|id| draft.apps_within(id)) {
                if let Some((&id, member)) = self.members.get_key_value(&dependency.id)
                    && matches!(member.fate, Fate::Returns(_) | Fate::Leaves)
                {
                    let fate = Fate::Stays(StayCause::NeededBy(dependent.clone()));
                    self.members.entry(id).and_modify(|member| member.fate = fate);
                    stack.push(id);
                }
            }

            let kept = self.members[dependent].last.clone();
            for (&id, member) in &mut self.members {
                if let Fate::Returns(earlier) = &member.fate
                    && member.last.shares_segment_with(&kept)
                    && earlier.is_separated_from(&kept)
                {
                    member.fate = Fate::Stays(StayCause::ConnectedTo(dependent.clone()));
                    stack.push(id);
                }
            }
        }
    }

    /// An app that stays or leaves gives up only the addresses that return to another app.
    fn with_earlier_addresses(&self, member: &ReturningApp) -> App {
        let mut app = App::clone(&member.last);
        let returns = matches!(member.fate, Fate::Returns(_) | Fate::KeepsRelease);
        for address in &member.undo.gained {
            if returns || self.members.values().any(|other| address.is_in(&other.undo.lost)) {
                address.remove_from(&mut app);
            }
        }

        for address in &member.undo.lost {
            address.add_to(&mut app);
            // The release that stays may lack the route's port.
            if !returns && app.validate().is_err() {
                address.remove_from(&mut app);
            }
        }
        app
    }

    fn describe(&self, id: &PathId, cause: &StayCause) -> Stay {
        let ReleaseId { project, number } = &self.target;
        let with_data = format!("`mezzo app rollback {project} --to {number} --with-data`");
        let clause = match cause {
            StayCause::Data => format!(
                "its new release has used its data{}; {with_data} returns it too",
                self.findings.suffix(id)
            ),
            StayCause::NeededBy(other) => {
                format!("{other} depends on it; {with_data} returns both")
            }
            StayCause::ConnectedTo(other) => format!(
                "its earlier release shares no network with {other}; {with_data} returns both"
            ),
            StayCause::FinishedMigration => {
                "its run has succeeded, and must not be repeated".to_owned()
            }
            StayCause::RunningJob => {
                format!("its run had begun; `mezzo job runs {id}` shows the result")
            }
            StayCause::NeverWorked => {
                format!("none of its earlier releases has worked; see `mezzo app explain {id}`")
            }
            StayCause::Adopted => format!(
                "its tasks may be newer than its records; `mezzo app rollback {id}` returns it"
            ),
        };
        Stay {
            summary: format!("{id} stays, because {clause}"),
            needs_attention: !matches!(cause, StayCause::FinishedMigration | StayCause::RunningJob),
        }
    }

    /// Warns if an app that returns has another version of a secret than an app that stays.
    fn secret_warning(&self, staying: &App) -> Option<String> {
        if staying.mezzo.job.is_some() {
            return None;
        }

        let kept = secret_versions(staying);
        self.members.values().find_map(|member| {
            let Fate::Returns(earlier) = &member.fate else { return None };
            let mut restored = secret_versions(earlier).into_iter();
            let (name, _) = restored
                .find(|(name, version)| kept.get(name).is_some_and(|other| other != version))?;
            Some(format!(
                "{} and {} now have different versions of the secret '{name}'",
                staying.id, earlier.id
            ))
        })
    }
}

impl ReturningApp<'_> {
    fn has_worked(&self) -> bool {
        self.workload.is_some_and(|workload| workload.releases().stable().is_some())
    }

    fn has_its_release(&self) -> bool {
        let Fate::Returns(earlier) = &self.fate else { return false };
        let is_settled = self.workload.is_none_or(|workload| {
            workload.releases().is_proven() || workload.releases().is_rollback()
        });
        earlier.config_version() == self.last.config_version()
            || (is_settled && earlier.same_release(&self.last))
    }

    fn cause_to_stay(&self, with_data: bool) -> Option<StayCause> {
        let mezzo = &self.last.mezzo;
        if let Some(workload) = self.workload {
            let has_task =
                workload.instances().any(|instance| !instance.is_idle() && !instance.task.stopping);
            let would_disturb_run = mezzo.runs_on_deploy() || matches!(self.fate, Fate::Leaves);

            let runs_once = mezzo.runs_on_deploy() || workload.has_completed();
            if runs_once && workload.releases().is_proven() {
                return Some(StayCause::FinishedMigration);
            }
            if mezzo.job.is_some() && has_task && would_disturb_run {
                return Some(StayCause::RunningJob);
            }
            if workload.instances().any(|instance| instance.is_foreign) {
                return Some(StayCause::Adopted);
            }
        }

        (!self.may_start_on_later_data(with_data) && self.has_used_data())
            .then_some(StayCause::Data)
    }

    fn may_start_on_later_data(&self, with_data: bool) -> bool {
        // A migration that returns starts nothing.
        let mezzo = &self.last.mezzo;
        with_data || mezzo.runs_on_deploy() || mezzo.on_failure == Some(OnFailure::RollbackWithData)
    }

    /// Returns the definition that the app has after the return.
    fn returning(&self) -> &App {
        if let Fate::Returns(earlier) = &self.fate { earlier } else { &self.last }
    }

    /// Returns whether other code than the earlier release's may have written the app's data.
    fn has_used_data(&self) -> bool {
        match (&self.fate, self.workload) {
            (Fate::Returns(earlier), workload) => {
                let writer = workload
                    .and_then(|known| known.releases().last_on_data())
                    .unwrap_or(&self.last);
                earlier.has_data() && writer.has_data() && !writer.same_code(earlier)
            }
            (Fate::Leaves, Some(workload)) => {
                let has_run = self.has_worked() || workload.instances().next().is_some();
                self.last.has_data() && has_run
            }
            _ => false,
        }
    }

    fn migration_warning(&self) -> Option<String> {
        let id = &self.last.id;
        let run = self.workload?.failed_deploy_run()?;
        Some(format!("{id} may be half done, because {run}"))
    }
}

/// Returns another app that has begun to write to a volume of the removed `app` since the target,
/// with other code. An added app that still exists [stays](StayCause::Data) if it has run.
fn find_successor<'a>(
    app: &App,
    way_back: &'a BTreeMap<PathId, Undo>,
    catalog: &Catalog,
) -> Option<&'a PathId> {
    let shares_volume = |other: &App| app.volume_written_with(other).is_some();

    let successor = way_back.iter().find(|(id, undo)| {
        let earlier = undo.version().and_then(|version| catalog.app_version(id, version));
        let has_own_guard = earlier.map_or(catalog.app(id).is_some(), |old| shares_volume(&old));
        if **id == app.id || has_own_guard {
            return false;
        }

        // Without its definition, a removed app may have been any app.
        match catalog.last_definition(id) {
            Some(last) => shares_volume(&last) && !last.same_code(app),
            None => app.writes_mounts(),
        }
    });
    successor.map(|(id, _)| id)
}

/// Returns the versions that an app's tasks get, by the names of the secrets.
fn secret_versions(app: &App) -> BTreeMap<String, String> {
    let versions = app.secret_sources().into_iter().filter_map(|source| {
        let reference = app.secret_reference(source);
        let (name, version) = reference.split_once('@')?;
        Some((name.to_owned(), version.to_owned()))
    });
    versions.collect()
}
