//! The fields that `--unset` removes.

use mezzo_apps_model::{App, AppDefinition, apply_merge_patch};
use serde_json::Value;

use crate::output::failure::Failure;

/// A merge patch that only removes fields. It is untyped, because a user can name any field of a
/// stored app, including the fields that no flag sets.
#[derive(Default)]
pub(super) struct Removals(Value);

impl Removals {
    /// Reads paths such as `env.DEBUG`. Fails unless `stored` has all of these fields.
    pub(super) fn parse(fields: &[String], stored: Option<&App>) -> Result<Removals, Failure> {
        let stored = Value::from(stored.map(|app| app.to_json(true)));

        let mut patch = Value::Null;
        for field in fields {
            if find(&stored, field).is_none() {
                let problem = format!("invalid --unset {field}: the definition has no such field");
                return Err(Failure::new(problem)
                    .hint("`mezzo app show NAME --definition` prints the fields"));
            }
            if field == "id" {
                return Err(Failure::new("invalid --unset id: a definition must have an id"));
            }

            let mut target = &mut patch;
            for key in keys(field) {
                target = &mut target[key];
            }
            *target = Value::Null;
        }

        Ok(Removals(patch))
    }

    /// Returns whether the user has named exactly this field. The removal of an enclosing object
    /// does not count, because a change of the field overrides that removal.
    pub(super) fn contains(&self, field: &str) -> bool {
        find(&self.0, field).is_some_and(Value::is_null)
    }

    /// Returns one merge patch with the removals and the changes. A change overrides a removal.
    pub(super) fn combine(self, changes: &AppDefinition) -> Value {
        let Removals(mut patch) = self;
        apply_merge_patch(&mut patch, changes.to_json());
        patch
    }
}

fn find<'a>(definition: &'a Value, field: &str) -> Option<&'a Value> {
    keys(field).into_iter().try_fold(definition, |value, key| value.get(key))
}

fn keys(field: &str) -> Vec<&str> {
    match field.split_once('.') {
        // The names of labels, variables and secrets may contain dots.
        Some((map @ ("labels" | "env" | "secrets"), name)) => vec![map, name],
        _ => field.split('.').collect(),
    }
}
