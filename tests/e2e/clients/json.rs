//! The rules for `--output json` in `docs/reference/commands.md`.

use std::fs;
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result, bail, ensure};
use mezzo_apps_model::Timestamp;
use mezzo_tests_harness::{JoinedCluster, retry};
use serde_json::{Map, Value};

use crate::setup::EXAMPLE_PACKAGE;

/// The fields with a definition, or with keys that a user or a package has chosen.
const FREE_FIELDS: &[&str] = &["app", "old", "new", "parameters", "endpoints", "files"];

/// A number this close to the present counts as a time. A year covers the expiry of logins.
const NEAR_SECONDS: f64 = 366.0 * 86_400.0;

fn check_rules(value: &Value) -> Result<()> {
    match value {
        Value::Array(items) => {
            for item in items {
                check_rules(item)?;
            }
        }
        Value::Object(fields) => {
            for key in fields.keys() {
                check_field(fields, key).with_context(|| key.clone())?;
            }
        }
        _ => {}
    }
    Ok(())
}

fn check_field(fields: &Map<String, Value>, key: &str) -> Result<()> {
    let value = &fields[key];
    if FREE_FIELDS.contains(&key) {
        return Ok(());
    }
    ensure!(!key.contains(char::is_uppercase), "the key is not in snake case");

    match value {
        Value::Number(number) if !key.contains("bytes") => {
            let number = number.as_f64().unwrap();
            let now = UNIX_EPOCH.elapsed()?.as_secs_f64();
            let is_time = [1.0, 1e3].iter().any(|unit| (number / unit - now).abs() < NEAR_SECONDS);
            ensure!(!is_time && !key.ends_with("_at"), "a time is a number");
        }
        Value::String(text) if key.ends_with("_at") => {
            ensure!(text.parse::<Timestamp>()?.to_string() == *text, "the time has another form");
        }
        _ => {}
    }
    check_rules(value)
}

fn camel_case(key: &str) -> String {
    let mut words = key.split('_');
    let mut name = words.next().unwrap_or_default().to_owned();
    for word in words.filter(|word| !word.is_empty()) {
        name += &(word[..1].to_uppercase() + &word[1..]);
    }
    name
}

/// Checks the output of a command, and converts it back to the form of the app scheduler's API.
pub fn parse_as_api(stdout: &[u8]) -> Result<Value> {
    let value = serde_json::from_slice(stdout)?;
    check_rules(&value)?;
    Ok(api_form(&value))
}

fn api_form(value: &Value) -> Value {
    let fields = match value {
        Value::Array(items) => return items.iter().map(api_form).collect(),
        Value::Object(fields) => fields,
        _ => return value.clone(),
    };

    let mut converted = Map::new();
    for (key, value) in fields {
        converted.insert(camel_case(key.trim_end_matches("_seconds")), api_form(value));
    }
    // The origin of a snapshot has its time in this form.
    if let Some(Ok(time)) = value["time"].as_str().map(str::parse::<Timestamp>) {
        converted.insert("timeMs".to_owned(), time.unix_ms().into());
    }
    converted.into()
}

fn check_output(shape: &str, stdout: &str) -> Result<()> {
    if shape == "nothing" {
        ensure!(stdout.is_empty(), "expected no output");
        return Ok(());
    }

    let value = serde_json::from_str(stdout)?;
    match (shape, &value) {
        ("object", Value::Object(_)) => check_rules(&value),
        ("list", Value::Array(items)) if items.iter().all(Value::is_object) => check_rules(&value),
        _ => bail!("expected the shape '{shape}'"),
    }
}

#[test]
fn every_command_follows_the_rules() -> Result<()> {
    let cluster = JoinedCluster::init(&["--agent"])?;
    let admin = &cluster.first;
    for scheduler in ["app", "service"] {
        retry("the schedulers", || admin.run(&[scheduler, "ls"]))?;
    }

    let acls = admin.directory().join("acls.json");
    fs::write(&acls, "{}")?;

    let mut faults = Vec::new();
    for line in include_str!("json/commands.txt").lines() {
        let Some((shape, command)) = line.split_once(' ') else { continue };
        if matches!(shape, "#" | "omitted") {
            continue;
        }

        let command = command.replace("{agent}", &admin.ip().to_string());
        let command = command.replace("{package}", EXAMPLE_PACKAGE);
        let command = command.replace("{acls}", acls.to_str().unwrap());
        let arguments =
            Vec::from_iter(["-o", "json"].into_iter().chain(command.split_whitespace()));
        let outcome = admin.run_with_input(&arguments, "secret value").and_then(|stdout| {
            check_output(shape, &stdout).with_context(|| format!("printed {stdout}"))
        });
        faults.extend(outcome.err().map(|error| format!("{line}: {error:#}")));
    }
    ensure!(faults.is_empty(), "{}", faults.join("\n\n"));

    // The user's own keys stay.
    admin.run(&["app", "create", "idle", "--instances=0", "-e", "myKey=1", "--", "true"])?;
    assert!(admin.object(&["app", "show", "idle"])?["app"]["env"]["myKey"].is_string());

    for command in ["logs nap", "fs nap stdout", "run -- true", "app run idle -- true"] {
        let arguments = Vec::from_iter(["-o", "json"].into_iter().chain(command.split(' ')));
        let error = admin.error_of(&arguments)?;
        assert!(error.contains("--output json"), "{error}");
    }
    Ok(())
}
