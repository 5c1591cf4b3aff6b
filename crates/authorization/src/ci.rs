//! The principals of CI logins: `ci:OWNER/LABEL`.
//!
//! The principal names the login's owner, so that every daemon can apply the owner's ACL rules.

/// No user's name and no name in HTTP basic authentication can contain the colon.
const PREFIX: &str = "ci:";

/// Returns the principal of a CI login. `label` must not contain a slash.
pub fn ci_principal(owner: &str, label: &str) -> String {
    format!("{PREFIX}{owner}/{label}")
}

/// Returns the owner's principal, if `principal` belongs to a CI login.
pub(crate) fn owner_of(principal: &str) -> Option<&str> {
    let (owner, _label) = principal.strip_prefix(PREFIX)?.rsplit_once('/')?;
    Some(owner)
}

#[cfg(test)]
mod tests {
    use crate::{Acls, Action};

    const LOGIN: Option<&str> = Some("ci:ann/deploy");
    const ACLS: &str = r#"{
        "grants": [{"principals": {"values": ["ann", "ci:ann/deploy"]},
                    "permissions": "developer", "roles": ["shop"]}],
        "manage_apps": [{"principals": {"values": ["ann"]}, "apps": {"type": "NONE"}}],
        "administrators": {"values": ["ci:ann/%"]}
    }"#;

    #[test]
    fn ci_login_may_do_only_what_its_owner_may() {
        let acls: Acls = ACLS.parse().unwrap();
        assert!(acls.allow(LOGIN, Action::ViewApps, Some("/shop/web")));
        assert!(acls.allow(LOGIN, Action::DestroyVolumes, LOGIN));
        assert!(!acls.allow(LOGIN, Action::ManageApps, Some("/shop/web")));
        assert!(!acls.is_administrator(LOGIN));
    }

    #[test]
    fn unknown_ci_login_gets_no_permissive_default() {
        let acls: Acls = ACLS.parse().unwrap();
        assert!(!acls.allow(Some("ci:ann/unknown"), Action::ViewApps, Some("/shop/web")));
    }
}
