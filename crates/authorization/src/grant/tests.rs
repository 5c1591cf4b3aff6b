use std::sync::Arc;

use super::*;
use crate::{Acls, CLUSTER_ACLS};

const ANN: Option<&str> = Some("ann");

fn with_users(acls: &str) -> Acls {
    let users = r#"{"ann": {"permissions": "developer", "roles": ["shop"]},
        "ops": {"permissions": "admin"}, "eve": {"permissions": "viewer"}}"#;
    acls.parse::<Acls>().unwrap().with_users(Arc::new(serde_json::from_str(users).unwrap()))
}

fn allowed(acls: &Acls, principal: &str, object: Object<'_>) -> Vec<Action> {
    let actions = Action::ALL.iter().copied();
    actions.filter(|action| acls.allow_on(Some(principal), *action, object)).collect()
}

#[test]
fn developer_has_no_access_to_other_roles_even_in_permissive_acls() {
    for acls in [CLUSTER_ACLS, "{}"].map(with_users) {
        for role in [Some("bank"), Some("shopping"), Some("bank/shop"), Some("*"), None] {
            assert_eq!(
                allowed(&acls, "ann", Object { name: Some("nobody"), role, is_unprivileged: true }),
                [Action::GetMaintenanceSchedules, Action::GetMaintenanceStatuses]
            );
        }
        assert!(acls.allow_on(ANN, Action::ViewTasks, Object::named(None).in_role("shop/db")));
        assert!(!acls.allow_all(ANN, Action::ViewTasks));
    }
}

#[test]
fn developer_becomes_root_only_in_unprivileged_containers() {
    let acls = with_users(CLUSTER_ACLS);
    let root = Object::new("root", "shop");
    for action in [
        Action::RunTasks,
        Action::AttachContainersInput,
        Action::LaunchNestedContainersUnderParentWithUser,
        Action::LaunchNestedContainerSessionsUnderParentWithUser,
    ] {
        assert!(acls.allow_on(ANN, action, Object::new("nobody", "shop")));
        assert!(acls.allow_on(ANN, action, root.unprivileged(true)));
        assert!(!acls.allow_on(ANN, action, root));
    }
}

#[test]
fn developer_manages_the_group_of_the_role() {
    let acls = with_users(CLUSTER_ACLS);
    let may_manage = |id: &&str| acls.allow(ANN, Action::ManageApps, Some(id));
    assert!(["/shop/", "/shop/web", "/shop/a/b"].iter().all(may_manage));
    assert!(!["/", "/shop", "/shopping/web", "/bank/shop/web"].iter().any(may_manage));
    assert!(acls.check_each(ANN, Action::ManageApps, []).is_ok());
    assert!(acls.check_each(Some("eve"), Action::ManageApps, []).is_err());
}

#[test]
fn developer_sees_shared_schedulers_but_no_frameworks_of_other_roles() {
    let acls = with_users(CLUSTER_ACLS);
    let sees = |owner, role| acls.allow_framework(ANN, "nobody", Some(owner), [role]);
    assert!(sees("marathon", "bank") && sees("bob", "shop") && !sees("bob", "bank"));
    assert!(!acls.allow_framework(Some("agent/a"), "root", Some("marathon"), []));
}

#[test]
fn other_sets_have_only_their_actions() {
    let acls = with_users(CLUSTER_ACLS);
    let task = Object::new("nobody", "shop");

    assert_eq!(allowed(&acls, "ops", task), Action::ALL);
    assert_eq!(allowed(&acls, "agent/a", task), [Action::RegisterAgents]);
    assert_eq!(allowed(&acls, "master", task), [Action::ManageMasters]);
    assert_eq!(allowed(&acls, "stranger", task), []);
    assert!(!allowed(&acls, "marathon", task).into_iter().any(Action::is_container_api));

    assert!(acls.allow_all(Some("eve"), Action::ViewTasks));
    for name in allowed(&acls, "eve", task).into_iter().map(Action::name) {
        assert!(name.starts_with("view_") || name.starts_with("get_"), "{name}");
        assert!(!name.contains("secrets"));
    }
}

#[test]
fn rules_take_precedence_over_grants() {
    let acls = with_users(
        r#"{"view_tasks": [{"principals": {"type": "NONE"}, "users": {"values": ["root"]}},
                           {"principals": {"values": ["ann"]}, "users": {"values": ["www"]}}]}"#,
    );
    let sees =
        |user, role| acls.allow_on(ANN, Action::ViewTasks, Object::named(user).in_role(role));
    assert!(sees(Some("www"), "bank") && !sees(Some("root"), "shop") && !sees(None, "shop"));
}

#[test]
fn effective_json_includes_users() {
    let acls: Acls = with_users(CLUSTER_ACLS).effective_json().parse().unwrap();
    assert!(acls.is_administrator(Some("ops")));
    assert!(acls.allow(Some("master"), Action::ManageMasters, None));
}

#[test]
fn rejects_invalid_grants() {
    for (fields, expected) in [
        (r#""developer""#, "needs at least one role"),
        (r#""admin", "roles": ["shop"]"#, "cannot be limited"),
        (r#""viewer", "roles": ["shop/web"]"#, "invalid role 'shop/web'"),
        (r#""viewer", "role": ["shop"]"#, "unknown field `role`"),
    ] {
        let text = format!(r#"{{"grants": [{{"principals": {{}}, "permissions": {fields}}}]}}"#);
        let error = text.parse::<Acls>().unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn limited_grant_exceeds_neither_grant() {
    let grant = |text: &str| {
        let mut parts = text.split(' ');
        let permissions = parts.next().unwrap().parse().unwrap();
        let roles = parts.next().into_iter().flat_map(|roles| roles.split(','));
        let users = parts.map(str::to_owned).collect();
        Grant::new(permissions, roles.map(str::to_owned).collect(), users).unwrap()
    };

    for (wanted, limit, expected) in [
        ("developer a root", "admin", Some("developer a root")),
        ("developer a,b root www", "developer b,c www", Some("developer b www")),
        ("developer a", "viewer", Some("viewer a")),
        ("viewer", "developer a", Some("viewer a")),
        ("viewer a", "viewer b", None),
        ("developer a root", "developer a www", None),
        ("admin", "admin", None),
    ] {
        let limited = grant(wanted).limited_to(&grant(limit));
        assert_eq!(limited, expected.map(grant), "{wanted} within {limit}");
    }
}
