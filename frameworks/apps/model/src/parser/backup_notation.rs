//! Reads the short notations of `mezzo.backup`.

use serde_json::{Value, json};

use super::Merge;
use crate::BackupPolicy;

/// Replaces a cron expression with an object, and removes `off`.
///
/// An app that names no schedule keeps the `stored` schedule, and a schedule that names no
/// retention keeps the stored retention. No client thus ends backups or expires them by omission.
pub(super) fn expand(app: &mut Value, stored: Option<&BackupPolicy>, merge: Merge) {
    // Without this key, the app inherits all of its settings.
    let Some(Value::Object(settings)) = app.get_mut("mezzo") else { return };
    // A patch has been merged with the stored schedule, and removes its fields with `null`.
    let inherited = if matches!(merge, Merge::Patch) { None } else { stored };

    let policy = match settings.shift_remove("backup") {
        None | Some(Value::Null) => inherited.map(|policy| json!(policy)),
        // YAML 1.1 reads `off` as false.
        Some(value) if value == BackupPolicy::OFF || value == false => None,
        Some(Value::String(cron)) => Some(with_retention(json!({ "cron": cron }), stored)),
        Some(other) => Some(with_retention(other, inherited)),
    };
    if let Some(policy) = policy {
        settings.insert("backup".to_owned(), policy);
    }
}

/// Returns whether a request sets the retention.
pub(super) fn names_retention(app: &Value) -> bool {
    !app["mezzo"]["backup"]["keep"].is_null()
}

/// Fits a retention that no user has chosen to its schedule. It never becomes shorter.
pub(super) fn fit_retention(policy: &mut BackupPolicy, stored: Option<&BackupPolicy>) {
    if stored.is_none_or(|old| old.cron != policy.cron && old.keep == old.default_keep()) {
        policy.keep = policy.keep.union(policy.default_keep());
    }
}

fn with_retention(mut policy: Value, stored: Option<&BackupPolicy>) -> Value {
    if let Some(stored) = stored
        && let Value::Object(fields) = &mut policy
    {
        fields.entry("keep").or_insert_with(|| json!(stored.keep));
    }
    policy
}
