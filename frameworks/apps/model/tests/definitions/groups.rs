//! Requests with groups.

use mezzo_apps_model::api::ApplyMode;
use mezzo_apps_model::{GroupUpdate, Invalid, OnFailure, Parser};
use serde_json::{Value, json};

use crate::{define, paths, settings};

fn shop(body: Value) -> Result<GroupUpdate, Invalid> {
    Parser::new(&settings(), &None).group(&"/shop".parse().unwrap(), body)
}

#[test]
fn members_get_absolute_ids_and_the_enforced_role() {
    let web = json!({ "id": "web", "cmd": "serve", "dependencies": ["cache", "../db/main"] });
    let front = json!({ "id": "front", "dependencies": ["../db"], "apps": [web] });
    let update = shop(json!({ "id": "shop", "enforceRole": true, "groups": [front] }));
    let Ok(GroupUpdate::Define(definitions)) = update else { panic!("{update:?}") };
    let app = &definitions.apps[0];
    let front = &definitions.groups[1];
    assert_eq!((app.id.as_str(), app.role.as_str()), ("/shop/front/web", "shop"));
    assert_eq!(json!(app.dependencies), json!(["/shop/db/main", "/shop/front/cache"]));
    assert_eq!(json!(front.dependencies), json!(["/shop/db"]));
    assert!(front.replaces_apps && !front.replaces_groups);
}

#[test]
fn errors_of_all_members_are_reported() {
    let app = |id| json!({ "id": id, "cmd": "serve" });
    let inner =
        json!({ "id": "eu", "enforceRole": true, "apps": [{ "id": "b" }, 7], "pods": [{}] });
    let body = json!({ "apps": [app("a"), app("a"), app("/bank/a")], "groups": [inner] });

    let expected = [
        "/apps(1)/id",
        "/apps(2)/id",
        "/groups(0)/apps(0)/cmd",
        "/groups(0)/apps(1)",
        "/groups(0)/enforceRole",
        "/groups(0)/pods(0)/id",
        "/groups(0)/pods(0)/cmd",
    ];
    assert_eq!(paths(shop(body).unwrap_err()), expected);
}

#[test]
fn factor_cannot_be_combined_with_members() {
    assert_eq!(shop(json!({ "scaleBy": 2 })), Ok(GroupUpdate::Scale(2.0)));
    assert_eq!(paths(shop(json!({ "scaleBy": 2, "apps": [] })).unwrap_err()), ["/scaleBy"]);
}

#[test]
fn apply_patches_and_enables_rollback_for_changed_apps() {
    let old = define(&json!({ "env": { "A": "a", "B": "b" } }), &Value::Null).ok();
    let patched = |env| {
        let patch = json!({ "id": "/shop/app", "env": env });
        Parser::new(&settings(), &old).apply(patch, ApplyMode::Update).unwrap().apps.remove(0)
    };
    assert!(patched(json!({})).same_definition(old.as_ref().unwrap()));
    let changed = patched(json!({ "A": null, "C": "c" }));
    assert_eq!(json!(changed.env), json!({ "B": "b", "C": "c" }));
    assert_eq!(changed.mezzo.on_failure, Some(OnFailure::Rollback));
}

#[test]
fn dependencies_are_limited() {
    let body = json!({ "dependencies": vec!["/db"; 257] });
    assert_eq!(paths(shop(body).unwrap_err()), ["/dependencies"]);
}
