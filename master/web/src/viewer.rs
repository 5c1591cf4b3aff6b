//! The objects that a user may see. The rules are those of the operator API.

use std::hash::{Hash, Hasher};

use mezzo_access::Caller;
use mezzo_authorization::{Acls, Action, Object};
use mezzo_free_text::Values;
use mezzo_types::Resources;

use crate::cluster::{Framework, Task};

/// A user's permissions to view. Equal viewers see the same objects, and can share results. All
/// users who see everything are equal.
#[derive(Debug, Clone)]
pub(crate) struct Viewer {
    /// `None` if the user sees all objects with their free text.
    restricted: Option<Caller>,
    sees_all: bool,
}

impl Viewer {
    pub(crate) fn of(caller: &Caller) -> Self {
        let views =
            [Action::ViewFrameworks, Action::ViewTasks, Action::ViewRoles, Action::GetQuotas];
        let sees_all = views.into_iter().all(|action| caller.may_all(action));
        let is_restricted = !sees_all || !caller.may_all(Action::AccessSandboxes);
        Self { restricted: is_restricted.then(|| caller.clone()), sees_all }
    }

    pub(crate) fn sees_all(&self) -> bool {
        self.sees_all
    }

    /// Returns whether the viewer sees everything, or else passes `check`.
    pub(crate) fn passes(&self, check: impl FnOnce(&Caller) -> bool) -> bool {
        self.sees_all || self.restricted.as_ref().is_none_or(check)
    }

    pub(crate) fn may(&self, action: Action, object: &str) -> bool {
        self.passes(|caller| caller.may(action, Some(object)))
    }

    pub(crate) fn sees_framework(&self, framework: &dyn Framework) -> bool {
        let info = framework.info();
        self.passes(|caller| {
            caller.may_view_framework(&info.user, info.principal.as_deref(), framework.roles())
        })
    }

    /// Returns whether the viewer sees the part of a framework that belongs to a role.
    pub(crate) fn sees_framework_in(&self, framework: &dyn Framework, role: &str) -> bool {
        let object = Object::new(&framework.info().user, role);
        self.passes(|caller| caller.may_on(Action::ViewFrameworks, object))
    }

    pub(crate) fn sees_task(&self, framework: &dyn Framework, task: &dyn Task) -> bool {
        let user = Some(framework.info().user.as_str());
        self.passes(|caller| {
            caller.may_view_workload(Action::ViewTasks, user, task.user(), task.role())
        })
    }

    /// Decides whether the viewer sees the free text of a task.
    pub(crate) fn values(&self, framework: &dyn Framework, task: &dyn Task) -> Values {
        let user = Some(framework.info().user.as_str());
        Values::shown_if(self.restricted.as_ref().is_none_or(|caller| {
            caller.may_view_workload(Action::AccessSandboxes, user, task.user(), task.role())
        }))
    }

    /// Returns whether the viewer sees the tasks of a role, whichever user they run as.
    pub(crate) fn sees_all_tasks_in(&self, role: &str) -> bool {
        self.passes(|caller| caller.may_view_workload(Action::ViewTasks, None, None, role))
    }

    /// Removes the resources that are reserved for a hidden role, or allocated to a hidden role.
    pub(crate) fn resources(&self, resources: &Resources) -> Resources {
        match &self.restricted {
            Some(caller) => caller.visible_resources(resources),
            None => resources.clone(),
        }
    }

    /// The address identifies a version of the ACLs, because this viewer keeps that version alive.
    fn identity(&self) -> Option<(Option<&str>, *const Acls)> {
        self.restricted.as_ref().map(|caller| (caller.name(), std::ptr::from_ref(caller.acls())))
    }
}

impl PartialEq for Viewer {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
    }
}

impl Eq for Viewer {}

impl Hash for Viewer {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.identity().hash(state);
    }
}
