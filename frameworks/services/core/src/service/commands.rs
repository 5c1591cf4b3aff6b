//! Requests of users. They change a copy of the service, so an error leaves no trace.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Deletion, Schedule, Service};
use crate::api::{NewNodes, NodeAction, NodeSelection, PlanAction};
use crate::backups::BACKUP_PLAN;
use crate::node::{Goal, Mode, Node};
use crate::plan::{Origin, Plan, Work};
use crate::release::Layout;
use crate::{Error, Operation, StepState, Values};

/// Maximum number of a service's nodes, and of its undeleted volumes. It keeps the service's record
/// within the masters' limit for a value.
const NODES_MAX: usize = 250;
/// Maximum number of a service's unfinished plans, which its record contains.
const PLANS_MAX: usize = 16;

/// The highest index that keeps a node's name within a DNS label.
const INDEX_MAX: u32 = 999_999;

impl Service {
    /// Changes parameters, and plans the steps that bring the nodes in line with them.
    pub(crate) fn configure(&mut self, changes: &Values) -> Result<(), Error> {
        self.redefine(changes)?;
        for node in self.nodes.values_mut() {
            node.forget_failures();
        }

        // The change may be the cure for a failed step.
        for plan in &mut self.plans {
            if plan.header.origin <= Origin::Sequel
                && !plan.steps().any(|step| step.has_killed_node)
            {
                plan.retry();
            }
        }

        self.plan_configuration();
        Ok(())
    }

    pub(super) fn redefine(&mut self, changes: &Values) -> Result<(), Error> {
        self.check_rotations()?;
        self.definition.set(changes)?;

        let schedules = self.definition.rehearse()?;
        self.schedules.retain(|plan, schedule| schedules.get(plan) == Some(&schedule.cron));
        for (plan, cron) in schedules {
            self.schedules.entry(plan).or_insert(Schedule::new(cron));
        }

        if !self.definition.writes_to_storage() {
            self.end_backups_to_storage();
        }

        let package = Arc::clone(&self.definition.package);
        self.last_success.retain(|plan, _| package.spec.plans.contains_key(plan));
        for (name, kind) in &package.spec.nodes {
            self.scale(name, self.definition.count(kind))?;
        }

        for node in self.nodes.values_mut() {
            node.outputs.retain(|name, _| {
                package.spec.tasks().any(|task| task.output.as_ref() == Some(name))
            });
            node.settings = self.definition.accept_settings(&node.settings)?;
        }

        // A port that becomes `same` keeps a number that clients know: preferably the leader's.
        let mut nodes = Vec::from_iter(self.nodes.values_mut());
        nodes.sort_by_key(|node| (node.ports.is_empty(), !node.is_leader(), node.index));
        for node in nodes {
            let (fingerprint, sizes) = self.definition.rehearse_node(node)?;
            self.definition.shared_ports.complete(&node.kind, &sizes.ports, &node.ports);
            node.fingerprint = fingerprint;
            node.layout = Layout::of(&sizes);
        }

        self.record_release()
    }

    /// Drops an unfinished backup to the storage, which could only fail now. A service that turns
    /// these backups on again begins with a backup.
    fn end_backups_to_storage(&mut self) {
        if !std::mem::take(&mut self.storage_trigger).is_unused() {
            self.plans.retain(|plan| plan.header.name != BACKUP_PLAN);
        }
    }

    pub(super) fn staying(&self, kind: &str) -> usize {
        self.of_type(kind).filter(|node| !node.is_leaving).count()
    }

    /// Removes the highest indexes first. Before it adds nodes, it revokes the removals that have
    /// not begun.
    fn scale(&mut self, kind: &str, count: usize) -> Result<(), Error> {
        let is_undecided =
            |node: &&mut Node| node.kind == kind && node.operation() != Some(Operation::Remove);
        let mut nodes = Vec::from_iter(self.nodes.values_mut().filter(is_undecided));
        nodes.sort_by_key(|node| (node.is_leaving, node.index));
        for (rank, node) in nodes.iter_mut().enumerate() {
            node.is_leaving = rank >= count;
        }
        for _ in nodes.len()..count {
            self.insert_node(kind, self.next_index(kind), Values::new())?;
        }
        Ok(())
    }

    fn next_index(&self, kind: &str) -> u32 {
        self.next_indexes
            .get(kind)
            .copied()
            .unwrap_or(self.definition.package.spec.nodes[kind].first_index)
    }

    fn insert_node(&mut self, kind: &str, index: u32, settings: Values) -> Result<(), Error> {
        Error::check_limit(
            "nodes and undeleted volumes",
            self.nodes.len() + self.doomed.len() + 1,
            NODES_MAX,
        )?;
        if !(self.next_index(kind)..=INDEX_MAX).contains(&index) {
            return Err(Error::Indexes(self.next_index(kind)));
        }

        let is_founder = !self.is_deployed
            && self.nodes.values().all(|node| node.is_blank() && node.claim.is_none());
        let node =
            Node::new(kind, index, if is_founder { Mode::Bootstrap } else { Mode::Join }, settings);
        self.next_indexes.insert(kind.to_owned(), index + 1);
        self.nodes.insert(node.name.clone(), node);
        Ok(())
    }

    /// Returns the changes that make the count parameters match the nodes.
    fn changed_counts(&self) -> Values {
        let spec = &self.definition.package.spec;
        let changed = spec.nodes.iter().filter(|(name, kind)| {
            spec.parameters.contains_key(&kind.count)
                && self.staying(name) != self.definition.count(kind)
        });
        changed.map(|(name, kind)| (kind.count.clone(), self.staying(name).into())).collect()
    }

    /// Like [`Self::changed_counts`], but refuses a change of a fixed count.
    pub(super) fn counts(&self) -> Result<Values, Error> {
        let counts = self.changed_counts();

        // Through `when`, a fixed count can depend on the other counts.
        let mut counted = self.definition.clone();
        counted.parameters.extend(counts.clone());
        for (name, kind) in &self.definition.package.spec.nodes {
            let valid = [self.definition.count(kind), counted.count(kind)];
            if !valid.contains(&self.staying(name)) {
                return Err(Error::FixedCount(name.clone()));
            }
        }
        Ok(counts)
    }

    /// Adds nodes, but no plan that starts them.
    pub(crate) fn add_nodes(&mut self, new: &NewNodes) -> Result<(), Error> {
        let kind = &new.r#type;
        let types = &self.definition.package.types;
        if !types.contains(kind) {
            return Err(Error::unknown("node type", kind, types));
        }

        let next = self.next_index(kind);
        let (first, last) = new.indexes.unwrap_or((next, next));
        if first > last {
            return Err(Error::Indexes(next));
        }

        let settings = self.definition.accept_settings(&new.parameters)?;
        if !settings.is_empty() {
            self.check_not_cancelled(&BTreeSet::new())?;
        }
        for index in first..=last {
            self.insert_node(kind, index, settings.clone())?;
        }
        self.redefine(&self.counts()?)
    }

    pub(crate) fn act_on_nodes(
        &mut self,
        action: NodeAction,
        selection: &NodeSelection,
        force: bool,
    ) -> Result<(), Error> {
        let names = self.select(&selection.nodes)?;
        if matches!(action, NodeAction::Update) {
            self.check_not_cancelled(&names)?;
        }

        let is_selected = |node: &Node| names.contains(&node.name);
        let mut selected = self.nodes.values_mut().filter(|node| is_selected(node));
        match action {
            NodeAction::Update => {
                let settings = Values::from_iter(
                    selection.parameters.clone().into_iter().filter(|(_, value)| !value.is_null()),
                );
                let settings = self.definition.accept_settings(&settings)?;
                for node in selected {
                    node.settings.retain(|name, _| !selection.parameters.contains_key(name));
                    node.settings.extend(settings.clone());
                }
                return self.configure(&Values::new());
            }
            NodeAction::Remove => {
                for node in selected {
                    node.is_leaving = true;
                }
                self.configure(&self.counts()?)?;
                if force {
                    self.plan_operation(Origin::Nodes, Operation::Remove, force, is_selected);
                }
            }
            NodeAction::Start if selected.all(|node| node.goal == Goal::Running) => {
                return Err(Error::NotStopped);
            }
            NodeAction::Start => {
                self.plan_operation(Origin::Nodes, Operation::Start, force, is_selected);
            }
            NodeAction::Stop => {
                self.plan_operation(Origin::Nodes, Operation::Stop, force, is_selected);
            }
            NodeAction::Restart => {
                self.plan_operation(Origin::Nodes, Operation::Restart, force, is_selected);
            }
            NodeAction::Replace => {
                let volumes = self.doomed.len()
                    + self.nodes.values().map(|node| node.retired.len()).sum::<usize>();
                Error::check_limit("undeleted volumes", volumes, NODES_MAX)?;
                for name in &names {
                    self.plan_replacement(name, force);
                }
            }
        }

        Error::check_limit("unfinished plans", self.plans.len(), PLANS_MAX)
    }

    /// Returns the nodes that have one of `words` as their name or type.
    fn select(&self, words: &[String]) -> Result<BTreeSet<String>, Error> {
        let words = BTreeSet::from_iter(words);
        let known =
            BTreeSet::from_iter(self.definition.package.types.iter().chain(self.nodes.keys()));
        if let Some(word) = words.difference(&known).next() {
            return Err(Error::unknown("node", word, known.iter().copied()));
        }
        let nodes = self
            .nodes
            .values()
            .filter(|node| words.contains(&node.name) || words.contains(&node.kind));
        Ok(nodes.map(|node| node.name.clone()).collect())
    }

    pub(crate) fn act_on_plans(
        &mut self,
        action: PlanAction,
        name: Option<&str>,
        force: bool,
    ) -> Result<(), Error> {
        let is_selected = |plan: &Plan| {
            name.is_none_or(|name| plan.header.name == name || name.parse() == Ok(plan.header.id))
        };
        if let Some(name) = name
            && !self.plans.iter().any(is_selected)
        {
            return Err(Error::unknown(
                "unfinished plan",
                name,
                self.plans.iter().map(|plan| &plan.header.name),
            ));
        }

        let mut plans = std::mem::take(&mut self.plans);
        for plan in plans.iter_mut().filter(|plan| is_selected(plan)) {
            plan.is_paused = action == PlanAction::Pause;
            match action {
                PlanAction::Pause | PlanAction::Resume => {}
                PlanAction::Retry => {
                    plan.header.force |= force;
                    plan.retry();
                    for node in self.nodes.values_mut() {
                        node.forget_failures();
                    }
                }
                PlanAction::Cancel => self.cancel(plan, force),
            }
        }
        self.plans = plans;

        // A node whose removal was cancelled stays.
        let removals = BTreeSet::from_iter(
            self.steps()
                .filter(|step| step.operation == Some(Operation::Remove))
                .map(|step| step.node.clone()),
        );
        for node in self.nodes.values_mut() {
            node.is_leaving &= removals.contains(&node.name);
        }

        // Nodes that were added in the meantime can bring the count above its limit. The next
        // update then removes a node. It also completes a type whose removal was cancelled halfway.
        let counts = self.changed_counts();
        if self.definition.clone().set(&counts).is_ok() {
            self.definition.parameters.extend(counts);
        }
        Ok(())
    }

    /// Lets the steps that have passed their gates finish. If such a step has failed, or with
    /// `force`, its node is started instead, so that `after_start` can undo the preparations for
    /// the stop. A server that has failed to start is not awaited again.
    fn cancel(&mut self, plan: &mut Plan, force: bool) {
        if !plan.is_cancelled {
            self.cancel_rotation(&plan.header);
        }
        plan.is_cancelled = true;
        if plan.header.origin == Origin::Configuration {
            self.releases.is_cancelled = true;
        }

        plan.keep_committed_steps();
        for phase in &mut plan.phases {
            for step in
                phase.steps.iter_mut().filter(|step| force || step.state == StepState::Failed)
            {
                let was_stopping =
                    step.operation.replace(Operation::Start).is_some_and(Operation::stops);
                let has_failed_start = step.state == StepState::Failed && step.has_failed_start;
                step.reset(StepState::Complete);

                let Some(node) = self.nodes.get_mut(&step.node) else { continue };
                node.claim = None;
                if was_stopping
                    && !has_failed_start
                    && node.mode == Mode::Restart
                    && !node.is_lost()
                {
                    phase.work = Work::Operation(Operation::Start);
                    step.state = StepState::Running;
                    step.actions = Operation::Start.actions(node).into();
                }
            }
        }
    }

    pub(crate) fn delete(&mut self, data: bool, force: bool) {
        if data && force && self.deletion == Some(Deletion::DeleteData) {
            // The nodes that still wait for their turn to stop must not be left running.
            self.nodes.retain(|_, node| node.tasks().any(|(_, task)| !task.is_killed));
            self.doomed.clear();
        }

        self.deletion =
            self.deletion.max(Some(if data { Deletion::DeleteData } else { Deletion::KeepData }));
        self.plans.clear();
        self.end_backups_to_storage();
        self.restore.take_if(|restore| restore.is_held);
        for node in self.nodes.values_mut() {
            node.goal = Goal::Held;
            node.claim = None;
        }
    }

    /// Reverts a deletion that has kept the data.
    pub(crate) fn revive(&mut self) -> Result<(), Error> {
        if self.deletion.take() != Some(Deletion::KeepData) {
            return Err(Error::Exists(self.name().to_owned()));
        }
        self.plan_lost_nodes(|_| true);
        Ok(())
    }
}
