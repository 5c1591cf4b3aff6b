//! JSON merge patches (RFC 7386).

use serde::Serialize;
use serde_json::Value;

/// A field that an update can also remove.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Patch<T> {
    /// Keep the stored value. The enclosing struct must omit the field.
    #[default]
    #[serde(skip)]
    Keep,
    /// Remove the stored value. The JSON has `null`.
    Remove,
    Set(T),
}

impl<T> Patch<T> {
    /// Returns the value that the field has after the update.
    pub fn applied_to<'a>(&'a self, stored: Option<&'a T>) -> Option<&'a T> {
        match self {
            Patch::Keep => stored,
            Patch::Remove => None,
            Patch::Set(value) => Some(value),
        }
    }
}

/// Applies a JSON merge patch. Removed fields stay as `null`.
pub fn apply_merge_patch(target: &mut Value, change: Value) {
    match (target, change) {
        (Value::Object(target), Value::Object(changes)) => {
            for (key, change) in changes {
                apply_merge_patch(target.entry(key).or_insert(Value::Null), change);
            }
        }
        (target, change) => *target = change,
    }
}
