//! Reads JSON as leniently as Marathon does, and reports errors with their paths.

use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::Segment;

use crate::Invalid;

/// Fields that Marathon reads in any case, and writes in uppercase. Lists on the way are entered.
const UPPERCASE: &[&str] = &[
    "killSelection",
    "container/type",
    "container/docker/network",
    "container/linuxInfo/ipcInfo/mode",
    "container/volumes/mode",
    "healthChecks/protocol",
    "readinessChecks/protocol",
    "check/http/scheme",
    "containers/image/kind",
    "containers/check/http/scheme",
    "containers/linuxInfo/ipcInfo/mode",
    "containers/healthCheck/http/scheme",
    "residency/taskLostBehavior",
];
/// Like [`UPPERCASE`], for lowercase.
const LOWERCASE: &[&str] = &[
    "networks/mode",
    "unreachableStrategy",
    "volumes/persistent/type",
    "portDefinitions/protocol",
    "container/portMappings/protocol",
    "container/docker/portMappings/protocol",
    "container/volumes/persistent/type",
    "ipAddress/discovery/ports/protocol",
    "containers/endpoints/protocol",
    "mezzo/routes/host",
];

/// Replacements for the names of Rust types at the end of serde's messages.
const TYPE_NAMES: [(&str, &str); 8] = [
    ("u16", "a port from 0 to 65535"),
    ("u32", "a whole number from 0 to 4294967295"),
    ("u64", "a whole number of at least 0"),
    ("usize", "an index of at least 0"),
    ("f64", "a number"),
    ("a sequence", "an array"),
    ("a map", "an object"),
    ("struct ", "an object"),
];

pub(super) fn read_object<T: DeserializeOwned>(value: &Value) -> Result<T, Invalid> {
    if !value.is_object() {
        return Err(Invalid::at("/", "must be an object"));
    }
    serde_path_to_error::deserialize(value).map_err(|error| {
        let segments = error.path().iter().map(|segment| match segment {
            Segment::Seq { index } => format!("({index})"),
            other => format!("/{other}"),
        });
        Invalid::at(segments.collect::<String>(), describe(error.inner()))
    })
}

/// Reads a field that may be combined only with `id`.
pub(super) fn read_sole_field<T: DeserializeOwned>(
    body: &Value,
    name: &str,
) -> Result<Option<T>, Invalid> {
    let invalid = |message| Invalid::at(format!("/{name}"), message);
    let value: Option<T> =
        serde_json::from_value(body[name].clone()).map_err(|error| invalid(describe(&error)))?;
    let mut fields = body.as_object().into_iter().flatten();
    match fields.find(|(key, value)| *key != name && *key != "id" && !value.is_null()) {
        Some((other, _)) if value.is_some() => {
            Err(invalid(format!("can be combined only with 'id', not with '{other}'")))
        }
        _ => Ok(value),
    }
}

pub(super) fn describe(error: &serde_json::Error) -> String {
    let message = error.to_string();
    let reworded = message.rsplit_once(", expected ").and_then(|(found, expected)| {
        let (_, name) = TYPE_NAMES.iter().find(|(rust, _)| expected.starts_with(rust))?;
        Some(format!("{found}, expected {name}"))
    });
    reworded.unwrap_or(message)
}

/// Compares a request with the JSON of its result, because serde also reads a struct from an array.
pub(super) fn reject_arrays_for_objects(request: &Value, result: &Value) -> Result<(), Invalid> {
    match request {
        Value::Array(_) if result.is_object() => return Err(Invalid::at("/", "must be an object")),
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                reject_arrays_for_objects(item, &result[index])
                    .map_err(|error| error.below(format!("({index})")))?;
            }
        }
        Value::Object(fields) => {
            for (key, value) in fields {
                reject_arrays_for_objects(value, &result[key])
                    .map_err(|error| error.below(format!("/{key}")))?;
            }
        }
        _ => {}
    }
    Ok(())
}

/// Brings the values of an app that have several spellings into the spelling of responses.
pub(super) fn unify_spelling(app: &mut Value) {
    drop_nulls_and_zero_fractions(app);
    replace_texts(app, "healthChecks/ipProtocol", |text| {
        text.to_ascii_lowercase().replacen("ip", "IP", 1).into()
    });
    for path in UPPERCASE {
        replace_texts(app, path, |text| text.to_ascii_uppercase().into());
    }
    for path in LOWERCASE {
        replace_texts(app, path, |text| text.to_ascii_lowercase().into());
    }
}

fn drop_nulls_and_zero_fractions(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            for field in fields.values_mut() {
                drop_nulls_and_zero_fractions(field);
            }
        }
        Value::Array(items) => {
            for item in items {
                drop_nulls_and_zero_fractions(item);
            }
        }
        _ => {
            if let Some(number) =
                value.as_f64().filter(|&number| f64::from(number as u32) == number)
            {
                *value = (number as u32).into();
            }
        }
    }
}

pub(super) fn replace_texts(value: &mut Value, path: &str, replace: fn(&str) -> Value) {
    match value {
        Value::Array(items) => {
            for item in items {
                replace_texts(item, path, replace);
            }
        }
        Value::String(text) if path.is_empty() => *value = replace(text),
        _ => {
            let (key, rest) = path.split_once('/').unwrap_or((path, ""));
            if let Some(field) = value.get_mut(key) {
                replace_texts(field, rest, replace);
            }
        }
    }
}
