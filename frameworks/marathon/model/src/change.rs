//! The difference between two definitions of an app.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{App, PathId};

/// The effect of a new definition on an app.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct AppChange {
    pub id: PathId,
    pub kind: ChangeKind,
    /// Empty for a new app.
    pub fields: Vec<FieldChange>,
}

/// The effect of a new definition on the instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum ChangeKind {
    Create,
    Restart,
    /// An unfinished update is undone: the instances that it has not replaced yet stay.
    Revert,
    /// The instances get new amounts of `cpus` and `mem` while they run.
    Resize,
    Scale,
    /// Only settings change that leave running instances alone.
    Configure,
    Unchanged,
}

/// A changed value. `null` stands for a missing field.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct FieldChange {
    /// Path such as `container.docker.image` or `healthChecks[0].path`.
    pub path: String,
    #[cfg_attr(test, ts(type = "unknown"))]
    pub old: Value,
    #[cfg_attr(test, ts(type = "unknown"))]
    pub new: Value,
}

impl AppChange {
    /// Compares the definitions, ignoring their versions.
    pub fn between(old: Option<&App>, new: &App) -> AppChange {
        let mut fields = Vec::new();
        if let Some(old) = old {
            let old = App { version: new.version, version_info: new.version_info, ..old.clone() };
            compare("", &old.to_json(true).into(), &new.to_json(true).into(), &mut fields);
        }
        let kind = match old {
            None => ChangeKind::Create,
            Some(_) if fields.is_empty() => ChangeKind::Unchanged,
            Some(old) if new.can_resize(old) && new.needs_restart(old) => ChangeKind::Resize,
            Some(old) if new.mezzo.job.is_none() && new.needs_restart(old) => ChangeKind::Restart,
            Some(old)
                if (new.instances, new.mezzo.instances) != (old.instances, old.mezzo.instances) =>
            {
                ChangeKind::Scale
            }
            Some(_) => ChangeKind::Configure,
        };
        AppChange { id: new.id.clone(), kind, fields }
    }
}

fn compare(path: &str, old: &Value, new: &Value, changes: &mut Vec<FieldChange>) {
    match (old, new) {
        _ if old == new => {}
        (Value::Object(_) | Value::Null, Value::Object(_) | Value::Null)
            if keys(old).chain(keys(new)).next().is_some() =>
        {
            for key in keys(new).chain(keys(old).filter(|key| new.get(key).is_none())) {
                let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                compare(&path, &old[key], &new[key], changes);
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                compare(&format!("{path}[{index}]"), old, new, changes);
            }
        }
        _ => {
            changes.push(FieldChange { path: path.to_owned(), old: old.clone(), new: new.clone() })
        }
    }
}

fn keys(value: &Value) -> impl Iterator<Item = &String> {
    value.as_object().into_iter().flat_map(|fields| fields.keys())
}
