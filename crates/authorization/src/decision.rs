//! Decisions and their explanations.

use std::fmt;

use crate::user_denial::UserDenial;
use crate::{Action, PermissionSet};

/// The result of an authorization check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AclDecision {
    pub is_allowed: bool,
    pub action: Action,
    pub reason: Reason,
}

/// The part of the ACLs that decided a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The principal is one of the `administrators`.
    Administrator,
    /// The rule with this number in the action's list, counted from 1.
    Rule(usize),
    /// No rule matched, and the principal has a grant of this set.
    Grant(PermissionSet),
    /// No rule matched, and the principal has no grant.
    Default,
}

impl AclDecision {
    pub(crate) fn into_result(
        self,
        principal: Option<&str>,
        object: Option<&str>,
    ) -> Result<(), AccessDenied> {
        if self.is_allowed {
            return Ok(());
        }
        let principal = principal.map(str::to_owned);
        let object = object.map(str::to_owned);
        Err(AccessDenied { principal, object, decision: self })
    }
}

impl fmt::Display for AclDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AclDecision { is_allowed, action, reason } = self;
        let verdict = if *is_allowed { "yes" } else { "no" };
        match reason {
            Reason::Administrator => write!(f, "{verdict}: administrators may do everything"),
            Reason::Rule(rule) => write!(f, "{verdict}: rule {rule} of {action} matches"),
            Reason::Grant(set) => {
                let verb = if *is_allowed { "covers" } else { "does not cover" };
                write!(f, "{verdict}: the grant of the permission set {set} {verb} this request")
            }
            Reason::Default if action.needs_rule() && !*is_allowed => {
                write!(f, "{verdict}: no rule of {action} matches, and this action needs a rule")
            }
            Reason::Default => {
                write!(f, "{verdict}: no rule of {action} matches, and permissive is {is_allowed}")
            }
        }
    }
}

/// A denied action. The message names the rule that denied it, or tells a developer or viewer whom
/// to ask.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessDenied {
    pub principal: Option<String>,
    pub object: Option<String>,
    pub decision: AclDecision,
}

impl AccessDenied {
    /// Returns whether the principal's grant allows the action, but only on other objects.
    pub fn depends_on_role(&self) -> bool {
        let AclDecision { action, reason, .. } = self.decision;
        matches!(reason, Reason::Grant(set) if set.scope(action).is_some())
    }
}

impl std::error::Error for AccessDenied {}

impl fmt::Display for AccessDenied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AccessDenied { principal, object, decision: AclDecision { action, reason, .. } } = self;
        f.write_str("Not authorized: ")?;
        if let (Some(principal), Reason::Grant(set)) = (principal, *reason)
            && matches!(set, PermissionSet::Developer | PermissionSet::Viewer)
        {
            let denial = UserDenial { set, action: *action, object: object.as_deref() };
            return write!(f, "the {set} '{principal}' {denial}");
        }

        match principal {
            Some(principal) => write!(f, "'{principal}'")?,
            None => f.write_str("an unauthenticated caller")?,
        }

        write!(f, " may not {action}")?;
        match object {
            Some(object) => write!(f, " with {} '{object}'", action.objects())?,
            None => write!(f, " with all {}", action.objects())?,
        }

        match reason {
            Reason::Rule(rule) => {
                write!(f, ", because rule {rule} of {action} in --acls denies it")
            }
            Reason::Grant(set) => match set.scope(*action) {
                Some(scope) => write!(f, ", because the permission set {set} covers only {scope}"),
                None => write!(f, ", because the permission set {set} lacks this action"),
            },
            Reason::Administrator | Reason::Default => {
                write!(f, ", because no rule in --acls allows it")
            }
        }
    }
}
