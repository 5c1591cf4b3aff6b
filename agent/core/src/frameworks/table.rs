//! [`Frameworks`]: the frameworks on this agent, and the memory that their tasks and executors use.
//!
//! A new task beyond a limit gets `TASK_DROPPED` with `REASON_CONTAINER_LAUNCH_FAILED`, or
//! `TASK_LOST` if its framework is not partition-aware.

use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_limits::{fits_share, room_in_share};
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::framework_info::capability;
use mezzo_proto::{memory_of, v1};
use mezzo_types::FrameworkId;

use crate::admission::AdmissionError;
use crate::descriptions::Descriptions;
use crate::effect::{Change, ViewChange};
use crate::executors::Executors;
use crate::invariants::Violation;
use crate::memory_budget::FrameworkBudget;
use crate::output::Output;
use crate::role_shares::{RoleShares, TopLevelRole};
use crate::tasks::Tasks;

/// Maximum memory that the agent uses to store the descriptions of all tasks and executors. A
/// typical task takes 5 KiB.
///
/// The limit is soft: a framework or principal that uses less than an equal share still gets memory
/// (see `FrameworkBudget`).
const ALL_BYTES_MAX: usize = 192 << 20;
/// Maximum memory that the agent uses to store the descriptions of one framework's tasks and
/// executors. Each role has a share of it.
const FRAMEWORK_BYTES_MAX: usize = 96 << 20;
/// Maximum number of tasks and executors on the agent, including ended tasks with unacknowledged
/// updates. The limit bounds the size of the `Register` message, and the number of status updates
/// that the agent resends after registering.
///
/// Each principal has a share of this limit, and each role a share of its framework's part.
const MEMBERS_MAX: usize = 16_000;

#[derive(Debug)]
pub(crate) struct Frameworks {
    by_id: BTreeMap<FrameworkId, Framework>,
    memory: FrameworkBudget,
    /// Number of tasks and executors of all frameworks.
    members: usize,
    memory_by_role: RoleShares,
    members_by_role: RoleShares,
}

#[derive(Debug)]
struct Framework {
    info: Arc<v1::FrameworkInfo>,
    info_bytes: usize,
    /// Number of tasks and executors.
    members: usize,
    /// The master has removed the framework, and waits for the end of its tasks and executors.
    shutting_down: bool,
}

impl Frameworks {
    pub(crate) fn new() -> Self {
        Frameworks {
            by_id: BTreeMap::new(),
            memory: FrameworkBudget::new(ALL_BYTES_MAX, FRAMEWORK_BYTES_MAX),
            members: 0,
            memory_by_role: RoleShares::default(),
            members_by_role: RoleShares::default(),
        }
    }

    pub(crate) fn contains(&self, id: &FrameworkId) -> bool {
        self.by_id.contains_key(id)
    }

    pub(crate) fn info(&self, id: &FrameworkId) -> Option<&Arc<v1::FrameworkInfo>> {
        Some(&self.by_id.get(id)?.info)
    }

    pub(crate) fn principal(&self, id: &FrameworkId) -> Option<&str> {
        self.info(id)?.principal.as_deref()
    }

    pub(crate) fn infos(&self) -> impl Iterator<Item = &v1::FrameworkInfo> {
        self.by_id.values().map(|framework| &*framework.info)
    }

    pub(crate) fn has_capability(&self, id: &FrameworkId, wanted: capability::Type) -> bool {
        self.info(id).is_some_and(|info| {
            info.capabilities.iter().any(|capability| capability.r#type() == wanted)
        })
    }

    /// Returns `precise` for a partition-aware framework, and `TASK_LOST` for any other or unknown
    /// framework.
    pub(crate) fn lost_or(&self, id: &FrameworkId, precise: TaskState) -> TaskState {
        if self.has_capability(id, capability::Type::PartitionAware) {
            precise
        } else {
            TaskState::TaskLost
        }
    }

    /// Checks that `info` keeps the user of a known framework. A framework cannot change its user,
    /// so another user means another framework with the same id. That framework must not take over
    /// the sandboxes of existing tasks.
    pub(crate) fn check_user(
        &self,
        id: &FrameworkId,
        info: &v1::FrameworkInfo,
    ) -> Result<(), AdmissionError> {
        if self.info(id).is_none_or(|existing| existing.user == info.user) {
            return Ok(());
        }
        Err(AdmissionError::OtherUser(id.clone()))
    }

    /// Adds a framework or replaces its description, unless that would change its user. Returns
    /// whether anything changed.
    pub(crate) fn put(
        &mut self,
        id: &FrameworkId,
        info: Arc<v1::FrameworkInfo>,
        output: &mut Output,
    ) -> bool {
        if self.info(id) == Some(&info) || self.check_user(id, &info).is_err() {
            return false;
        }

        output.view(ViewChange::Framework(id.clone(), info.clone()));
        let info_bytes = memory_of(&*info);
        self.memory.take(id, info.principal.as_deref(), info_bytes);
        if let Some(framework) = self.by_id.get_mut(id) {
            self.memory.release(id, framework.info_bytes);
            framework.info = info;
            framework.info_bytes = info_bytes;
        } else {
            self.by_id.insert(
                id.clone(),
                Framework { info, info_bytes, members: 0, shutting_down: false },
            );
        }
        true
    }

    /// Counts a new task or executor that uses `bytes` of memory.
    pub(crate) fn add_member(&mut self, id: &FrameworkId, role: &TopLevelRole, bytes: usize) {
        let Some(framework) = self.by_id.get_mut(id) else { return };
        framework.members += 1;
        self.members += 1;
        self.memory.take(id, framework.info.principal.as_deref(), bytes);
        self.members_by_role.take(id, role, 1);
        self.memory_by_role.take(id, role, bytes);
    }

    pub(crate) fn resize_member(
        &mut self,
        id: &FrameworkId,
        role: &TopLevelRole,
        old_bytes: usize,
        new_bytes: usize,
    ) {
        if old_bytes != new_bytes {
            let principal =
                self.by_id.get(id).and_then(|framework| framework.info.principal.as_deref());
            self.memory.release(id, old_bytes);
            self.memory.take(id, principal, new_bytes);
            self.memory_by_role.release(id, role, old_bytes);
            self.memory_by_role.take(id, role, new_bytes);
        }
    }

    pub(crate) fn remove_member(&mut self, id: &FrameworkId, role: &TopLevelRole, bytes: usize) {
        let Some(framework) = self.by_id.get_mut(id) else { return };
        framework.members -= 1;
        self.members -= 1;
        self.memory.release(id, bytes);
        self.members_by_role.release(id, role, 1);
        self.memory_by_role.release(id, role, bytes);
    }

    /// Checks that new tasks of this size fit into the memory that the framework and the role may
    /// use.
    pub(crate) fn check_memory(
        &self,
        id: &FrameworkId,
        info: &v1::FrameworkInfo,
        role: &TopLevelRole,
        bytes: usize,
    ) -> Result<(), AdmissionError> {
        let used_bytes = self.memory.usage(id);
        if !self.memory.fits(id, info.principal.as_deref(), bytes) {
            return Err(AdmissionError::FrameworkMemory { used_bytes, bytes });
        }
        let free = FRAMEWORK_BYTES_MAX.saturating_sub(used_bytes);
        if !self.memory_by_role.fits(id, role, bytes, free) {
            let used_bytes = self.memory_by_role.usage(id, role);
            return Err(AdmissionError::RoleMemory { role: role.clone(), used_bytes, bytes });
        }
        Ok(())
    }

    /// Checks that a framework may add `count` tasks and executors in a role.
    pub(crate) fn check_count(
        &self,
        id: &FrameworkId,
        info: &v1::FrameworkInfo,
        role: &TopLevelRole,
        count: usize,
    ) -> Result<(), AdmissionError> {
        self.check_principal_count(info, count)?;
        let members = self.by_id.get(id).map_or(0, |framework| framework.members);
        let free = room_in_share(members, MEMBERS_MAX.saturating_sub(self.members));
        if self.members_by_role.fits(id, role, count, free) {
            return Ok(());
        }
        let used = self.members_by_role.usage(id, role);
        Err(AdmissionError::RoleCount { role: role.clone(), used, count })
    }

    /// Checks that `count` more tasks and executors fit into the share of the framework's
    /// principal.
    fn check_principal_count(
        &self,
        info: &v1::FrameworkInfo,
        count: usize,
    ) -> Result<(), AdmissionError> {
        let free = MEMBERS_MAX.saturating_sub(self.members);
        if fits_share(self.members, count, free) {
            return Ok(());
        }

        let principal_frameworks =
            self.by_id.values().filter(|framework| framework.info.principal == info.principal);
        let used: usize = principal_frameworks.map(|framework| framework.members).sum();
        if fits_share(used, count, free) {
            return Ok(());
        }
        Err(AdmissionError::PrincipalCount { used, count })
    }

    pub(super) fn begin_shutdown(&mut self, id: &FrameworkId) {
        if let Some(framework) = self.by_id.get_mut(id) {
            framework.shutting_down = true;
        }
    }

    pub(super) fn is_shutting_down(&self, id: &FrameworkId) -> bool {
        self.by_id.get(id).is_some_and(|framework| framework.shutting_down)
    }

    /// Removes a framework that has no tasks and no executors. Returns whether it was removed.
    pub(super) fn remove_if_idle(&mut self, id: &FrameworkId, output: &mut Output) -> bool {
        let Some(idle) = self.by_id.get(id).filter(|framework| framework.members == 0) else {
            return false;
        };
        self.memory.release(id, idle.info_bytes);
        self.by_id.remove(id);
        output.view(ViewChange::FrameworkGone(id.clone()));
        true
    }

    /// Returns the `FrameworkInfo` to put into a task or executor record. A large `FrameworkInfo`
    /// is stored in a separate record, which is added to `changes` unless it exists already.
    pub(crate) fn info_for_record(
        &self,
        id: &FrameworkId,
        descriptions: &mut Descriptions,
        changes: &mut Vec<Change>,
    ) -> Option<v1::FrameworkInfo> {
        let Framework { info, info_bytes, .. } = self.by_id.get(id)?;
        let summary = descriptions.store_framework(id, info, *info_bytes, changes);
        Some(summary.unwrap_or_else(|| (**info).clone()))
    }

    pub(crate) fn check_invariants(
        &self,
        tasks: &Tasks,
        executors: &Executors,
    ) -> Result<(), Violation> {
        for (id, entry) in &self.by_id {
            let tasks = tasks.iter().filter(|(key, _)| key.0 == *id).map(|(_, task)| task.bytes());
            let executors = executors.iter().filter(|(key, _)| key.0 == *id);
            let sizes: Vec<usize> =
                tasks.chain(executors.map(|(_, executor)| executor.bytes())).collect();

            let framework = id.to_string();
            if sizes.is_empty() || sizes.len() != entry.members {
                return Err(Violation::FrameworkCount {
                    framework,
                    counted: entry.members,
                    tasks: sizes.len(),
                });
            }

            let counted = self.memory.usage(id);
            let bytes = entry.info_bytes + sizes.iter().sum::<usize>();
            if counted != bytes {
                return Err(Violation::Memory {
                    item_kind: "tasks and executors",
                    framework,
                    counted,
                    bytes,
                });
            }
        }
        Ok(())
    }
}
