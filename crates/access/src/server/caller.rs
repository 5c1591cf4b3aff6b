//! The sender of a request and its permissions.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::middleware::map_request;
use http::StatusCode;
use mezzo_authorization::{AccessDenied, Acls, Action, Object, is_router};
use mezzo_types::{Resource, Resources};

use crate::server::restricted_callers::WithoutContainerApi;
use crate::{CurrentAcls, Principal};

/// The sender of a request. Stored in the extensions of every request.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The authenticated principal, if any.
    principal: Option<Principal>,
    acls: Arc<Acls>,
    /// Handle from which `refreshed` gets the latest ACLs. `None` if this caller's ACLs are fixed.
    current_acls: Option<CurrentAcls>,
}

impl Caller {
    /// Creates a caller that is authorized against `acls`.
    pub fn new(principal: Option<Principal>, acls: Arc<Acls>) -> Caller {
        Caller { principal, acls, current_acls: None }
    }

    /// Creates a caller that is authorized against the ACLs that are in `current_acls` now.
    pub fn with_current(principal: Option<Principal>, current_acls: CurrentAcls) -> Caller {
        Caller { principal, acls: current_acls.snapshot(), current_acls: Some(current_acls) }
    }

    /// Returns this caller with the ACLs that are in effect now. Call this after waiting for the
    /// client, for example for a request body. Otherwise a client could keep revoked permissions by
    /// stalling its request.
    #[must_use]
    pub fn refreshed(&self) -> Caller {
        match &self.current_acls {
            Some(current_acls) => {
                Caller::with_current(self.principal.clone(), current_acls.clone())
            }
            None => self.clone(),
        }
    }

    /// Adds middleware to `router` that attaches a `Caller` with the current ACLs to every request.
    ///
    /// The middleware also requires the `get_endpoints` permission for the endpoints listed in
    /// `guarded`. `endpoint` converts a request's path, without its trailing slash, to the endpoint
    /// name that is looked up in `guarded`.
    pub fn add_middleware(
        router: Router,
        current_acls: CurrentAcls,
        endpoint: fn(&str) -> &str,
        guarded: &'static [&'static str],
    ) -> Router {
        let attach_caller = move |mut request: Request| {
            let principal = request.extensions_mut().remove::<Principal>();
            let caller = match request.extensions().get::<WithoutContainerApi>() {
                Some(_) => Caller::new(principal, Arc::new(Acls::without_container_api())),
                None => Caller::with_current(principal, current_acls.clone()),
            };

            let path = endpoint(request.uri().path().trim_end_matches('/'));
            let checked = if guarded.contains(&path) {
                caller.check(Action::GetEndpoints, Some(path))
            } else {
                Ok(())
            };

            request.extensions_mut().insert(caller);
            std::future::ready(checked.map(|()| request).map_err(forbidden))
        };
        router.layer(map_request(attach_caller))
    }

    /// Returns the caller that the middleware attached, with the ACLs that are in effect now.
    /// Without the middleware, returns a caller without permissions.
    pub fn of(extensions: &http::Extensions) -> Caller {
        extensions.get::<Caller>().map_or_else(Caller::anonymous, Caller::refreshed)
    }

    /// Returns a caller without permissions.
    fn anonymous() -> Caller {
        Caller::new(None, Arc::new(Acls::closed()))
    }

    /// Returns the ACLs that apply to this caller.
    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    pub fn principal(&self) -> Option<String> {
        self.principal.as_ref().map(Principal::to_string)
    }

    pub fn name(&self) -> Option<&str> {
        self.principal.as_deref()
    }

    /// Returns whether the caller has authenticated as a router. No ACL makes another principal a
    /// router.
    pub fn is_router(&self) -> bool {
        self.name().is_some_and(is_router)
    }

    /// Returns whether the caller may perform `action` on `object`. `None` means all objects.
    pub fn may(&self, action: Action, object: Option<&str>) -> bool {
        self.acls.allow(self.name(), action, object)
    }

    /// Returns whether the caller may perform `action` on every object, so that responses need no
    /// filtering.
    pub fn may_all(&self, action: Action) -> bool {
        self.acls.allow_all(self.name(), action)
    }

    /// Like [`may`](Self::may), but explains a denial.
    ///
    /// # Errors
    /// The ACLs deny the action.
    pub fn check(&self, action: Action, object: Option<&str>) -> Result<(), AccessDenied> {
        self.acls.check(self.name(), action, object)
    }

    /// Like [`may`](Self::may), for an object that belongs to a role.
    pub fn may_on(&self, action: Action, object: Object<'_>) -> bool {
        self.acls.allow_on(self.name(), action, object)
    }

    /// Like [`may_on`](Self::may_on), but explains a denial.
    ///
    /// # Errors
    /// The ACLs deny the action.
    pub fn check_on(&self, action: Action, object: Object<'_>) -> Result<(), AccessDenied> {
        self.acls.check_on(self.name(), action, object)
    }

    /// Returns whether the caller may view a framework of the principal `owner`.
    pub fn may_view_framework<'a>(
        &self,
        user: &str,
        owner: Option<&str>,
        roles: impl IntoIterator<Item = &'a str>,
    ) -> bool {
        self.acls.allow_framework(self.name(), user, owner, roles)
    }

    /// Returns whether the caller may view a task, an executor or a container, as `action` says,
    /// and its framework. `user` overrides `framework_user`, which is `None` if it is unknown.
    pub fn may_view_workload(
        &self,
        action: Action,
        framework_user: Option<&str>,
        user: Option<&str>,
        role: &str,
    ) -> bool {
        self.may_on(Action::ViewFrameworks, Object::named(framework_user).in_role(role))
            && self.may_on(action, Object::named(user.or(framework_user)).in_role(role))
    }

    /// Removes the resources that are reserved for a hidden role, or allocated to a hidden role.
    pub fn visible_resources(&self, resources: &Resources) -> Resources {
        resources.filter(|resource| self.may_view_resource(resource))
    }

    /// Returns whether all `resources` are [visible](Self::visible_resources).
    pub fn may_view_resources(&self, resources: &Resources) -> bool {
        resources.iter().all(|resource| self.may_view_resource(resource))
    }

    fn may_view_resource(&self, resource: &Resource) -> bool {
        let reserved = resource.reservations.iter().map(|level| &*level.role);
        let mut roles = reserved.chain(resource.allocation_role.as_deref());
        roles.all(|role| self.may(Action::ViewRoles, Some(role)))
    }

    /// Like [`may_all`](Self::may_all), but explains a denial.
    ///
    /// # Errors
    /// The ACLs could deny the action for some object.
    pub fn check_all(&self, action: Action) -> Result<(), AccessDenied> {
        self.acls.check_all(self.name(), action)
    }
}

fn forbidden(denied: AccessDenied) -> (StatusCode, String) {
    (StatusCode::FORBIDDEN, format!("{denied}\n"))
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;

    #[test]
    fn hides_resources_reserved_for_or_allocated_to_hidden_role() {
        let acls =
            r#"{"view_roles": [{"principals": {"type": "NONE"}, "roles": {"values": ["bank"]}}]}"#;
        let caller = Caller::new(Some(Principal::new("ann")), Arc::new(acls.parse().unwrap()));
        let all: Resources = "cpus:1;cpus(shop):2;cpus(bank):4".parse().unwrap();
        let visible: Resources = "cpus:1;cpus(shop):2".parse().unwrap();
        assert_eq!(caller.visible_resources(&all), visible);
        assert!(!caller.may_view_resources(&all));
        assert!(caller.may_view_resources(&visible.allocate("shop")));
        assert!(caller.visible_resources(&visible.allocate("bank")).is_empty());
    }

    /// The attack: a client sends the headers of a request, and the body only after it has lost its
    /// permissions.
    #[test]
    fn slow_request_does_not_keep_revoked_permissions() {
        let (acls_sender, receiver) = watch::channel(Arc::<Acls>::default());
        let mut extensions = http::Extensions::new();
        extensions.insert(Caller::with_current(None, receiver.into()));
        assert!(Caller::of(&extensions).may(Action::ViewFlags, None));
        acls_sender.send_replace(Arc::new(Acls::closed()));
        assert!(!Caller::of(&extensions).may(Action::ViewFlags, None));
    }
}
