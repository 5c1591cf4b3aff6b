//! The errors of a definition, each with the path of its field.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::PathId;

/// Maximum number of reported fields. A request can contain any number of mistakes.
const DETAILS_MAX: usize = 100;
/// Maximum length of a path or message. Both can quote the request.
const TEXT_BYTES_MAX: usize = 512;

/// A definition that the API refuses with the status 422.
#[derive(Clone, Debug, Default, PartialEq, Eq, thiserror::Error)]
#[error("{}", .details.iter().map(Detail::to_string).collect::<Vec<_>>().join("; "))]
pub struct Invalid {
    pub details: Vec<Detail>,
}

/// The errors of one field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Detail {
    /// Path in Marathon's notation, such as `/container/volumes(0)/mode`.
    pub path: String,
    pub errors: Vec<String>,
}

impl Invalid {
    /// Creates the error of a single field.
    pub fn at(path: impl fmt::Display, message: impl fmt::Display) -> Invalid {
        let mut invalid = Invalid::default();
        invalid.add(path, message);
        invalid
    }

    /// Prefixes all paths, for a definition that is part of a larger request.
    pub fn below(mut self, prefix: impl fmt::Display) -> Invalid {
        for detail in &mut self.details {
            detail.path = format!("{prefix}{}", detail.path.trim_end_matches('/'));
        }
        self
    }

    /// Replaces the beginning of each path. Each pair has an old and a new beginning; the first
    /// match counts.
    pub(crate) fn renamed(mut self, pairs: &[(impl AsRef<str>, &str)]) -> Invalid {
        for Detail { path, .. } in &mut self.details {
            if let Some((old, new)) = pairs.iter().find(|(old, _)| path.starts_with(old.as_ref())) {
                path.replace_range(..old.as_ref().len(), new);
            }
        }
        self
    }

    /// Adds an error of the field at `path`.
    pub fn add(&mut self, path: impl fmt::Display, message: impl fmt::Display) {
        if self.details.len() == DETAILS_MAX {
            return;
        }
        let [path, message] = [path.to_string(), message.to_string()]
            .map(|text| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned());
        match self.details.iter_mut().find(|detail| detail.path == path) {
            Some(detail) if detail.errors.contains(&message) => {}
            Some(detail) => detail.errors.push(message),
            None => self.details.push(Detail { path, errors: vec![message] }),
        }
    }

    /// Adds an error of one app of a list, at a path such as `/(/shop/web)/mem`.
    pub fn add_for_app(&mut self, app: &PathId, field: &str, message: impl fmt::Display) {
        self.add(format_args!("/({app}){field}"), message);
    }

    /// Adds an error unless `holds` is true.
    pub(crate) fn require(
        &mut self,
        holds: bool,
        path: impl fmt::Display,
        rule: impl fmt::Display,
    ) {
        if !holds {
            self.add(path, rule);
        }
    }

    /// Collects the errors that `check` finds in a part of the definition, whose path is `prefix`.
    pub(crate) fn within(&mut self, prefix: impl fmt::Display, check: impl FnOnce(&mut Invalid)) {
        if self.details.len() < DETAILS_MAX {
            let mut inner = Invalid::default();
            check(&mut inner);
            self.append(inner.below(prefix));
        }
    }

    /// Like [`within`](Self::within), for each item of a list.
    pub(crate) fn each<T>(
        &mut self,
        list: &str,
        items: impl IntoIterator<Item = T>,
        mut check: impl FnMut(T, &mut Invalid),
    ) {
        for (index, item) in items.into_iter().enumerate() {
            self.within(format_args!("{list}({index})"), |errors| check(item, errors));
        }
    }

    /// Adds all errors of `other`.
    pub fn append(&mut self, other: Invalid) {
        self.details.extend(other.details);
        self.details.truncate(DETAILS_MAX);
    }

    /// Adds the errors of a failed check.
    pub fn include(&mut self, result: Result<(), Invalid>) {
        self.append(result.err().unwrap_or_default());
    }

    /// Ends the collection of errors.
    ///
    /// # Errors
    /// Returns `self` unless it is empty.
    pub fn into_result(self) -> Result<(), Invalid> {
        if self.details.is_empty() { Ok(()) } else { Err(self) }
    }
}

impl fmt::Display for Detail {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.path, self.errors.join(", and "))
    }
}
