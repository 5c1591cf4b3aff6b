//! The holders of grants.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::names::Names;
use crate::{Grant, PermissionSet, Users};

/// The ACLs of a new cluster: each daemon gets the permissions that it needs, and everything else
/// is denied.
pub const CLUSTER_ACLS: &str = r#"{
  "permissive": false,
  "grants": [
    { "principals": { "values": ["admin/%"] }, "permissions": "admin" },
    { "principals": { "values": ["master"] }, "permissions": "master" },
    { "principals": { "values": ["agent/%"] }, "permissions": "agent" },
    { "principals": { "values": ["marathon", "services"] }, "permissions": "scheduler" }
  ]
}
"#;

/// The grants in the ACLs' field `grants`, and those of the cluster's users.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Grants {
    listed: Vec<(Names, Grant)>,
    pub(crate) users: Arc<Users>,
}

#[derive(Deserialize)]
struct Entry {
    principals: Names,
    /// Parsed separately, because `flatten` would ignore a misspelled `roles`.
    #[serde(flatten)]
    grant: Map<String, Value>,
}

impl Grants {
    pub(crate) fn parse(list: Value) -> serde_json::Result<Self> {
        let listed = Vec::<Entry>::deserialize(list)?
            .into_iter()
            .map(|entry| Ok((entry.principals, Grant::deserialize(Value::Object(entry.grant))?)));
        Ok(Self { listed: listed.collect::<serde_json::Result<_>>()?, users: Arc::default() })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.listed.is_empty() && self.users.is_empty()
    }

    /// Returns the grants of a principal. An unauthenticated caller has no grants.
    pub(crate) fn of(&self, principal: Option<&str>) -> impl Iterator<Item = &Grant> {
        let listed = self.listed.iter().filter(move |(principals, _)| {
            principal.is_some() && principals.matches(principal) && principals.allows()
        });
        listed.map(|(_, grant)| grant).chain(principal.and_then(|name| self.users.get(name)))
    }

    pub(crate) fn has(&self, principal: Option<&str>, set: PermissionSet) -> bool {
        self.of(principal).any(|grant| grant.permissions() == set)
    }
}
