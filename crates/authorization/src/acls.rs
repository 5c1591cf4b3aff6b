//! Parsing and evaluation of access control lists (ACLs).

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::action::{Action, UnknownAction};
use crate::grants::Grants;
use crate::names::Names;
use crate::unique_keys::UniqueKeys;
use crate::{AccessDenied, AclDecision, Grant, Object, PermissionSet, Reason, Users, ci};

/// Access control lists. The default has no rules and allows everything.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acls {
    permissive: bool,
    /// Principals that may do everything.
    administrators: Names,
    lists: BTreeMap<Action, Vec<Rule>>,
    grants: Grants,
    /// The original JSON.
    json: Value,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Rule {
    principals: Names,
    objects: Names,
}

impl Rule {
    /// Returns whether this rule allows the requests that it matches.
    fn allows(&self) -> bool {
        self.principals.allows() && self.objects.allows()
    }
}

/// Failure to parse ACLs.
#[derive(Debug, thiserror::Error)]
pub enum AclsError {
    #[error("invalid ACLs: {0}")]
    Json(serde_json::Error),
    #[error("invalid ACLs: permissive must be true or false, not {0}")]
    Permissive(Value),
    #[error(transparent)]
    Action(#[from] UnknownAction),
    #[error(r#"invalid ACLs: `administrators` must look like {{"values": ["ops"]}}: {0}"#)]
    Administrators(serde_json::Error),
    #[error("invalid ACLs: in `grants`: {0}")]
    Grants(serde_json::Error),
    #[error("invalid ACLs: {action} must be a list of rules: {reason}")]
    Rules { action: Action, reason: serde_json::Error },
    #[error("invalid ACLs: rule {number} of {action} must have exactly the fields `principals` and \
         `{}`", action.objects())]
    Fields { action: Action, number: usize },
}

impl Default for Acls {
    fn default() -> Self {
        Acls {
            permissive: true,
            administrators: Names::Some(Vec::new()),
            lists: BTreeMap::new(),
            grants: Grants::default(),
            json: Value::Object(Map::new()),
        }
    }
}

impl FromStr for Acls {
    type Err = AclsError;

    /// Parses ACLs from JSON. Unlike Mesos, rejects unknown fields: ignoring a misspelled list of
    /// rules could allow what those rules deny.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        serde_json::from_str::<UniqueKeys>(text).map_err(AclsError::Json)?;
        let fields: Map<String, Value> = serde_json::from_str(text).map_err(AclsError::Json)?;

        let mut acls = Acls { json: Value::Object(fields.clone()), ..Acls::default() };
        for (name, value) in fields {
            if name == "permissive" {
                acls.permissive = value.as_bool().ok_or(AclsError::Permissive(value))?;
                continue;
            }
            if name == "administrators" {
                acls.administrators =
                    Names::deserialize(value).map_err(AclsError::Administrators)?;
                continue;
            }
            if name == "grants" {
                acls.grants = Grants::parse(value).map_err(AclsError::Grants)?;
                continue;
            }

            let action = name.parse()?;
            acls.lists.insert(action, parse_rules(action, value)?);
        }
        Ok(acls)
    }
}

impl fmt::Display for Acls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.json.fmt(f)
    }
}

fn parse_rules(action: Action, list: Value) -> Result<Vec<Rule>, AclsError> {
    let rules = Vec::<BTreeMap<String, Names>>::deserialize(list);
    let rules = rules.map_err(|reason| AclsError::Rules { action, reason })?;
    let to_rule = |(index, mut fields): (usize, BTreeMap<String, Names>)| {
        let principals = fields.remove("principals");
        let objects = fields.remove(action.objects());
        match (principals, objects) {
            (Some(principals), Some(objects)) if fields.is_empty() => {
                Ok(Rule { principals, objects })
            }
            _ => Err(AclsError::Fields { action, number: index + 1 }),
        }
    };
    rules.into_iter().enumerate().map(to_rule).collect()
}

impl Acls {
    /// Returns ACLs that deny everything.
    pub fn closed() -> Self {
        let json = serde_json::json!({ "permissive": false });
        Acls { permissive: false, json, ..Acls::default() }
    }

    /// Returns ACLs that deny only the actions that [need a rule](Action::needs_rule), such as the
    /// container API.
    pub fn without_container_api() -> Self {
        let json = serde_json::json!({ "run_tasks": [] });
        Acls { lists: BTreeMap::from([(Action::RunTasks, Vec::new())]), json, ..Acls::default() }
    }

    /// Returns these ACLs with the grants of the cluster's users, in place of any previous users.
    #[must_use]
    pub fn with_users(&self, users: Arc<Users>) -> Self {
        let mut acls = self.clone();
        acls.grants.users = users;
        acls
    }

    /// Returns the JSON with a grant for each user. `Display` omits the users.
    pub fn effective_json(&self) -> String {
        let mut json = self.json.clone();
        for (name, grant) in self.grants.users.iter() {
            let mut entry = serde_json::json!(grant);
            entry["principals"] = serde_json::json!({ "values": [name] });
            match &mut json["grants"] {
                Value::Array(grants) => grants.push(entry),
                missing => *missing = vec![entry].into(),
            }
        }
        json.to_string()
    }

    /// Like [`allow`](Self::allow), but explains a denial.
    ///
    /// # Errors
    /// The ACLs deny the action.
    pub fn check(
        &self,
        principal: Option<&str>,
        action: Action,
        object: Option<&str>,
    ) -> Result<(), AccessDenied> {
        self.authorize(principal, action, object).into_result(principal, object)
    }

    /// Returns whether `principal` may perform `action` on `object`. A missing principal means an
    /// anonymous caller; a missing object means all objects.
    pub fn allow(&self, principal: Option<&str>, action: Action, object: Option<&str>) -> bool {
        self.authorize(principal, action, object).is_allowed
    }

    /// Like [`allow`](Self::allow), but also returns the reason.
    pub fn authorize(
        &self,
        principal: Option<&str>,
        action: Action,
        object: Option<&str>,
    ) -> AclDecision {
        self.decide(principal, action, Object::named(object), |rule| rule.objects.matches(object))
    }

    /// Like [`authorize`](Self::authorize), for an object that may belong to a role. If the
    /// object's name is unknown, every rule that denies the action for some name applies.
    pub fn authorize_on(
        &self,
        principal: Option<&str>,
        action: Action,
        object: Object<'_>,
    ) -> AclDecision {
        self.decide(principal, action, object, |rule| {
            rule.objects.matches(object.name) || (object.name.is_none() && !rule.allows())
        })
    }

    /// Returns whether [`authorize_on`](Self::authorize_on) allows the action.
    pub fn allow_on(&self, principal: Option<&str>, action: Action, object: Object<'_>) -> bool {
        self.authorize_on(principal, action, object).is_allowed
    }

    /// Like [`allow_on`](Self::allow_on), but explains a denial.
    ///
    /// # Errors
    /// The ACLs deny the action.
    pub fn check_on(
        &self,
        principal: Option<&str>,
        action: Action,
        object: Object<'_>,
    ) -> Result<(), AccessDenied> {
        self.authorize_on(principal, action, object).into_result(principal, object.name)
    }

    /// Checks that `principal` may perform `action` on an object called `name` in at least one
    /// role.
    ///
    /// # Errors
    /// The ACLs deny the action, whatever role the object has.
    pub fn check_in_any_role(
        &self,
        principal: Option<&str>,
        action: Action,
        name: Option<&str>,
    ) -> Result<(), AccessDenied> {
        let mut decision = self.authorize(principal, action, name);
        decision.is_allowed |= matches!(decision.reason, Reason::Grant(_))
            && self.grants.of(principal).any(|grant| grant.includes(action));
        decision.into_result(principal, name)
    }

    /// Returns whether `principal` may view a framework of the principal `owner`. Schedulers are
    /// visible in every role, because their clients find them in the list of frameworks.
    pub fn allow_framework<'a>(
        &self,
        principal: Option<&str>,
        user: &str,
        owner: Option<&str>,
        roles: impl IntoIterator<Item = &'a str>,
    ) -> bool {
        if crate::router::follows(principal, owner) {
            return true;
        }
        let action = Action::ViewFrameworks;
        if owner == principal || self.grants.has(owner, PermissionSet::Scheduler) {
            return self.check_in_any_role(principal, action, Some(user)).is_ok();
        }
        self.allow(principal, action, Some(user))
            || roles
                .into_iter()
                .any(|role| self.allow_on(principal, action, Object::new(user, role)))
    }

    /// Decides a request. A CI login needs both its own permission and its owner's permission.
    fn decide(
        &self,
        principal: Option<&str>,
        action: Action,
        object: Object<'_>,
        applies: impl Fn(&Rule) -> bool,
    ) -> AclDecision {
        let own = self.decide_alone(principal, action, object, &applies);
        let Some(owner) = principal.and_then(ci::owner_of) else { return own };
        // A login without a grant has ended, so a permissive default must not apply to it.
        if !own.is_allowed || own.reason == Reason::Default {
            return AclDecision { is_allowed: false, ..own };
        }

        // The login's frameworks and volumes count as the owner's.
        let name = if object.name == principal { Some(owner) } else { object.name };
        let owners = self.decide_alone(Some(owner), action, Object { name, ..object }, &applies);
        if owners.is_allowed { own } else { owners }
    }

    /// Decides by the principal's first rule that `applies`, or else by its grants, or else by the
    /// default.
    fn decide_alone(
        &self,
        principal: Option<&str>,
        action: Action,
        object: Object<'_>,
        applies: impl Fn(&Rule) -> bool,
    ) -> AclDecision {
        let action = self.deciding_action(action);
        let decision = |is_allowed, reason| AclDecision { is_allowed, action, reason };

        // Routers face the internet, so neither a permissive default nor a rule for all principals
        // applies to them.
        if principal.is_some_and(crate::is_router) {
            return decision(false, Reason::Default);
        }
        if self.is_administrator(principal) {
            return decision(true, Reason::Administrator);
        }

        let mut rules = self.rules(action).iter().zip(1..);
        if let Some((rule, number)) =
            rules.find(|(rule, _)| rule.principals.matches(principal) && applies(rule))
        {
            return decision(rule.allows(), Reason::Rule(number));
        }

        let by_grants = self.grants.of(principal).map(|grant| {
            let is_allowed = principal.is_some_and(|name| grant.allows(name, action, object));
            decision(is_allowed, Reason::Grant(grant.permissions()))
        });
        by_grants.max_by_key(|decision| decision.is_allowed).unwrap_or_else(|| {
            let is_open = self.lists.is_empty() && self.grants.is_empty();
            decision(self.permissive && (is_open || !action.needs_rule()), Reason::Default)
        })
    }

    /// Returns whether `principal` may perform `action` on every object, so that per-object checks
    /// can be skipped.
    pub fn allow_all(&self, principal: Option<&str>, action: Action) -> bool {
        self.allow_on(principal, action, Object::named(None))
    }

    /// Like [`allow_all`](Self::allow_all), but explains a denial.
    ///
    /// # Errors
    /// A rule could deny the action for some object, or no rule allows it for all objects and the
    /// default is to deny.
    pub fn check_all(&self, principal: Option<&str>, action: Action) -> Result<(), AccessDenied> {
        self.check_on(principal, action, Object::named(None))
    }

    /// Checks that `principal` may perform `action` on each of `objects`. An empty list needs the
    /// permission for at least one object, because otherwise every principal could make such a
    /// request.
    ///
    /// # Errors
    /// The ACLs deny the action for a listed object, or the list is empty and they deny the action
    /// for every object.
    pub fn check_each<'a>(
        &self,
        principal: Option<&str>,
        action: Action,
        objects: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), AccessDenied> {
        let mut objects = objects.into_iter().peekable();
        if objects.peek().is_none() {
            return self.check_any(principal, action);
        }

        for object in objects {
            self.check(principal, action, Some(object))?;
        }
        Ok(())
    }

    /// Checks that `principal` may perform `action` on at least one object.
    fn check_any(&self, principal: Option<&str>, action: Action) -> Result<(), AccessDenied> {
        // Evaluate each object that a rule grants, because an earlier rule may deny that object. A
        // pattern such as `a/%` matches itself, and `None` gets the same decision as an object that
        // no rule lists.
        let is_granted = (self.rules(action).iter())
            .filter(|rule| rule.allows() && rule.principals.matches(principal))
            .flat_map(|rule| rule.objects.listed())
            .any(|object| self.allow(principal, action, Some(object)));
        if is_granted { Ok(()) } else { self.check_in_any_role(principal, action, None) }
    }

    /// Returns whether the ACLs list the principal under `administrators`, or grant it the set
    /// `admin`. Routers and CI logins are never administrators.
    pub fn is_administrator(&self, principal: Option<&str>) -> bool {
        if principal.is_some_and(|name| crate::is_router(name) || ci::owner_of(name).is_some()) {
            return false;
        }
        (self.administrators.matches(principal) && self.administrators.allows())
            || self.grants.has(principal, PermissionSet::Admin)
    }

    /// Returns the grant that describes a principal best: `admin`, or else its grant as a user, or
    /// else its last grant in the ACLs.
    pub fn main_grant(&self, principal: Option<&str>) -> Option<Grant> {
        if self.is_administrator(principal) {
            return Some(Grant::admin());
        }
        self.grants.of(principal).last().cloned()
    }

    /// Returns the action whose rules decide `action`. Shrinking a task harms it as much as killing
    /// it, so permissive ACLs that do not mention resizes, such as those written for Mesos, must
    /// not open them to everyone. The same holds for the passwords of a service, which give full
    /// access to its data.
    fn deciding_action(&self, action: Action) -> Action {
        match action {
            Action::ResizeTasks if self.permissive && !self.lists.contains_key(&action) => {
                Action::TeardownFrameworks
            }
            Action::ViewServiceSecrets if self.permissive && !self.lists.contains_key(&action) => {
                Action::ManageServices
            }
            action => action,
        }
    }

    fn rules(&self, action: Action) -> &[Rule] {
        self.lists.get(&action).map(Vec::as_slice).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acls(text: &str) -> Acls {
        text.parse().expect("valid")
    }

    #[test]
    fn first_matching_rule_decides() {
        // Based on the `run_tasks` examples in Mesos' documentation.
        let acls = acls(
            r#"{
            "run_tasks": [
                {"principals": {"values": ["foo", "bar"]}, "users": {"values": ["alice"]}},
                {"principals": {"values": ["foo"]}, "users": {"type": "NONE"}},
                {"principals": {"type": "ANY"}, "users": {"values": ["guest"]}},
                {"principals": {"type": "NONE"}, "users": {"values": ["root"]}}
            ]}"#,
        );
        let authorize = |principal, user| {
            let AclDecision { is_allowed, reason, .. } =
                acls.authorize(principal, Action::RunTasks, user);
            (is_allowed, reason)
        };

        assert_eq!(authorize(Some("foo"), Some("alice")), (true, Reason::Rule(1)));
        assert_eq!(authorize(Some("foo"), Some("guest")), (false, Reason::Rule(2)));
        assert_eq!(authorize(Some("baz"), Some("guest")), (true, Reason::Rule(3)));
        assert_eq!(authorize(None, Some("guest")), (true, Reason::Rule(3)));
        assert_eq!(authorize(Some("baz"), Some("root")), (false, Reason::Rule(4)));
        assert_eq!(authorize(None, Some("root")), (false, Reason::Rule(4)));
        assert_eq!(authorize(Some("baz"), Some("alice")), (true, Reason::Default));

        // The object `None` asks whether the principal may run tasks as every user. Only rules
        // whose `users` are `ANY` or `NONE` match such a request.
        assert_eq!(authorize(Some("foo"), None), (false, Reason::Rule(2)));
        assert_eq!(authorize(Some("bar"), None), (true, Reason::Default));
        assert!(acls.allow(None, Action::GetQuotas, None));
    }

    #[test]
    fn administrators_may_do_everything() {
        let acls = acls(
            r#"{"permissive": false, "administrators": {"values": ["ops"]},
                "run_tasks": [{"principals": {"type": "ANY"}, "users": {"type": "NONE"}}]}"#,
        );

        for action in Action::ALL {
            let decision = acls.authorize(Some("ops"), *action, None);
            assert!(decision.is_allowed && acls.allow_all(Some("ops"), *action), "{action}");
            for other in [Some("bob"), None] {
                assert!(!acls.allow(other, *action, None), "{action}");
                assert!(!acls.allow_all(other, *action), "{action}");
            }
        }
        assert!(!Acls::closed().allow(None, Action::RunTasks, None));
    }

    #[test]
    fn role_wildcard_matches_descendants() {
        let acls = acls(
            r#"{"permissive": false,
                "update_quotas": [{"principals": {"values": ["a"]}, "roles": {"values": ["eng", "eng/%"]}},
                                  {"principals": {"values": ["b"]}, "roles": {"values": ["eng/%"]}}]}"#,
        );
        let is_allowed =
            |principal, role| acls.allow(Some(principal), Action::UpdateQuotas, Some(role));

        assert!(
            is_allowed("a", "eng") && is_allowed("a", "eng/web") && is_allowed("a", "eng/web/x")
        );
        assert!(!is_allowed("a", "engine") && !is_allowed("a", "ops"));
        assert!(is_allowed("b", "eng/web") && !is_allowed("b", "eng"));
        assert!(!acls.allow(Some("a"), Action::UpdateQuotas, None));
    }

    #[test]
    fn allows_all_only_if_no_rule_could_deny() {
        let acls = acls(
            r#"{"view_tasks": [
                {"principals": {"values": ["ops"]}, "users": {"type": "ANY"}},
                {"principals": {"values": ["dev"]}, "users": {"values": ["dev"]}},
                {"principals": {"values": ["dev"]}, "users": {"type": "NONE"}}]}"#,
        );
        assert!(acls.allow_all(Some("ops"), Action::ViewTasks));
        assert!(!acls.allow_all(Some("dev"), Action::ViewTasks));
        assert!(acls.allow_all(None, Action::ViewTasks));
        let strict: Acls = r#"{"permissive": false}"#.parse().expect("valid");
        assert!(!strict.allow_all(Some("ops"), Action::ViewTasks));
    }

    #[test]
    fn rule_for_all_objects_hides_later_denial() {
        let acls = acls(
            r#"{"view_tasks": [
                {"principals": {"values": ["ops"]}, "users": {"type": "ANY"}},
                {"principals": {"type": "NONE"}, "users": {"values": ["root"]}}]}"#,
        );
        assert!(acls.allow_all(Some("ops"), Action::ViewTasks));
        let denied = acls.check_all(Some("dev"), Action::ViewTasks).expect_err("denied");
        assert_eq!(denied.decision.reason, Reason::Rule(2));
    }

    #[test]
    fn empty_list_needs_permission_for_some_object() {
        let eng = r#"{"principals": {"values": ["a"]}, "roles": {"values": ["eng/%"]}}"#;
        let not_eng = r#"{"principals": {"type": "NONE"}, "roles": {"values": ["eng/%"]}}"#;
        let not_web = r#"{"principals": {"type": "NONE"}, "roles": {"values": ["eng/web"]}}"#;
        let nothing = r#"{"principals": {"values": ["a"]}, "roles": {"type": "NONE"}}"#;

        for (permissive, rules, is_allowed) in [
            (false, vec![], false),
            (false, vec![eng], true),
            (false, vec![not_web, eng], true),
            (false, vec![not_eng, eng], false),
            (true, vec![not_eng], true),
            (true, vec![eng, nothing], true),
            (true, vec![nothing, eng], false),
        ] {
            let rules = rules.join(",");
            let text = format!(r#"{{"permissive": {permissive}, "update_quotas": [{rules}]}}"#);
            let checked = acls(&text).check_each(Some("a"), Action::UpdateQuotas, []);
            assert_eq!(checked.is_ok(), is_allowed, "{text}");
        }
    }

    #[test]
    fn rejects_malformed_acls_with_reason() {
        for (text, expected) in [
            ("[]", "expected a map"),
            (r#"{"run_tasks": [], "run_tasks": []}"#, "duplicate key 'run_tasks'"),
            (r#"{"permissive": "no"}"#, "true or false"),
            (r#"{"administrators": ["ops"]}"#, r#"must look like {"values": ["ops"]}"#),
            (r#"{"run_task": []}"#, "unknown ACL action 'run_task'"),
            (r#"{"run_tasks": {}}"#, "run_tasks must be a list"),
            (r#"{"run_tasks": [{"principals": {"type": "ALL"}}]}"#, "run_tasks must be a list"),
            (
                r#"{"run_tasks": [{"principals": {}}]}"#,
                "must have exactly the fields `principals` and `users`",
            ),
            (
                r#"{"run_tasks": [{"principals": {}, "users": {}, "roles": {}}]}"#,
                "must have exactly the fields `principals` and `users`",
            ),
        ] {
            let error = text.parse::<Acls>().expect_err(text).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn denial_names_the_deciding_rule() {
        let acls = acls(
            r#"{"permissive": false,
                "run_tasks": [{"principals": {"values": ["a"]}, "users": {"type": "NONE"}}]}"#,
        );
        let denied = |principal, object| {
            acls.check(principal, Action::RunTasks, object).expect_err("denied").to_string()
        };

        assert_eq!(
            denied(Some("a"), Some("root")),
            "Not authorized: 'a' may not run_tasks with users 'root', because rule 1 of run_tasks \
             in --acls denies it"
        );
        assert_eq!(
            denied(None, None),
            "Not authorized: an unauthenticated caller may not run_tasks with all users, because \
             no rule in --acls allows it"
        );
    }

    #[test]
    fn every_action_is_found_by_its_name() {
        for action in Action::ALL {
            assert_eq!(action.name().parse::<Action>().as_ref(), Ok(action));
        }
    }

    #[test]
    fn rules_for_teardowns_cover_resizes_that_have_no_list() {
        let teardowns = r#""teardown_frameworks": [{"principals": {"type": "NONE"}, "framework_principals": {"values": ["web"]}}]"#;
        for (resizes, is_allowed) in [("", false), (r#", "resize_tasks": []"#, true)] {
            let acls: Acls = format!("{{{teardowns}{resizes}}}").parse().unwrap();
            assert_eq!(acls.allow(Some("eve"), Action::ResizeTasks, Some("web")), is_allowed);
            assert_eq!(acls.allow_all(Some("eve"), Action::ResizeTasks), is_allowed);
            assert!(acls.allow(Some("eve"), Action::ResizeTasks, Some("batch")));
        }
    }

    #[test]
    fn permissive_acls_show_passwords_only_to_those_who_manage_the_service() {
        let acls = acls(
            r#"{"manage_services": [{"principals": {"type": "NONE"}, "services": {"values": ["bank"]}}]}"#,
        );
        assert!(!acls.allow(Some("eve"), Action::ViewServiceSecrets, Some("bank")));
        assert!(acls.allow(Some("eve"), Action::ViewServiceSecrets, Some("shop")));
    }
}
