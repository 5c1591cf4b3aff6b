//! The app scheduler's API without HTTP, for a caller with all permissions.
//!
//! Each method makes the same calls as its handler in `frameworks/apps/src/api`, and tells the
//! invariants what an accepted request allows.

use mezzo_apps_core::{
    Change, Command, Error, FoundSecrets, Instance, Plan, Request, Scheduler, Source,
};
use mezzo_apps_model::api::ApplyMode;
use mezzo_apps_model::{Parser, PathId, Settings};
use mezzo_harms::{Confirmation, Harm, HarmKind};
use serde_json::Value;

use super::rules::check_values;
use super::scheduler::{self, SchedulerId, now};
use crate::world::{MS, World};

/// Interval at which each stored secret gets a new version.
const SECRET_LIFETIME_NS: u64 = 20_000 * MS;

pub(super) struct AppApi<'a> {
    pub(super) core: &'a mut Scheduler,
    pub(super) world: &'a mut World,
}

impl AppApi<'_> {
    /// Runs `requests` in one round. Returns `None` if no scheduler leads.
    pub(super) fn call<T>(world: &mut World, requests: impl FnOnce(&mut AppApi) -> T) -> Option<T> {
        world.with_shell(SchedulerId::Apps, |shell, world| {
            shell.round(world, |scheduler, world| match scheduler {
                scheduler::Scheduler::Apps(core) => requests(&mut AppApi { core, world }),
                scheduler::Scheduler::Services(_) => unreachable!("a shell keeps its kind of core"),
            })
        })
    }

    /// Creates apps in a healthy cluster.
    pub(super) fn create(world: &mut World, definition: Value) {
        Self::call(world, |api| api.apply(definition, ApplyMode::Create, false))
            .expect("the app scheduler should lead")
            .expect("the app scheduler should accept a new app");
    }

    /// Creates or changes apps through `/mezzo/v1`.
    pub(super) fn apply(
        &mut self,
        definition: Value,
        mode: ApplyMode,
        force: bool,
    ) -> Result<(), Error> {
        self.world.note(format_args!("a user applies {definition}"));
        let definitions = Parser::new(&Settings::default(), self.core).apply(definition, mode)?;
        self.change(Change::Define(definitions), force)
    }

    /// Deploys a change through `/mezzo/v1`.
    pub(super) fn change(&mut self, change: Change, force: bool) -> Result<(), Error> {
        let sets_settings = matches!(change, Change::Define(_));
        let is_rollback = matches!(change, Change::RollBackApp(..));
        // Each role's group becomes a project.
        let source = if sets_settings { Source::File } else { Source::Command };
        let confirmation =
            if force { Confirmation::of_kinds(HarmKind::ALL) } else { Confirmation::default() };
        let plan = self.plan(change, Request { source, confirmation, ..Request::default() })?;
        if plan.is_empty() {
            return Ok(());
        }

        let plan = self.core.deploy(now(self.world.now_ns), plan, force)?;
        self.world.rules.releases.note_plan(&plan, is_rollback);
        if sets_settings {
            self.note_definitions(&plan);
        }
        Ok(())
    }

    /// Deploys a change through `/v2`, where a rollback also restores the settings.
    pub(super) fn change_v2(&mut self, change: Change, force: bool) -> Result<(), Error> {
        let plan = self.plan(change, Request { source: Source::Marathon, ..Request::default() })?;
        let plan = self.core.deploy(now(self.world.now_ns), plan, force)?;
        self.world.rules.releases.note_plan(&plan, plan.is_rollback());
        self.note_definitions(&plan);
        Ok(())
    }

    /// Removes an app through `/mezzo/v1`, after a dry run. The invariants learn only of the harms
    /// that the user has confirmed.
    pub(super) fn remove(
        &mut self,
        id: &PathId,
        deletes_data: bool,
        agrees: bool,
    ) -> Result<(), Error> {
        let change = Change::Remove { id: id.clone(), deletes_data };
        let request = Request { source: Source::Command, ..Request::default() };
        let mut harms = self.plan(change.clone(), request.clone())?.harms;
        harms.retain(|_| agrees);

        let plan = self.plan(change, Request { confirmation: answer(&harms), ..request })?;
        let plan = self.core.deploy(now(self.world.now_ns), plan, true)?;
        self.world.rules.releases.note_plan(&plan, false);
        self.world.rules.deletions.allow_confirmed(&harms);
        self.note_definitions(&plan);
        Ok(())
    }

    /// Marathon's call deletes the volumes of the app's instances without a question.
    pub(super) fn remove_v2(&mut self, id: &PathId) -> Result<(), Error> {
        self.change_v2(Change::RemoveApp(id.clone()), true)?;
        self.world.rules.deletions.allow(id.as_str(), |_| true);
        Ok(())
    }

    pub(super) fn promote(&mut self, id: &PathId) -> Result<(), Error> {
        self.execute(Command::Promote(id.clone()))?;
        self.world.rules.releases.note_promotion(id);
        Ok(())
    }

    pub(super) fn kill(&mut self, instance: &Instance, wipe: bool) -> Result<(), Error> {
        self.execute(Command::Kill { instances: vec![instance.id.clone()], wipe })?;
        self.world.rules.holds.allow_kill(instance.task_id().as_str());
        if wipe {
            let owner = instance.id.app.as_str();
            self.world.rules.deletions.allow(owner, |volume| instance.volumes.contains(volume));
        }
        Ok(())
    }

    pub(super) fn kill_and_scale(&mut self, instance: &Instance, force: bool) -> Result<(), Error> {
        self.change_v2(Change::KillAndScale(vec![instance.id.clone()]), force)?;
        for other in
            self.core.instances(&instance.id.app).filter(|other| other.index == instance.index)
        {
            self.world.rules.holds.allow_kill(other.task_id().as_str());
        }
        Ok(())
    }

    pub(super) fn execute(&mut self, command: Command) -> Result<(), Error> {
        self.execute_with_answer(command, true)
    }

    pub(super) fn execute_with_answer(
        &mut self,
        command: Command,
        agrees: bool,
    ) -> Result<(), Error> {
        let mut harms = self.core.harms_of(&command)?;
        harms.retain(|_| agrees);
        self.core.execute(now(self.world.now_ns), command.clone(), None, &answer(&harms))?;

        // A replacement keeps the volumes that its harms name.
        if !matches!(command, Command::Replace { .. }) {
            self.world.rules.deletions.allow_confirmed(&harms);
        }
        let holds = &mut self.world.rules.holds;
        match command {
            Command::Adopt(id) => holds.note_adoption(id.as_str()),
            Command::Discard(id) | Command::StopRuns(id) => holds.allow_kills(id.as_str()),
            Command::StartRun(id, _) => self.world.rules.releases.note_run(&id),
            _ => {}
        }
        Ok(())
    }

    fn plan(&mut self, change: Change, request: Request) -> Result<Plan, Error> {
        let mut plan = self.core.plan_for(now(self.world.now_ns), change, &request, &|_| true)?;

        let version = 1 + self.world.now_ns / SECRET_LIFETIME_NS;
        let mut found = FoundSecrets::default();
        for (role, references) in plan.secret_query() {
            for reference in references {
                let pinned = reference.split_once('@').and_then(|(_, number)| number.parse().ok());
                self.world.note(format_args!("the masters find the secret {reference} of {role}"));
                found.versions.insert((role.clone(), reference), pinned.unwrap_or(version));
            }
        }

        plan.pin_secrets(&found)?;
        if let Err(failure) = check_values(self.core, &plan, now(self.world.now_ns)) {
            self.world.monitor.fail(failure.name, failure.detail);
        }
        Ok(plan)
    }

    fn note_definitions(&mut self, plan: &Plan) {
        self.world.rules.releases.allow_settings(plan);
        for (id, transition) in &plan.apps {
            if transition.new.is_none() {
                self.world.rules.holds.allow_kills(id.as_str());
            }
        }
    }
}

fn answer(harms: &[Harm]) -> Confirmation {
    let mut confirmation = Confirmation::default();
    for harm in harms {
        confirmation.add(harm);
    }
    confirmation
}
