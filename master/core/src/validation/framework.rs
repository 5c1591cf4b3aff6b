//! Validation of `FrameworkInfo`.

use std::collections::BTreeSet;

use mezzo_proto::v1::framework_info::capability::Type as Capability;
use mezzo_proto::{memory_of, v1};

use crate::frameworks::{Framework, has_capability, roles_of};
use crate::refusal::{Refusal, invalid};

/// Validates the FrameworkInfo of SUBSCRIBE or UPDATE_FRAMEWORK. `existing` is the known framework,
/// if any.
pub(crate) fn framework_info(
    info: &v1::FrameworkInfo,
    existing: Option<&Framework>,
) -> Result<(), Refusal> {
    // Check the size first. The other checks quote invalid values in their errors, so a huge value
    // would produce a huge error message.
    crate::size::framework_info(info)?;
    match existing {
        Some(existing) => check_copies_size(info, existing)?,
        // Check the lengths only for a new framework. An existing framework cannot change these
        // fields, and earlier releases allowed any length.
        None => {
            crate::size::name("framework_info.user", Some(&info.user))?;
            crate::size::name("framework_info.principal", info.principal.as_deref())?;
        }
    }

    if let Some(id) = &info.id {
        super::id::check("framework_info.id", &id.value)?;
    }
    check_roles(info, existing)?;
    super::offer_preferences::offer_filters(info)?;
    // Do not reject `root` here. That check is made per task, because tasks with an image may
    // always run as root.
    check_user_name("framework_info.user", &info.user)?;

    if let Some(timeout) = info.failover_timeout
        && !(timeout.is_finite() && (0.0..=MAX_FAILOVER_TIMEOUT_SECS).contains(&timeout))
    {
        return Err(invalid!(
            "framework_info.failover_timeout is {timeout}: it must be between 0 and \
             {MAX_FAILOVER_TIMEOUT_SECS} seconds"
        ));
    }
    Ok(())
}

/// A changed `FrameworkInfo` is sent to every agent that the framework runs on. This limits the
/// total memory of those messages, in bytes: enough for 5 KiB to each of 50,000 agents.
const COPIES_BYTES_MAX: usize = 256 << 20;

/// Rejects a changed `FrameworkInfo` if sending a copy to each of the framework's agents would take
/// too much memory.
fn check_copies_size(info: &v1::FrameworkInfo, existing: &Framework) -> Result<(), Refusal> {
    if info == existing.info() {
        return Ok(());
    }

    let bytes = memory_of(info);
    let agents = existing.agents().len();
    if bytes * agents <= COPIES_BYTES_MAX {
        return Ok(());
    }
    Err(invalid!(
        "the changed framework_info has {bytes} bytes and must be sent to each of {agents} agents: \
         the copies may total at most {COPIES_BYTES_MAX} bytes; shorten its labels or roles, or \
         leave it unchanged"
    ))
}

/// Maximum failover timeout, about 292 years. Mesos stores durations as signed 64-bit nanoseconds,
/// which cannot hold more.
const MAX_FAILOVER_TIMEOUT_SECS: f64 = 9_223_372_036.0;

/// Maximum number of roles per framework. Each role adds a node that the allocator must store and
/// visit.
const ROLES_MAX: usize = 1000;

fn check_roles(info: &v1::FrameworkInfo, existing: Option<&Framework>) -> Result<(), Refusal> {
    if info.roles.len() > ROLES_MAX {
        return Err(invalid!(
            "framework_info.roles names {} roles: a framework may have at most {ROLES_MAX}",
            info.roles.len()
        ));
    }

    #[expect(deprecated, reason = "Mesos clients without MULTI_ROLE use the old field")]
    let old_role = info.role.as_deref();
    if has_capability(info, Capability::MultiRole) {
        if let Some(role) = old_role {
            return Err(invalid!(
                "framework_info.role is '{role}' but the framework has the capability MULTI_ROLE: \
                 omit 'role' and list the roles in 'roles'"
            ));
        }
        let mut seen = BTreeSet::new();
        for role in &info.roles {
            if !seen.insert(role) {
                return Err(invalid!(
                    "framework_info.roles names '{role}' twice: each role may appear once"
                ));
            }
        }
    } else if !info.roles.is_empty() {
        return Err(invalid!(
            "framework_info.roles is [{}] but the framework lacks the capability MULTI_ROLE: add \
             the capability, or set a single role in 'role'",
            info.roles.join(", ")
        ));
    }

    // Validate only the roles that the framework does not have yet. A stored role may exceed the
    // current limits, and its framework must still be able to resubscribe.
    let is_new = |role: &String| existing.is_none_or(|existing| !existing.roles().contains(role));
    for role in roles_of(info).into_iter().filter(is_new) {
        mezzo_types::validate_role(&role)
            .map_err(|error| invalid!("framework_info role '{role}' is invalid: {error}"))?;
    }
    Ok(())
}

/// Validates a user name. The agent checks whether the user exists.
pub(super) fn check_user_name(field: &str, user: &str) -> Result<(), Refusal> {
    if user.contains(|c: char| c.is_control() || c == '/' || c == ':') {
        return Err(invalid!(
            "{field} is '{}': a user name may not contain '/', ':' or control characters",
            user.escape_debug()
        ));
    }
    Ok(())
}

/// Checks that the framework is subscribed to all `listed` roles. `field` names the list in errors.
pub(crate) fn roles_subset(
    field: &str,
    listed: &[String],
    roles: &BTreeSet<String>,
) -> Result<(), Refusal> {
    let count = listed.len();
    let limit = crate::size::LISTED_ROLES_MAX;
    if count > limit {
        return Err(invalid!("{field} has {count} entries: it may have at most {limit}"));
    }

    match listed.iter().find(|role| !roles.contains(*role)) {
        None => Ok(()),
        Some(role) => Err(invalid!(
            "{field} names role '{role}' in which the framework is not subscribed: its roles are \
             [{}]",
            roles.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
        )),
    }
}

/// Checks that a subscription or update does not change immutable fields. A framework that
/// subscribed before authentication was enabled has no principal, and may gain a principal if
/// `is_authenticated` is true.
pub(crate) fn framework_update(
    old: &v1::FrameworkInfo,
    new: &v1::FrameworkInfo,
    is_authenticated: bool,
) -> Result<(), Refusal> {
    if old.user != new.user {
        return Err(invalid!(
            "framework_info.user changed from '{}' to '{}': the user of a framework may not change",
            old.user,
            new.user
        ));
    }
    if old.checkpoint.unwrap_or(false) != new.checkpoint.unwrap_or(false) {
        return Err(invalid!(
            "framework_info.checkpoint changed from {} to {}: it may not change",
            old.checkpoint.unwrap_or(false),
            new.checkpoint.unwrap_or(false)
        ));
    }

    let gains_principal = is_authenticated && old.principal.is_none();
    if old.principal != new.principal && !gains_principal {
        // Omit the old principal, because the caller of SUBSCRIBE may lack the permission to view
        // the framework.
        return Err(invalid!(
            "framework_info.principal changed to '{}': it may not change",
            new.principal.as_deref().unwrap_or("")
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use mezzo_proto::v1::FrameworkInfo;
    use mezzo_proto::v1::framework_info::Capability as Entry;

    use super::*;

    fn info() -> FrameworkInfo {
        FrameworkInfo { user: "nobody".into(), name: "n".into(), ..FrameworkInfo::default() }
    }

    fn multi_role_info(roles: &[&str]) -> FrameworkInfo {
        FrameworkInfo {
            capabilities: vec![Entry { r#type: Some(Capability::MultiRole as i32) }],
            roles: roles.iter().map(|r| (*r).to_owned()).collect(),
            ..info()
        }
    }

    fn check(info: &FrameworkInfo, expected: Result<(), &str>) {
        match (framework_info(info, None), expected) {
            (Ok(()), Ok(())) => {}
            (Err(error), Err(expected_text)) => {
                assert!(error.message.contains(expected_text), "{error} lacks {expected_text}");
            }
            (got, expected) => panic!("got {got:?}, expected {expected:?}"),
        }
    }

    #[test]
    fn roles_follow_the_multi_role_capability() {
        check(&info(), Ok(()));
        check(&multi_role_info(&["a", "b/c"]), Ok(()));
        check(&multi_role_info(&["a", "a"]), Err("names 'a' twice"));

        let many = Vec::from_iter((0..=ROLES_MAX).map(|n| n.to_string()));
        let many = Vec::from_iter(many.iter().map(String::as_str));
        check(&multi_role_info(&many[1..]), Ok(()));
        check(&multi_role_info(&many), Err("names 1001 roles: a framework may have at most 1000"));

        check(&multi_role_info(&["/a"]), Err("role '/a' is invalid"));
        check(&FrameworkInfo { roles: vec!["a".into()], ..info() }, Err("lacks the capability"));

        #[expect(deprecated, reason = "the old field is what is tested")]
        let both = FrameworkInfo { role: Some("a".into()), ..multi_role_info(&["b"]) };
        check(&both, Err("list the roles in 'roles'"));
        #[expect(deprecated, reason = "the old field is what is tested")]
        let bad = FrameworkInfo { role: Some("a//b".into()), ..info() };
        check(&bad, Err("role 'a//b' is invalid"));
    }

    #[test]
    fn rejects_out_of_range_failover_timeout() {
        for bad in [f64::NAN, f64::INFINITY, -1.0, 1e10] {
            check(
                &FrameworkInfo { failover_timeout: Some(bad), ..info() },
                Err("failover_timeout is"),
            );
        }
        check(&FrameworkInfo { failover_timeout: Some(604_800.0), ..info() }, Ok(()));
    }

    #[test]
    fn rejects_changes_to_immutable_fields() {
        assert_eq!(framework_update(&info(), &info(), false), Ok(()));
        for (changed, field) in [
            (FrameworkInfo { user: "daemon".into(), ..info() }, "user"),
            (FrameworkInfo { checkpoint: Some(true), ..info() }, "checkpoint"),
            (FrameworkInfo { principal: Some("p".into()), ..info() }, "principal"),
        ] {
            let error = framework_update(&info(), &changed, false)
                .expect_err("the update should be refused");
            assert!(
                error.message.starts_with(&format!("framework_info.{field} changed")),
                "{error}"
            );
        }
    }
}
