//! Converts the documents of the app scheduler's API, which are in camel case, for `--output json`.

use serde::Serialize;
use serde_json::{Map, Value};

use super::failure::Failure;
use super::json;

/// The fields that hold a definition or a part of it. A definition keeps Marathon's form, so that
/// `mezzo app apply` accepts it. No other field has keys that users choose, apart from ids.
const DEFINITIONS: &[&str] = &["app", "old", "new"];

/// The fields whose names in the API lack their unit.
const DURATIONS: &[&str] = &["downtime", "maxPause"];

pub(crate) fn convert(document: &impl Serialize) -> Result<Value, Failure> {
    Ok(convert_value(&json::to_value(document)?))
}

fn convert_value(value: &Value) -> Value {
    match value {
        Value::Array(items) => items.iter().map(convert_value).collect(),
        Value::Object(fields) => convert_object(fields).into(),
        _ => value.clone(),
    }
}

fn convert_object(fields: &Map<String, Value>) -> Map<String, Value> {
    let mut converted = Map::new();
    for (key, value) in fields {
        let key = key.as_str();
        if DEFINITIONS.contains(&key) {
            converted.insert(key.to_owned(), value.clone());
        } else if DURATIONS.contains(&key) {
            converted.insert(format!("{}_seconds", snake_case(key)), value.clone());
        } else if let ("timeMs", Some(unix_ms)) = (key, value.as_f64()) {
            converted.insert("time".to_owned(), json::time(unix_ms / 1e3).to_string().into());
        } else {
            converted.insert(snake_case(key), convert_value(value));
        }
    }
    converted
}

/// Leaves the id of an app unchanged, because ids are in lower case.
fn snake_case(key: &str) -> String {
    let mut name = String::new();
    for letter in key.chars() {
        if letter.is_ascii_uppercase() {
            name.push('_');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn converts_keys_times_and_durations_but_no_definition() {
        let definition = json!({ "healthChecks": [], "labels": { "startedAt": "x" } });
        let document = json!([{
            "app": definition,
            "fields": [{ "old": null, "new": { "myLabel": "x" } }],
            "origin": { "timeMs": 1500, "maxPause": 2 },
            "roles": { "/shop/web-1": "shop" },
            "startedAt": null,
        }]);
        let expected = json!([{
            "app": definition,
            "fields": [{ "old": null, "new": { "myLabel": "x" } }],
            "origin": { "time": "1970-01-01T00:00:01.500Z", "max_pause_seconds": 2 },
            "roles": { "/shop/web-1": "shop" },
            "started_at": null,
        }]);
        assert_eq!(convert(&document).unwrap(), expected);
    }
}
