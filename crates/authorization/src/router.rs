//! The principals of routers.
//!
//! A router's rights are built in: it sees the app scheduler's framework, and that scheduler gives
//! it routes and their keys. These rights are no actions, because administrators and permissive
//! ACLs would then get the keys too.

/// The start of a router's principal. The name of its machine follows.
pub const ROUTER_PREFIX: &str = "router/";
/// The principal of the app scheduler.
const APP_SCHEDULER: &str = "marathon";

/// Returns whether `principal` belongs to a router.
pub fn is_router(principal: &str) -> bool {
    principal.starts_with(ROUTER_PREFIX)
}

/// Returns whether `principal` is a router that needs the address of a framework of `owner`.
pub(crate) fn follows(principal: Option<&str>, owner: Option<&str>) -> bool {
    principal.is_some_and(is_router) && owner == Some(APP_SCHEDULER)
}

#[cfg(test)]
mod tests {
    use crate::{Acls, Action, CLUSTER_ACLS};

    #[test]
    fn router_sees_only_the_framework_of_the_app_scheduler() {
        let acls: Acls = CLUSTER_ACLS.parse().unwrap();
        let sees = |name, owner| acls.allow_framework(Some(name), "root", Some(owner), ["shop"]);
        assert!(sees("router/r", "marathon"));
        assert!(!sees("router/r", "services"));
        assert!(!sees("router", "marathon"));
        assert!(!acls.allow(Some("router/r"), Action::ViewTasks, Some("root")));
        assert!(!Acls::default().allow(Some("router/r"), Action::RunTasks, Some("root")));
    }
}
