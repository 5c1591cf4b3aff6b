//! Tables of definitions. `complete.json` has every field, `valid.yaml` the defaults and old
//! notations, and `invalid.yaml` the errors. The expected values follow the RAML types of Marathon
//! 1.10.

#![cfg(test)]

mod files;
mod free_text;
mod gangs;
mod groups;
mod imports;
mod mounts;
mod pods;
mod sizes;
mod tasks;

use std::collections::BTreeMap;

use mezzo_apps_model::api::ApplyMode;
use mezzo_apps_model::{App, Invalid, Parser, Settings, VersionInfo, requested_version};
use serde_json::{Value, json};

fn settings() -> Settings {
    Settings { default_network_name: Some("overlay".to_owned()), ..Settings::default() }
}

fn replace(old: Option<&App>, body: Value) -> Result<App, Invalid> {
    Parser::new(&settings(), &old.cloned()).replace(None, body)
}

fn update(old: &App, body: &Value) -> Result<App, Invalid> {
    Parser::new(&settings(), &Some(old.clone())).update(Some(&old.id), body.clone())
}

/// Creates a minimal app with the fields `given`, and applies `change` unless that is null.
fn define(given: &Value, change: &Value) -> Result<App, Invalid> {
    let mut body = json!({ "id": "/shop/app", "cmd": "serve" });
    body.as_object_mut().unwrap().extend(given.as_object().unwrap().clone());
    let created = replace(None, body);
    if change.is_null() { created } else { update(&created.unwrap(), change) }
}

fn complete() -> [Value; 2] {
    serde_json::from_str(include_str!("complete.json")).unwrap()
}

fn paths(invalid: Invalid) -> Vec<String> {
    invalid.details.into_iter().map(|detail| detail.path).collect()
}

/// Checks that the app survives storage, and a client that writes back what it has read.
fn assert_round_trip(app: &App) {
    assert_eq!(&serde_json::from_value::<App>(json!(app)).unwrap(), app);
    let response = Value::from(app.to_json(false));
    assert_eq!(&update(app, &response).unwrap(), app);
    assert_eq!(&replace(Some(app), response).unwrap(), app);
}

#[test]
fn minimal_app_gets_the_defaults_of_marathon() {
    let mut app = define(&json!({}), &Value::Null).unwrap();
    let version = "2026-03-01T12:00:00.000Z";
    app.version = version.parse().unwrap();
    app.version_info =
        Some(VersionInfo { last_scaling_at: app.version, last_config_change_at: app.version });

    let expected = json!({
        "id": "/shop/app", "backoffFactor": 1.15, "backoffSeconds": 1, "cmd": "serve", "cpus": 1.0, "disk": 0.0,
        "executor": "", "instances": 1, "labels": {}, "maxLaunchDelaySeconds": 300, "mem": 128.0, "gpus": 0,
        "networks": [{ "mode": "host" }], "portDefinitions": [{ "port": 0, "name": "default", "protocol": "tcp" }],
        "requirePorts": false, "upgradeStrategy": { "maximumOverCapacity": 1.0, "minimumHealthCapacity": 1.0 },
        "version": version, "versionInfo": { "lastScalingAt": version, "lastConfigChangeAt": version },
        "killSelection": "YOUNGEST_FIRST", "unreachableStrategy": { "inactiveAfterSeconds": 0, "expungeAfterSeconds": 0 },
        "role": "*",
    });
    assert_eq!(json!(app.to_json(false)).to_string(), expected.to_string());
}

#[test]
fn every_field_is_returned_as_given() {
    for definition in complete() {
        let app = replace(None, definition.clone()).unwrap();
        assert_eq!(json!(app).to_string(), definition.to_string());
        assert_round_trip(&app);
    }
}

#[test]
fn valid_definitions_are_normalized() {
    let cases: BTreeMap<String, Value> =
        serde_norway::from_str(include_str!("valid.yaml")).unwrap();
    for (name, case) in cases {
        let app = define(&case["given"], &case["update"]).expect(&name);
        for (path, expected) in case["expect"].as_object().unwrap() {
            let expected = Some(expected).filter(|value| !value.is_null());
            assert_eq!(json!(app).pointer(&format!("/{path}")), expected, "{name}: {path}");
        }
        assert_round_trip(&app);
    }
}

#[test]
fn invalid_definitions_name_the_field() {
    for case in serde_norway::from_str::<Vec<Value>>(include_str!("invalid.yaml")).unwrap() {
        let invalid = define(&case[1], &case[2]).expect_err(&case.to_string());
        assert_eq!(json!(paths(invalid)), json!([case[0]]), "{case}");
    }
}

#[test]
fn only_changes_of_the_release_restart() {
    let old = define(&json!({}), &Value::Null).unwrap();
    for (change, restarts) in [
        (json!({ "instances": 5 }), false),
        (json!({ "mezzo": { "routes": ["web"], "preStop": { "wait": 5 } } }), false),
        (json!({ "mezzo": { "preStop": { "command": "flush" } } }), true),
        (json!({ "mezzo": { "backup": "@daily" } }), false),
        (json!({ "labels": { "a": "b" } }), true),
        (json!({ "killSelection": "OLDEST_FIRST" }), false),
    ] {
        assert_eq!(update(&old, &change).unwrap().same_release(&old), !restarts, "{change}");
    }
}

#[test]
fn schedule_of_backups_ends_only_on_request() {
    let policy = json!({ "cron": "@daily", "keep": "3d" });
    let old = define(&json!({ "mezzo": { "backup": policy } }), &Value::Null).unwrap();
    let body = |settings: Value| json!({ "id": old.id, "cmd": "serve", "mezzo": settings });
    let patch = |settings: Value| {
        let parsed = Parser::new(&self::settings(), &Some(old.clone()))
            .apply(body(settings), ApplyMode::Update);
        parsed.unwrap().apps.remove(0)
    };

    for (settings, expected) in [
        (json!({ "canary": 1 }), old.mezzo.backup.as_ref()),
        (json!({ "backup": "off" }), None),
        (json!({ "backup": false }), None),
    ] {
        let replaced = replace(Some(&old), body(settings.clone())).unwrap();
        let updated = update(&old, &body(settings.clone())).unwrap();
        for app in [replaced, updated, patch(settings.clone())] {
            assert_eq!(app.mezzo.backup.as_ref(), expected, "{settings}");
        }
    }
    assert_eq!(patch(json!({ "backup": null })).mezzo.backup, None);

    // A new time does not expire any snapshot.
    for policy in [json!("@hourly"), json!({ "cron": "@hourly" })] {
        let settings = json!({ "backup": policy });
        for app in [replace(Some(&old), body(settings.clone())).unwrap(), patch(settings)] {
            let policy = app.mezzo.backup.unwrap();
            assert_eq!((&*policy.cron, &*policy.keep.to_string()), ("@hourly", "3d"));
        }
    }
}

#[test]
fn default_retention_follows_the_schedule_and_never_shrinks() {
    let settings = |policy: Value| json!({ "mezzo": { "backup": policy } });
    let create = |policy| define(&settings(policy), &Value::Null).unwrap();
    let keep = |app: App| app.mezzo.backup.unwrap().keep.to_string();

    for cron in ["@daily", "59 23 * * *", "@weekly"] {
        assert_eq!(keep(create(json!(cron))), "7d,4w", "{cron}");
    }
    for cron in ["@hourly", "* * * * *", "0 0,23 * * 1"] {
        assert_eq!(keep(create(json!(cron))), "24,24h,7d,4w", "{cron}");
    }

    for (before, change, expected) in [
        ("@daily", json!("@hourly"), "24,24h,7d,4w"),
        ("@hourly", json!("@daily"), "24,24h,7d,4w"),
        ("@daily", json!({ "cron": "@hourly", "keep": "7d,4w" }), "7d,4w"),
    ] {
        let old = create(json!(before));
        assert_eq!(keep(update(&old, &settings(change)).unwrap()), expected);
    }
}

#[test]
fn version_can_be_combined_only_with_id() {
    let version = "2026-03-01T12:00:00Z";
    assert_eq!(
        requested_version(&json!({ "id": "a", "version": version })),
        Ok(version.parse().ok())
    );
    assert_eq!(
        paths(requested_version(&json!({ "version": version, "mem": 1 })).unwrap_err()),
        ["/version"]
    );
}
