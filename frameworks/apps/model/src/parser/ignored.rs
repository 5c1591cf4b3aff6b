//! Finds the parts of a definition that the [`Parser`](super::Parser) accepts, but that do nothing.

mod ineffective;
mod schema;

use serde_json::Value;

use super::{json, pod_notation};
use crate::{Detail, Invalid};

/// Minimum Jaro-Winkler similarity of a suggestion. `environment` still leads to `env`.
const SIMILARITY_MIN: f64 = 0.8;
/// Keys of other formats, and Marathon's keys for the same settings.
const SYNONYMS: [(&str, &str); 3] = [("command", "cmd"), ("replicas", "instances"), ("name", "id")];

const MEMBERS: [&str; 3] = ["apps", "pods", "groups"];
const GROUP_KEYS: [&str; 7] =
    ["id", "apps", "pods", "groups", "dependencies", "enforceRole", "version"];
/// Fields that Marathon adds to an app in its responses.
const READ_ONLY: [&str; 11] = [
    "deployments",
    "lastTaskFailure",
    "readinessCheckResults",
    "taskStats",
    "tasks",
    "tasksHealthy",
    "tasksRunning",
    "tasksStaged",
    "tasksStats",
    "tasksUnhealthy",
    "versionInfo",
];

/// Returns the unknown keys and the settings without effect in an app, a pod, a group or a list of
/// these. The definition may be invalid. In a fragment without an id, only the keys are checked.
pub fn ignored_settings(definition: &Value) -> Vec<Detail> {
    let mut details = Vec::new();
    member(definition, if definition.is_array() { "/" } else { "" }, &mut details);
    details
}

/// Returns the known key that the author of `key` most likely meant.
pub fn similar_key<'a>(key: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let lowercase = key.to_ascii_lowercase();
    let similarity = |other: &str| {
        if SYNONYMS.contains(&(key, other)) {
            1.0
        } else {
            strsim::jaro_winkler(&lowercase, &other.to_ascii_lowercase())
        }
    };
    let scored = known.into_iter().map(|other| (similarity(other), other));
    let (score, best) = scored.max_by(|left, right| f64::total_cmp(&left.0, &right.0))?;
    (score >= SIMILARITY_MIN).then_some(best)
}

fn member(body: &Value, path: &str, details: &mut Vec<Detail>) {
    let mut warnings = Invalid::default();
    if let Value::Array(items) = body {
        for (index, item) in items.iter().enumerate() {
            member(item, &format!("{path}({index})"), details);
        }
    } else if let Some(app) = body.get("app") {
        member(app, &format!("{path}/app"), details);
    } else if pod_notation::is_status(body) {
        member(&body["spec"], &format!("{path}/spec"), details);
    } else if MEMBERS.iter().any(|list| body.get(list).is_some()) {
        for key in body.as_object().into_iter().flat_map(|fields| fields.keys()) {
            if !GROUP_KEYS.contains(&key.as_str()) {
                unknown_key(key, &GROUP_KEYS, &mut warnings);
            }
        }
        for list in MEMBERS {
            member(&body[list], &format!("{path}/{list}"), details);
        }
    } else if let Value::Object(fields) = body {
        // The parser refuses unknown keys below `mezzo`.
        let mut settings = fields.clone();
        settings.retain(|key, _| key != "mezzo" && !READ_ONLY.contains(&key.as_str()));
        let mut app = Value::Object(settings);
        json::unify_spelling(&mut app);

        let is_pod = !app["containers"].is_null();
        unknown_keys(&app, &[], is_pod, &mut warnings);
        if !app["id"].is_null() {
            ineffective::find(&app, is_pod, &mut warnings);
        }
    }

    details.extend(warnings.below(path).details);
}

/// Checks `value`, to which the keys `parents` lead from the top of an app.
fn unknown_keys(value: &Value, parents: &[&str], is_pod: bool, warnings: &mut Invalid) {
    if let Value::Array(items) = value {
        warnings.each("", items, |item, warnings| unknown_keys(item, parents, is_pod, warnings));
    }

    let Value::Object(fields) = value else { return };
    let known = schema::known_keys(parents, is_pod);
    for (key, field) in fields {
        if known.is_empty() || known.contains(&key.as_str()) {
            let mut keys = parents.to_vec();
            keys.push(key);
            warnings.within(format_args!("/{key}"), |warnings| {
                unknown_keys(field, &keys, is_pod, warnings);
            });
        } else {
            unknown_key(key, &known, warnings);
        }
    }
}

fn unknown_key(key: &str, known: &[&str], warnings: &mut Invalid) {
    let remedy = match similar_key(key, known.iter().copied()) {
        Some(similar) => format!("did you mean '{similar}'?"),
        None => "remove it, or check its position".to_owned(),
    };
    warnings.add(format_args!("/{key}"), format_args!("is unknown and has no effect; {remedy}"));
}
