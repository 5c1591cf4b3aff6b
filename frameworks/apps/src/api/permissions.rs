//! Maps apps and groups to the objects of ACLs.
//!
//! The object of an app is its id. The object of a group ends with a slash, so `/shop/%` covers the
//! group `/shop` with all its content, but not an app that is named `/shop`.
//!
//! A change also needs `run_tasks` for the app's user, `register_frameworks` for its role, and for
//! volumes `reserve_resources`, `create_volumes` or `resize_volumes`. A privileged container counts
//! as root. Permissions are checked when a definition changes, so revoking them stops no app.
//! Secret plugins see the scheduler's principal, not the caller's.
//!
//! A scheduler that is no administrator needs `store_state`, the users and roles of all apps, and
//! the permissions for their reservations and volumes. It needs `view_roles` to notice a quota
//! limit, `view_tasks` and `view_executors` after a restore, and `view_services` for the events of
//! services.
//!
//! All teams share the scheduler's time. Only schedulers with different principals and
//! `--framework-name` separate that too.

use mezzo_access::{Caller, SchedulerKind};
use mezzo_apps_model::{App, PathId, referenced_service};
use mezzo_authorization::{AccessDenied, Action, Object};
use mezzo_free_text::Values;
use mezzo_journal::{Entry, SubjectKind};
use mezzo_scheduler_shell::may_view_service;
use mezzo_types::service_role;

use crate::view::Audience;

/// The permissions of a caller for apps.
pub(crate) trait Permissions {
    fn may_view(&self, app: &PathId) -> bool;
    fn may_view_group(&self, group: &PathId) -> bool;
    fn may_view_entry(&self, entry: &Entry) -> bool;
    fn belongs_to(&self, audience: &Audience) -> bool;
    fn check_manage(&self, app: &PathId) -> Result<(), AccessDenied>;
    fn check_manage_group(&self, group: &PathId) -> Result<(), AccessDenied>;

    /// Decides whether the caller sees the free text of `apps`. Every definition and every status
    /// message in an answer must pass through the result.
    fn values<'a>(&self, apps: impl IntoIterator<Item = &'a PathId>) -> Values;

    /// Returns whether the caller may learn that `role` owns a domain, host or TCP port.
    fn may_view_owner(&self, role: &str) -> bool;

    /// Returns whether the caller may see the names, sizes and holders of the images of `role`.
    fn may_view_images(&self, role: &str) -> bool;

    /// Checks that the caller may add and remove the images of `role`.
    fn check_manage_images(&self, role: &str) -> Result<(), AccessDenied>;

    /// Applies the checks that the master would apply if the caller ran `app` with its own
    /// framework. The role also decides which secrets and named volumes the app gets.
    fn check_run(&self, app: &App, default_user: &str) -> Result<(), AccessDenied>;

    /// Like [`check_run`](Self::check_run), for the tasks and volumes of backups, restores and
    /// moves.
    fn check_steps(&self, role: &str) -> Result<(), AccessDenied>;

    /// Checks that the caller may read the passwords of the services that `app` refers to.
    fn check_services(&self, app: &App) -> Result<(), AccessDenied>;
}

impl Permissions for Caller {
    fn may_view(&self, app: &PathId) -> bool {
        self.may(Action::ViewApps, Some(app.as_str()))
    }

    fn may_view_group(&self, group: &PathId) -> bool {
        self.may(Action::ViewApps, Some(&group_object(group)))
    }

    fn values<'a>(&self, apps: impl IntoIterator<Item = &'a PathId>) -> Values {
        Values::shown_if(apps.into_iter().all(|id| self.may(Action::ManageApps, Some(id.as_str()))))
    }

    fn may_view_entry(&self, Entry { subject, .. }: &Entry) -> bool {
        match subject.kind {
            SubjectKind::App | SubjectKind::Job => self.may(Action::ViewApps, Some(&subject.name)),
            SubjectKind::Project => subject.name.parse().is_ok_and(|id| self.may_view_group(&id)),
            SubjectKind::Service => may_view_service(self, subject),
            // These entries can name the apps and routes of any role.
            SubjectKind::Cluster => self.may_all(Action::ViewApps),
        }
    }

    fn may_view_owner(&self, role: &str) -> bool {
        self.may_all(Action::ManageApps) || self.may(Action::ViewRoles, Some(role))
    }

    fn may_view_images(&self, role: &str) -> bool {
        self.may(Action::ViewRoles, Some(role)) || check_role(self, role, false).is_ok()
    }

    fn check_manage_images(&self, role: &str) -> Result<(), AccessDenied> {
        // A later release takes an image by the hash of its sources, without building them.
        self.acls().check_each(self.name(), Action::ManageApps, [])?;
        check_role(self, role, false)
    }

    fn belongs_to(&self, audience: &Audience) -> bool {
        match audience {
            Audience::Everyone => true,
            Audience::App(id) => self.may_view(id),
            Audience::Group(id) => self.may_view_group(id),
            Audience::Deployment(plan) => plan.apps.keys().all(|id| self.may_view(id)),
            Audience::AllApps => self.may_all(Action::ViewApps),
        }
    }

    fn check_manage(&self, app: &PathId) -> Result<(), AccessDenied> {
        self.check(Action::ManageApps, Some(app.as_str()))
    }

    fn check_manage_group(&self, group: &PathId) -> Result<(), AccessDenied> {
        self.check(Action::ManageApps, Some(&group_object(group)))
    }

    fn check_run(&self, app: &App, default_user: &str) -> Result<(), AccessDenied> {
        match app.container_request().ok().filter(|request| !request.is_root_equivalent()) {
            Some(_) if app.is_pod() => {
                for container in app.container_apps() {
                    self.check_run(&container, default_user)?;
                }
            }
            Some(request) => {
                let task = Object::new(app.user.as_deref().unwrap_or(default_user), &app.role);
                self.check_on(Action::RunTasks, task.unprivileged(request.has_user_namespace()))?;
            }
            None => self.check_on(Action::RunTasks, Object::new("root", &app.role))?,
        }

        check_role(self, &app.role, app.is_resident() || app.has_mounts())
    }

    fn check_steps(&self, role: &str) -> Result<(), AccessDenied> {
        self.check_on(Action::RunTasks, Object::new("root", role).unprivileged(true))?;
        check_role(self, role, true)
    }

    fn check_services(&self, app: &App) -> Result<(), AccessDenied> {
        for service in app.secret_sources().into_iter().filter_map(referenced_service) {
            let role = service_role(&app.role, &service);
            self.check_on(Action::ViewServiceSecrets, Object::new(&service, &role))?;
        }
        Ok(())
    }
}

fn check_role(caller: &Caller, role: &str, has_volumes: bool) -> Result<(), AccessDenied> {
    for &action in SchedulerKind::role_actions(has_volumes) {
        caller.check(action, Some(role))?;
    }
    Ok(())
}

fn group_object(group: &PathId) -> String {
    format!("{}/", group.as_str().trim_end_matches('/'))
}
