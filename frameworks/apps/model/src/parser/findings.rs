//! Collects all errors of one definition.
//!
//! serde stops at the first unreadable value. So that value is removed, and reading starts again.
//! The rules then see an incomplete definition, and their errors count only if no removal can have
//! caused them.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::{Path, Segment};

use super::json;
use crate::Invalid;

/// Maximum number of unreadable values that are removed. Each costs a pass over the definition.
const REMOVALS_MAX: usize = 50;

/// Rules that read distant fields. Each entry has the end of the error's path, and the beginnings
/// of those fields' paths.
const DISTANT_INPUTS: [(&str, &[&str]); 11] = [
    ("/cmd", &["/args", "/container"]),
    ("/secret", &["/secrets"]),
    ("/portIndex", &["/port", "/container", "/networks", "/ipAddress"]),
    ("/portName", &["/port", "/container", "/networks", "/ipAddress"]),
    ("/containerPort", &["/networks"]),
    ("/allowFrom", &["/networks"]),
    ("/segments", &["/networks"]),
    ("/internal", &["/networks"]),
    ("/name", &["/volumes"]),
    ("/resourceLimits/cpus", &["/cpus"]),
    ("/resourceLimits/mem", &["/mem"]),
];

#[derive(Default)]
pub(super) struct ParserFindings {
    errors: Invalid,
    /// Paths of the values that the definition lacks because of an error.
    dropped: Vec<String>,
    /// Number of removed items by the path of their list.
    removed_items: BTreeMap<String, usize>,
}

impl ParserFindings {
    /// Reads `body` without its unreadable values, which are removed. Fails with all errors if that
    /// is impossible.
    pub(super) fn read<T: DeserializeOwned>(&mut self, body: &mut Value) -> Result<T, Invalid> {
        loop {
            let error = match serde_path_to_error::deserialize(&*body) {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };

            let path = self.original_path(error.path());
            self.add_dropped(Invalid::at(&path, json::describe(error.inner())));
            if self.dropped.len() > REMOVALS_MAX || remove(body, error.path()).is_none() {
                return Err(self.errors.clone());
            }

            if let Some(Segment::Seq { .. }) = error.path().iter().next_back() {
                *self.removed_items.entry(enclosing(&path).to_owned()).or_default() += 1;
            }
        }
    }

    /// Returns the value of `result`, or records that the definition lacks the value.
    pub(super) fn take<T>(&mut self, result: Result<T, Invalid>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(invalid) => {
                self.add_dropped(invalid);
                None
            }
        }
    }

    /// Records broken rules.
    pub(super) fn check(&mut self, result: Result<(), Invalid>) {
        if let Err(mut invalid) = result {
            let is_consequence =
                |path: &str| self.dropped.iter().any(|dropped| may_cause(dropped, path));
            invalid.details.retain(|detail| !is_consequence(&detail.path));
            self.errors.append(invalid);
        }
    }

    /// Returns whether the definition has all values of the request.
    pub(super) fn is_complete(&self) -> bool {
        self.dropped.is_empty()
    }

    pub(super) fn into_result(self) -> Result<(), Invalid> {
        self.errors.into_result()
    }

    fn add_dropped(&mut self, invalid: Invalid) {
        for detail in invalid.details {
            // The removal of a required field makes its object unreadable too.
            let is_consequence =
                self.dropped.iter().any(|dropped| is_within(dropped, &detail.path));
            self.dropped.push(detail.path.clone());
            if !is_consequence {
                self.errors.append(Invalid { details: vec![detail] });
            }
        }
    }

    /// Returns the path in the request. serde reads lists in order, so all removed items preceded
    /// the current item.
    fn original_path(&self, path: &Path) -> String {
        let mut text = String::new();
        for segment in path {
            text = match segment {
                Segment::Seq { index } => {
                    let removed = self.removed_items.get(&text).copied().unwrap_or(0);
                    format!("{text}({})", index + removed)
                }
                key => format!("{text}/{key}"),
            };
        }
        text
    }
}

fn remove(body: &mut Value, path: &Path) -> Option<Value> {
    let mut segments = path.iter();
    let last = segments.next_back()?;
    let mut parent = body;
    for segment in segments {
        parent = match segment {
            Segment::Seq { index } => parent.get_mut(*index)?,
            key => parent.get_mut(key.to_string())?,
        };
    }

    match (parent, last) {
        (Value::Array(items), Segment::Seq { index }) if *index < items.len() => {
            Some(items.remove(*index))
        }
        (Value::Object(fields), key) => fields.shift_remove(&key.to_string()),
        _ => None,
    }
}

/// Returns whether the lack of the value at `dropped` can break a rule for the field at `path`.
fn may_cause(dropped: &str, path: &str) -> bool {
    let is_distant_input = DISTANT_INPUTS.iter().any(|(field, inputs)| {
        path.ends_with(field) && inputs.iter().any(|input| dropped.starts_with(input))
    });
    is_distant_input || is_within(path, enclosing(dropped)) || is_within(dropped, path)
}

/// Returns the path of the enclosing object or list, or `path` itself for a top-level field.
fn enclosing(path: &str) -> &str {
    match path.rfind(['/', '(']) {
        None | Some(0) => path,
        Some(end) => &path[..end],
    }
}

fn is_within(path: &str, outer: &str) -> bool {
    path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '(']))
}
