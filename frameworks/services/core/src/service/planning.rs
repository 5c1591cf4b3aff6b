//! Derives plans.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::Service;
use crate::backups::{BACKUP_PLAN, StorageTrigger};
use crate::context::Context;
use crate::node::{Goal, Mode, Node};
use crate::package::complete;
use crate::plan::{Header, Origin, Phase, Plan, Work};
use crate::{Error, Operation, StepState, Values};

/// The default and the minimum of the time for which the condition of a recovery plan must hold.
const RECOVERY_DELAY: Duration = Duration::from_secs(30);
const RECOVERY_DELAY_MIN: Duration = Duration::from_secs(1);

/// Number of characters of a command in the name of its phase.
const PHASE_NAME_CHARS_MAX: usize = 40;

impl Service {
    /// Plans all steps that the definition needs. They supersede the steps that have not passed
    /// their gates.
    pub(super) fn plan_configuration(&mut self) {
        let earlier =
            self.plans.extract_if(.., |plan| plan.header.origin == Origin::Configuration).last();
        let mut plan = earlier.unwrap_or_default();
        plan.keep_committed_steps();

        let is_waiting =
            |node: &Node| node.goal == Goal::Held && (node.claim.is_none() || node.is_blank());
        // All names and ports must be known before the first node starts.
        let unplaced =
            self.nodes.values().filter(|node| is_waiting(node) && node.created_volume().is_none());
        plan.phases.push(Phase::new(
            "reserve".to_owned(),
            Work::Reserve,
            true,
            unplaced.map(|node| &node.name),
        ));

        let work = Work::Operation;
        plan.phases.extend(
            self.phases(work(Operation::Start), |node| {
                is_waiting(node) && node.mode == Mode::Restart
            }),
        );

        let is_updating = !self.releases.is_cancelled;
        // A release that has failed on one node must work there before it reaches another node.
        let is_retried = |node: &Node| {
            node.is_on_trial()
                && node.mode == Mode::Restart
                && node.claim.is_none()
                && !node.is_leaving
        };
        plan.phases.extend(self.phases(Work::Update, |node| is_updating && is_retried(node)));

        plan.phases.extend(self.phases(work(Operation::Deploy), |node| {
            is_waiting(node) && node.mode == Mode::Bootstrap
        }));

        let scales_around = |node: &Node| self.definition.type_of(node).scale_around_update;
        let joins_late =
            |node: &Node| node.mode == Mode::Join && !node.is_leaving && scales_around(node);
        let leaves_early = |node: &Node| node.is_leaving && scales_around(node);
        plan.phases.extend(self.phases(work(Operation::Add), |node| {
            is_waiting(node) && matches!(node.mode, Mode::Join | Mode::Replace) && !joins_late(node)
        }));
        plan.phases.extend(self.phases(work(Operation::Remove), leaves_early));
        plan.phases.extend(self.phases(Work::Update, |node| {
            is_updating && node.is_outdated() && !node.is_leaving && !is_retried(node)
        }));
        plan.phases
            .extend(self.phases(work(Operation::Add), |node| is_waiting(node) && joins_late(node)));
        plan.phases.extend(
            self.phases(work(Operation::Remove), |node| node.is_leaving && !leaves_early(node)),
        );
        plan.phases.retain(|phase| !phase.steps.is_empty());

        if !plan.phases.is_empty() || !plan.operations.is_empty() {
            let header = self
                .header(if self.is_deployed { "update" } else { "deploy" }, Origin::Configuration);
            // The claims of the remaining steps refer to the earlier id.
            let id = if plan.header.id == 0 { header.id } else { plan.header.id };
            self.plans.push(Plan { header: Header { id, ..header }, is_cancelled: false, ..plan });
        }
    }

    pub(super) fn plan_operation(
        &mut self,
        origin: Origin,
        operation: Operation,
        force: bool,
        is_selected: impl Fn(&Node) -> bool,
    ) {
        let phases = self.phases(Work::Operation(operation), is_selected);
        if !phases.is_empty() {
            let header = Header { force, ..self.header(&operation.to_string(), origin) };
            self.plans.push(Plan { header, phases, ..Plan::default() });
        }
    }

    /// Gives each replacement its own plan, because one replacement may have to wait for another.
    pub(super) fn plan_replacement(&mut self, name: &str, force: bool) {
        self.plans.retain(|plan| {
            !plan
                .steps()
                .any(|step| step.node == name && step.operation == Some(Operation::Replace))
        });
        self.plan_operation(Origin::Nodes, Operation::Replace, force, |node| node.name == name);
    }

    pub(super) fn plan_lost_nodes(&mut self, is_selected: impl Fn(&Node) -> bool) {
        let is_decommissioned =
            |node: &Node| node.operation() == Some(Operation::Remove) && node.goal == Goal::Held;
        let lost = self
            .nodes
            .values()
            .filter(|node| node.is_lost() && is_selected(node) && !is_decommissioned(node));
        for name in Vec::from_iter(lost.map(|node| node.name.clone())) {
            self.plan_replacement(&name, false);
        }
    }

    /// Starts a plan of the package. It replaces a failed run.
    pub(crate) fn run_plan(
        &mut self,
        name: &str,
        origin: Origin,
        arguments: &Values,
    ) -> Result<(), Error> {
        let package = Arc::clone(&self.definition.package);
        let spec = package
            .spec
            .plans
            .get(name)
            .ok_or_else(|| Error::unknown("plan", name, package.spec.plans.keys()))?;
        let arguments = complete(&spec.parameters, arguments)?;

        let is_same = |plan: &Plan| plan.header.origin.is_package() && plan.header.name == name;
        // A sequel starts over, because it must cover the latest operation. A user's request
        // overrides the schedule.
        let is_replaced = |plan: &Plan| {
            if plan.steps().any(|step| step.has_killed_node) {
                return origin == Origin::Manual;
            }
            plan.has(StepState::Failed)
                || origin == Origin::Sequel
                || (origin, plan.header.origin) == (Origin::Manual, Origin::Schedule)
        };
        self.plans.retain(|plan| !(is_same(plan) && is_replaced(plan)));
        if self.plans.iter().any(is_same) {
            return Err(Error::PlanExists(name.to_owned()));
        }

        let phases = Vec::from_iter(spec.phases.iter().map(|task| {
            let nodes = match &task.each {
                Some(kind) => Vec::from_iter(self.of_type(kind).map(|node| &node.name)),
                None => task.types().collect(),
            };
            let name = task
                .run
                .lines()
                .next()
                .unwrap_or(if task.add.is_some() { "add" } else { "remove" })
                .chars()
                .take(PHASE_NAME_CHARS_MAX)
                .collect();
            Phase::new(name, Work::Task(task.clone()), false, nodes)
        }));

        let header = Header { arguments, ..self.header(name, origin) };
        self.plans.push(Plan { header, phases, ..Plan::default() });
        Ok(())
    }

    /// Starts a plan with its default arguments, unless the plan is still running.
    pub(super) fn trigger(&mut self, name: &str, origin: Origin) {
        let _ = self.run_plan(name, origin, &Values::new());
    }

    pub(super) fn trigger_plans(&mut self, cx: &Context) {
        if std::mem::take(&mut self.session.needs_plan) || self.needs_update() {
            self.plan_configuration();
        }

        for agent in cx.drains.keys() {
            let drains = self
                .steps()
                .filter(|step| step.operation == Some(Operation::Drain) && step.is_open());
            let planned = BTreeSet::from_iter(drains.map(|step| step.node.clone()));
            self.plan_operation(Origin::Maintenance, Operation::Drain, false, |node| {
                node.agent() == Some(agent)
                    && node.goal == Goal::Running
                    && cx.is_draining(node)
                    && !planned.contains(&node.name)
            });
        }

        self.trigger_rotations();
        self.trigger_backup(cx);
        if self.is_deployed {
            self.trigger_schedules(cx);
        }
        if self.nodes.values().any(|node| node.mode == Mode::Restart) {
            self.trigger_recoveries(cx);
        }
    }

    fn trigger_backup(&mut self, cx: &Context) {
        let Some(&version) = cx.storages.get(self.parent_role()) else { return };

        // A backup that is still running has the earlier storage, so the new backup follows it.
        if self.writes_to_storage()
            && let Some(origin) = self.storage_trigger.due(version)
            && self.run_plan(BACKUP_PLAN, origin, &Values::new()).is_ok()
        {
            self.storage_trigger = StorageTrigger::started_by(version);
        }
    }

    fn trigger_recoveries(&mut self, cx: &Context) {
        let package = Arc::clone(&self.definition.package);
        for (name, spec) in &package.spec.plans {
            let Some(condition) = &spec.recover else { continue };
            let is_this =
                |plan: &Plan| plan.header.origin == Origin::Recovery && plan.header.name == *name;
            let is_needed = package.holds(condition, &self.scope(&cx.services)).unwrap_or(false);

            if !is_needed {
                self.plans.retain(|plan| {
                    !is_this(plan)
                        || plan
                            .steps()
                            .all(|step| step.attempt.is_some() || step.message.is_empty())
                });
            }
            if !is_needed
                || self.plans.iter().any(|plan| is_this(plan) && !plan.has(StepState::Failed))
            {
                self.session.recoveries.remove(name);
                continue;
            }

            let delay = spec.delay.map_or(RECOVERY_DELAY, |delay| delay.0.max(RECOVERY_DELAY_MIN));
            if cx.is_due(*self.session.recoveries.entry(name.clone()).or_insert(cx.now.plus(delay)))
            {
                self.session.recoveries.remove(name);
                self.trigger(name, Origin::Recovery);
            }
        }
    }

    fn header(&mut self, name: &str, origin: Origin) -> Header {
        Header { id: self.next_serial(), name: name.to_owned(), origin, ..Header::default() }
    }

    /// Returns one phase for each type that has selected nodes, or a single phase for
    /// `deploy_together`.
    fn phases(&self, work: Work, is_selected: impl Fn(&Node) -> bool) -> Vec<Phase> {
        let package = &self.definition.package;
        if package.spec.deploy_together && work.operation() == Some(Operation::Deploy) {
            let nodes = self.nodes.values().filter(|node| is_selected(node)).map(|node| &node.name);
            return vec![Phase::new("deploy".to_owned(), work, true, nodes)];
        }

        let phases = package.types.iter().filter_map(|kind| {
            let operation = work.operation()?;
            // Stopped nodes start together, because they may need a majority to become ready.
            let is_parallel = operation == Operation::Start
                || (!operation.stops() && package.spec.nodes[kind].parallel);
            let nodes = self.of_type(kind).filter(|node| is_selected(node)).map(|node| &node.name);
            Some(Phase::new(format!("{operation} {kind}"), work.clone(), is_parallel, nodes))
        });
        phases.filter(|phase| !phase.steps.is_empty()).collect()
    }
}
