//! Limits on the master's memory that the frameworks of one principal may use, including their
//! tasks and executors.
//!
//! The master stores the descriptions of frameworks and tasks. The module `size` limits each single
//! message, but a client can subscribe any number of frameworks and launch thousands of small tasks
//! with long descriptions. Therefore all frameworks of a principal share a memory budget. When it
//! is used up, new frameworks and tasks are rejected; existing frameworks and tasks stay. One
//! framework can serve many teams, so each of its top-level roles may use only a share of the
//! budget.
//!
//! A second budget limits the work that the frameworks of one principal cause in the allocator.
//!
//! All unauthenticated frameworks count as one principal.

use mezzo_limits::{Budget, fits_share};
use mezzo_proto::{memory_of, v1};
use mezzo_types::{FrameworkId, Principal, TaskId, top_level_role};

use super::{DemandCost, Framework, Frameworks, roles_of};
use crate::invariants::Violation;
use crate::operations::OperationsOfFramework;
use crate::refusal::{Refusal, too_large};
use crate::size;
use crate::tasks::Task;
use crate::validation::ConstraintsOfRoles;

/// Memory budget of each principal, in bytes: enough for 10,000 frameworks and 500,000 tasks with
/// 1 KiB of description each.
///
/// The budget covers frameworks with their roles and offer constraints ([`FrameworkBytes::new`]),
/// tasks ([`size::of_task`]), executors, operations, and task statuses larger than 1 KiB. Once it
/// is used up, the master stores further statuses without their details. Tasks that agents report
/// may fill the budget to twice this size ([`Frameworks::has_room_for_report`]).
const BYTES_MAX: usize = 1 << 30;

/// Limits on one agent registration: the number of reported frameworks that the master does not
/// know, and the total number of their roles. Agents report such frameworks after the registry was
/// lost. The limits are needed because the master handles no other request while it adds these
/// frameworks.
const REPORTED_FRAMEWORKS_MAX: usize = 1000;
const REPORTED_ROLES_MAX: usize = 20_000;

/// Fixed memory overhead of a framework: its streams, queues and timers.
const FRAMEWORK_BYTES: usize = 16 << 10;

/// Returns the memory that the allocator needs for a framework's roles, in bytes.
fn roles_bytes(info: &v1::FrameworkInfo) -> usize {
    roles_of(info).iter().map(|role| size::of_role(role)).sum()
}

/// Maximum sum of [`allocation_work`] over all frameworks of one principal. The allocator cannot
/// pause while it checks one agent against all frameworks, so without a limit one principal could
/// stall the master. A demand counts too: 1, plus 1 for each resource and label, plus its
/// constraints.
const WORK_MAX: usize = 50_000;

/// Estimates the allocator's cost of checking whether one agent can be offered to the framework.
/// The cost is 1 for each component of a role name (2 for `eng/web`), each amount in a minimum
/// offer size, and each offer constraint. Constraints with regular expressions cost more.
fn allocation_work(info: &v1::FrameworkInfo, constraints: &ConstraintsOfRoles) -> usize {
    let levels: usize = roles_of(info).iter().map(|role| role.split('/').count()).sum();
    let amounts: usize = info
        .offer_filters
        .values()
        .filter_map(|filters| filters.min_allocatable_resources.as_ref())
        .flat_map(|minimum| &minimum.quantities)
        .map(|alternative| alternative.quantities.len())
        .sum();
    let matching: usize =
        constraints.by_role.values().map(|role_constraints| role_constraints.extra_work()).sum();
    levels + amounts + matching
}

/// Memory that frameworks use, by the principal that subscribed them. Unauthenticated frameworks
/// share one budget.
#[derive(Debug)]
pub(super) struct FrameworkBudgets {
    bytes: Budget<Option<Principal>>,
    /// Estimated allocator cost ([`allocation_work`]) of all frameworks of each principal.
    work: Budget<Option<Principal>>,
}

/// Number of bytes that a framework counts against the memory budget of its principal.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct FrameworkBytes {
    /// Size of the FrameworkInfo and the offer constraints.
    base: usize,
    /// Size of the FrameworkInfo alone, which `base` includes.
    pub(super) info: usize,
    /// Size of the framework's tasks, executors and operations.
    tasks: usize,
    /// Estimated cost of the framework in the allocator ([`allocation_work`]). It is not a size in
    /// bytes, and counts against a separate limit.
    work: usize,
    /// The cost of the framework's demands in all its roles.
    demands: DemandCost,
}

impl FrameworkBytes {
    pub(crate) fn new(info: &v1::FrameworkInfo, constraints: &ConstraintsOfRoles) -> Self {
        let work = allocation_work(info, constraints);
        let parsed_bytes: usize =
            constraints.by_role.values().map(|role_constraints| role_constraints.bytes()).sum();
        let constraints = parsed_bytes + memory_of(&*constraints.original);
        let roles = roles_bytes(info);
        let info = memory_of(info);
        Self { base: FRAMEWORK_BYTES + roles + info + constraints, info, work, ..Self::default() }
    }

    pub(crate) fn total(self) -> usize {
        self.base + self.tasks + self.demands.bytes
    }
}

impl Default for FrameworkBudgets {
    fn default() -> Self {
        Self { bytes: Budget::per_holder(BYTES_MAX), work: Budget::per_holder(WORK_MAX) }
    }
}

impl FrameworkBudgets {
    pub(super) fn add(&mut self, framework: &Framework) {
        self.bytes.take(&framework.principal, framework.bytes.total());
        self.work.take(&framework.principal, framework.bytes.work + framework.bytes.demands.work);
    }

    /// Subtracts a framework from its principal's budget. The framework must not have changed since
    /// it was added.
    pub(super) fn remove(&mut self, framework: &Framework) {
        self.bytes.release(&framework.principal, framework.bytes.total());
        self.work
            .release(&framework.principal, framework.bytes.work + framework.bytes.demands.work);
    }

    /// Updates the budget after the framework's description changed.
    pub(super) fn replace(&mut self, framework: &mut Framework, new: FrameworkBytes) {
        self.remove(framework);
        let FrameworkBytes { tasks, demands, .. } = framework.bytes;
        framework.bytes = FrameworkBytes { tasks, demands, ..new };
        self.add(framework);
    }

    /// Updates the budgets after the framework's demands in one role changed.
    pub(super) fn replace_demands(
        &mut self,
        framework: &mut Framework,
        old: DemandCost,
        new: DemandCost,
    ) {
        self.remove(framework);
        let sum = &mut framework.bytes.demands;
        sum.bytes = sum.bytes - old.bytes + new.bytes;
        sum.work = sum.work - old.work + new.work;
        self.add(framework);
    }

    /// Adds the size of a task or executor to the memory usage of its principal and of its
    /// framework.
    pub(super) fn charge(
        &mut self,
        principal: &Option<Principal>,
        framework_bytes: &mut FrameworkBytes,
        bytes: usize,
    ) {
        framework_bytes.tasks += bytes;
        self.bytes.take(principal, bytes);
    }

    /// Subtracts the size of a task or executor from the memory usage of its principal and of its
    /// framework.
    pub(super) fn discharge(
        &mut self,
        principal: &Option<Principal>,
        framework_bytes: &mut FrameworkBytes,
        bytes: usize,
    ) {
        framework_bytes.tasks = framework_bytes.tasks.saturating_sub(bytes);
        self.bytes.release(principal, bytes);
    }

    /// Checks that the principal's frameworks stay within `WORK_MAX` if their estimated allocator
    /// cost ([`allocation_work`]) grows by `extra`.
    pub(super) fn check_work(
        &self,
        principal: &Option<Principal>,
        extra: usize,
    ) -> Result<(), Refusal> {
        if extra == 0 || self.work.fits(principal, extra) {
            return Ok(());
        }
        let total = self.work.usage(principal) + extra;
        Err(too_large!(
            "the frameworks of {} would have too many roles, offer filters, offer constraints and demands: \
             the allocator would need {total} checks per agent, but the limit is {WORK_MAX}; \
             use fewer roles, filters, constraints or demands, or remove frameworks, which kills their tasks",
            describe_owner(principal.as_deref())
        ))
    }

    /// Returns the part of `WORK_MAX` that the principal's frameworks do not use.
    pub(super) fn free_work(&self, principal: &Option<Principal>) -> usize {
        WORK_MAX.saturating_sub(self.work.usage(principal))
    }

    /// Checks that `extra` bytes fit into the principal's budget.
    pub(super) fn check(&self, principal: &Option<Principal>, extra: usize) -> Result<(), Refusal> {
        if self.bytes.fits(principal, extra) {
            return Ok(());
        }
        let total = self.bytes.usage(principal) + extra;
        Err(too_large!(
            "the frameworks of {}, with their tasks and executors, would take {total} bytes of \
             the master's memory, but the limit is {} bytes: shorten their labels, kill tasks, or \
             remove frameworks, which kills all their tasks",
            describe_owner(principal.as_deref()),
            self.bytes.max_per_holder
        ))
    }
}

/// Returns the key under which a role counts in `Framework::bytes_by_role`.
pub(super) fn share_key(role: &str) -> String {
    top_level_role(role).to_owned()
}

/// Formats the owner of a budget for error messages.
pub(crate) fn describe_owner(principal: Option<&str>) -> String {
    match principal {
        Some(principal) => format!("principal '{principal}'"),
        None => "callers without a principal".to_owned(),
    }
}

impl Frameworks {
    /// Checks that a framework's `FrameworkInfo` and offer constraints fit into its principal's
    /// budgets for memory and for allocator work. A known framework always passes if it needs no
    /// more of either than before.
    pub(crate) fn check_budget(
        &self,
        known: Option<&Framework>,
        principal: Option<&str>,
        bytes: FrameworkBytes,
    ) -> Result<(), Refusal> {
        let extra = bytes.base.saturating_sub(known.map_or(0, |known| known.bytes.base));
        let owner =
            known.and_then(|known| known.principal.clone()).or(principal.map(Principal::new));
        let extra_work = bytes.work.saturating_sub(known.map_or(0, |known| known.bytes.work));
        self.budgets.check_work(&owner, extra_work)?;
        if extra == 0 { Ok(()) } else { self.budgets.check(&owner, extra) }
    }

    /// Checks that the principal's memory budget, and the role's share of it, have room for the
    /// tasks to be launched and for their new executors.
    pub(crate) fn check_task_budget<'a>(
        &self,
        framework: &FrameworkId,
        role: &str,
        tasks: impl IntoIterator<Item = &'a v1::TaskInfo>,
        executors: impl IntoIterator<Item = &'a v1::ExecutorInfo>,
    ) -> Result<(), Refusal> {
        let Some(framework) = self.by_id.get(framework) else { return Ok(()) };
        let tasks: usize = tasks.into_iter().map(size::of_task).sum();
        let extra = tasks + executors.into_iter().map(memory_of).sum::<usize>();
        self.budgets.check(&framework.principal, extra)?;

        let role = share_key(role);
        let held = framework.bytes_by_role.usage(&role);
        let budget = &self.budgets.bytes;
        let free = budget.max_per_holder.saturating_sub(budget.usage(&framework.principal));
        if framework.roles.len() == 1 || fits_share(held, extra, free) {
            return Ok(());
        }

        Err(too_large!(
            "the framework's tasks and executors in role '{role}' would take {} bytes of the \
             master's memory, which exceeds the role's share of the {} bytes of {}: remove tasks \
             of the role, or shorten their labels",
            held + extra,
            budget.max_per_holder,
            describe_owner(framework.principal.as_deref())
        ))
    }

    /// Checks that the principal's memory budget is not exceeded, so that the master can store
    /// another operation.
    pub(crate) fn check_operation_budget(&self, framework: &Framework) -> Result<(), Refusal> {
        self.budgets.check(&framework.principal, 0)
    }

    /// Returns whether the master may store `bytes` more for a task or executor that an agent
    /// reports. The limit here is twice the memory budget of the framework's principal: the task is
    /// already running, and other tasks may have used up the budget while the agent was
    /// disconnected.
    pub(crate) fn has_room_for_report(&self, framework: &FrameworkId, bytes: usize) -> bool {
        let Some(framework) = self.by_id.get(framework) else { return false };
        let used = self.budgets.bytes.usage(&framework.principal);
        used + bytes <= self.budgets.bytes.max_per_holder.saturating_mul(2)
    }

    /// Charges the principal's budget for storing a task status of `bytes` bytes. Only the excess
    /// over the task's largest earlier status is charged. Returns false if that does not fit the
    /// budget, or if the task is unknown.
    pub(crate) fn charge_status(
        &mut self,
        framework: &FrameworkId,
        id: &TaskId,
        bytes: usize,
    ) -> bool {
        let Some(framework) = self.by_id.get_mut(framework) else { return false };
        let Some(mut task) = framework.tasks.get_mut(id) else { return false };
        let extra = bytes.saturating_sub(task.status_bytes);
        if extra > 0 && self.budgets.check(&framework.principal, extra).is_err() {
            return false;
        }

        task.status_bytes += extra;
        if extra > 0 {
            framework.bytes_by_role.take(&share_key(&task.role), extra);
        }
        self.budgets.charge(&framework.principal, &mut framework.bytes, extra);
        true
    }

    /// Changes a framework's list of operations, and updates the budget.
    pub(crate) fn change_operations(
        &mut self,
        id: &FrameworkId,
        change: impl FnOnce(&mut OperationsOfFramework),
    ) {
        let Some(Framework { principal, bytes, operations, .. }) = self.by_id.get_mut(id) else {
            return;
        };
        self.budgets.discharge(principal, bytes, operations.charge());
        change(operations);
        self.budgets.charge(principal, bytes, operations.charge());
    }

    /// Checks the number and size of the unknown frameworks in an agent's registration, before the
    /// master adds them. These frameworks have no authenticated principal, so they count against
    /// the memory budget of unauthenticated callers.
    pub(crate) fn check_reported(&self, frameworks: &[v1::FrameworkInfo]) -> Result<(), Refusal> {
        let is_unknown = |info: &&v1::FrameworkInfo| {
            let id = info.id.as_ref().map(|id| id.value.as_str());
            id.is_some_and(|id| !self.by_id.contains_key(id))
        };
        let unknown = frameworks.iter().filter(is_unknown);
        let count = unknown.clone().count();
        let roles: usize = unknown.clone().map(|info| info.roles.len()).sum();
        if count > REPORTED_FRAMEWORKS_MAX || roles > REPORTED_ROLES_MAX {
            return Err(too_large!(
                "the agent reports {count} frameworks that this cluster does not know, with \
                 {roles} roles in total: a registration may add at most {REPORTED_FRAMEWORKS_MAX} \
                 frameworks and {REPORTED_ROLES_MAX} roles; stop the tasks of some of these \
                 frameworks on the agent"
            ));
        }

        let extra: usize =
            unknown.map(|info| FRAMEWORK_BYTES + roles_bytes(info) + memory_of(info)).sum();
        if extra == 0 { Ok(()) } else { self.budgets.check(&None, extra) }
    }

    /// Checks that each budget equals the sum over the stored frameworks, tasks and executors.
    /// `executor_bytes` returns the size of an executor's description.
    pub(crate) fn check_budgets(
        &self,
        executor_bytes: impl Fn(&Framework) -> usize,
    ) -> Result<(), Violation> {
        let violation = |detail: String| Err(Violation { name: "bounded", detail });
        let mut sums = Budget::per_holder(self.budgets.bytes.max_per_holder);
        for framework in self.iter() {
            let tasks: usize = framework.tasks.iter().map(Task::bytes).sum();
            let actual = tasks + executor_bytes(framework) + framework.operations.charge();
            if framework.bytes.tasks != actual {
                return violation(format!(
                    "the tasks, executors and operations of framework '{}' take {actual} bytes, but \
                     its memory budget records {}",
                    framework.id, framework.bytes.tasks
                ));
            }

            if framework.bytes_by_role.total() + framework.operations.charge() != actual {
                return violation(format!(
                    "the tasks, executors and operations of framework '{}' take {actual} bytes, but \
                     the shares of its roles record {:?}",
                    framework.id, framework.bytes_by_role
                ));
            }

            sums.take(&framework.principal, framework.bytes.total());
        }

        if sums == self.budgets.bytes {
            Ok(())
        } else {
            violation(format!(
                "the frameworks take {sums:?} bytes by principal, but the memory budgets record \
                 {:?}",
                self.budgets
            ))
        }
    }

    /// Returns the size of each principal's budget, in bytes, so that tests can change it.
    #[cfg(test)]
    pub(crate) fn budget_bytes_max(&mut self) -> &mut usize {
        &mut self.budgets.bytes.max_per_holder
    }
}
