//! Marathon's JSON of pods, which has the settings of apps under other names.

use serde_json::{Value, json};

use super::json::replace_texts;
use crate::{App, Invalid, Protocol};

/// The path of each setting in a pod, and its field in an app.
const RENAMED: [(&str, &str); 10] = [
    ("/environment", "env"),
    ("/scaling/instances", "instances"),
    ("/scheduling/backoff/backoff", "backoffSeconds"),
    ("/scheduling/backoff/backoffFactor", "backoffFactor"),
    ("/scheduling/backoff/maxLaunchDelay", "maxLaunchDelaySeconds"),
    ("/scheduling/upgrade", "upgradeStrategy"),
    ("/scheduling/placement/constraints", "constraints"),
    ("/scheduling/placement/acceptedResourceRoles", "acceptedResourceRoles"),
    ("/scheduling/killSelection", "killSelection"),
    ("/scheduling/unreachableStrategy", "unreachableStrategy"),
];
/// The fields that have the same name in both notations.
const COMMON: [&str; 14] = [
    "id",
    "labels",
    "version",
    "user",
    "containers",
    "secrets",
    "secretVersions",
    "imageDigests",
    "volumes",
    "networks",
    "executorResources",
    "role",
    "dependencies",
    "mezzo",
];
/// A pod names the words of a constraint.
pub(super) const CONSTRAINT_KEYS: [&str; 3] = ["fieldName", "operator", "value"];

/// Moves the settings of `pod`, which must be an object, to the fields of an app. Returns a
/// function that restores the request's paths in an error.
pub(super) fn translate(pod: &mut Value) -> impl Fn(Invalid) -> Invalid + use<> {
    let mut moved = Vec::new();
    for (path, field) in RENAMED {
        if let Some(value) = pod.pointer_mut(path).map(Value::take) {
            // Only pods allow fractions of a second.
            pod[field] = match value.as_f64() {
                Some(seconds) if field.ends_with("Seconds") => seconds.ceil().into(),
                _ => value,
            };
            moved.push((format!("/{field}"), path));
        }
    }

    for rule in constraints(pod).filter(|rule| rule.is_object()) {
        *rule = CONSTRAINT_KEYS
            .iter()
            .map(|key| rule[key].take())
            .filter(|word| !word.is_null())
            .collect();
    }

    // Marathon allows any name here, and its examples use `http`.
    replace_texts(pod, "containers/endpoints/protocol", |name| {
        Value::from(if is_transport(name) { name } else { "tcp" })
    });

    move |invalid| invalid.renamed(&moved)
}

/// Returns whether `name` is a [`Protocol`].
pub(super) fn is_transport(name: &str) -> bool {
    serde_json::from_value::<Protocol>(name.to_ascii_lowercase().into()).is_ok()
}

/// Returns whether `body` is the status of a pod, as `GET /v2/groups` lists it. The definition is
/// then in `spec`.
pub(super) fn is_status(body: &Value) -> bool {
    !body["spec"]["containers"].is_null()
}

impl App {
    /// Like [`to_json`](Self::to_json), in the notation of `/v2/pods`.
    pub fn to_pod_json(&self, with_mezzo: bool) -> Value {
        let mut app = Value::Object(self.to_json(with_mezzo));
        for (rule, words) in constraints(&mut app).zip(&self.constraints) {
            *rule = CONSTRAINT_KEYS.into_iter().zip(words.clone()).collect();
        }

        let mut take = |field: &str| app.get_mut(field).map(Value::take);
        let mut pod =
            Value::from_iter(COMMON.into_iter().filter_map(|field| Some((field, take(field)?))));
        pod["scaling"] = json!({ "kind": "fixed" });

        for (path, field) in RENAMED {
            if let Some(value) = take(field) {
                let mut target = &mut pod;
                for key in path.split('/').skip(1) {
                    target = &mut target[key];
                }
                *target = value;
            }
        }
        pod
    }
}

fn constraints(app: &mut Value) -> impl Iterator<Item = &mut Value> {
    app.get_mut("constraints").and_then(Value::as_array_mut).into_iter().flatten()
}
