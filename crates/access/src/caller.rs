//! The sender of a request and its permissions.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::middleware::map_request;
use http::StatusCode;
use mezzo_authorization::{Acls, Action, Denied};

use crate::{CurrentAcls, Principal};

/// The sender of a request. Stored in the extensions of every request.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The authenticated principal, if any.
    principal: Option<Principal>,
    acls: Arc<Acls>,
}

impl Caller {
    /// Creates a caller that is authorized against `acls`.
    pub fn new(principal: Option<Principal>, acls: Arc<Acls>) -> Caller {
        Caller { principal, acls }
    }

    /// Adds middleware to `router` that attaches a `Caller` with the current ACLs to every request.
    ///
    /// The endpoints in `guarded` require the `get_endpoints` permission. `endpoint` maps a path without a
    /// trailing slash to its endpoint.
    pub fn before(
        router: Router,
        lists: CurrentAcls,
        endpoint: fn(&str) -> &str,
        guarded: &'static [&'static str],
    ) -> Router {
        let introduce = move |mut request: Request| {
            let principal = request.extensions_mut().remove::<Principal>();
            let caller = Caller::new(principal, lists.now());
            let path = endpoint(request.uri().path().trim_end_matches('/'));
            let checked = match guarded.contains(&path) {
                true => caller.check(Action::GetEndpoints, Some(path)),
                false => Ok(()),
            };
            request.extensions_mut().insert(caller);
            std::future::ready(checked.map(|()| request).map_err(forbidden))
        };
        router.layer(map_request(introduce))
    }

    /// Returns the caller that the middleware attached, or else a caller without permissions.
    pub fn of(extensions: &http::Extensions) -> Caller {
        extensions.get().cloned().unwrap_or_else(Caller::anonymous)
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
        self.principal.as_ref().map(|principal| &*principal.0)
    }

    /// Returns whether the caller may perform `action` on `object`. `None` means all objects.
    pub fn may(&self, action: Action, object: Option<&str>) -> bool {
        self.acls.allow(self.name(), action, object)
    }

    /// Returns whether the caller may perform `action` on every object, so that responses need no filtering.
    pub fn may_all(&self, action: Action) -> bool {
        self.acls.allow_all(self.name(), action)
    }

    /// Like [`may`](Self::may), but explains a denial.
    ///
    /// # Errors
    /// The ACLs deny the action.
    pub fn check(&self, action: Action, object: Option<&str>) -> Result<(), Denied> {
        self.acls.check(self.name(), action, object)
    }
}

fn forbidden(denied: Denied) -> (StatusCode, String) {
    (StatusCode::FORBIDDEN, format!("{denied}\n"))
}
