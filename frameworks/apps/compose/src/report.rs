//! Collects the messages about a file, and finds its unknown keys.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use mezzo_apps_model::similar_key;
use serde_json::{Map, Value};

/// The key for Mezzo's own settings. Other keys that begin with `x-` belong to other tools.
pub(crate) const EXTENSION: &str = "x-mezzo";

/// A sentence about one key of a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Message {
    /// Path such as `services.web.ports[0]`.
    pub path: String,
    pub text: String,
}

impl fmt::Display for Message {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.path, self.text)
    }
}

/// All messages about a file.
#[derive(Clone, Debug, Default)]
pub struct Messages {
    /// The reasons why the file must not be applied.
    pub errors: BTreeSet<Message>,
    /// The settings that do less than with Docker.
    pub warnings: BTreeSet<Message>,
    /// The defaults and translations that a user should know of.
    pub notes: BTreeSet<Message>,
}

/// The keys of one mapping.
struct Keys {
    present: Vec<String>,
    read: BTreeSet<&'static str>,
}

#[derive(Default)]
pub(crate) struct Report {
    messages: RefCell<Messages>,
    mappings: RefCell<BTreeMap<String, Keys>>,
    /// The variables whose values were inserted, by the path of the text.
    variables: RefCell<BTreeMap<String, BTreeSet<String>>>,
}

impl Report {
    pub fn error(&self, path: &str, text: impl fmt::Display) {
        self.messages.borrow_mut().errors.insert(message(path, text));
    }

    pub fn warn(&self, path: &str, text: impl fmt::Display) {
        self.messages.borrow_mut().warnings.insert(message(path, text));
    }

    pub fn note(&self, path: &str, text: impl fmt::Display) {
        self.messages.borrow_mut().notes.insert(message(path, text));
    }

    pub fn has_error(&self, path: &str) -> bool {
        self.messages.borrow().errors.iter().any(|error| error.path == path)
    }

    /// Records that the text at `path` contains the value of the variable `name`.
    pub fn mark_variable(&self, path: &str, name: &str) {
        self.variables.borrow_mut().entry(path.to_owned()).or_default().insert(name.to_owned());
    }

    /// Records that the mapping at `target` has inherited the texts of the mapping at `source`.
    pub fn copy_variables(&self, source: &str, target: &str) {
        let mut variables = self.variables.borrow_mut();
        let prefix = format!("{source}.");
        let copies =
            Vec::from_iter(variables.range(prefix.clone()..).map_while(|(path, names)| {
                Some((child_path(target, path.strip_prefix(&prefix)?), names.clone()))
            }));

        for (path, names) in copies {
            variables.entry(path).or_default().extend(names);
        }
    }

    /// Warns about each variable in the labels at `path`.
    pub fn warn_of_variables_in_labels(&self, path: &str) {
        let variables = self.variables.borrow();
        let following = variables.range(path.to_owned()..);
        for (label, names) in following.take_while(|(label, _)| label.starts_with(path)) {
            for name in names {
                self.warn(
                    label,
                    format!(
                        "all viewers of the app can read labels, so {name} must hold no password"
                    ),
                );
            }
        }
    }

    /// Records that `key` is a valid key of the mapping at `path`.
    pub fn mark_read(&self, path: &str, mapping: &Map<String, Value>, key: &'static str) {
        let unread = || Keys { present: mapping.keys().cloned().collect(), read: BTreeSet::new() };
        self.mappings.borrow_mut().entry(path.to_owned()).or_insert_with(unread).read.insert(key);
    }

    /// Adds an error for each key that was not read, and returns all messages.
    pub fn finish(&self) -> Messages {
        for (parent, Keys { present, read }) in self.mappings.take() {
            for key in present.iter().filter(|key| !read.contains(key.as_str())) {
                let path = child_path(&parent, key);
                match similar_key(key, read.iter().copied()) {
                    _ if key == EXTENSION => {
                        self.error(&path, "is allowed only in a service or a top-level volume");
                    }
                    Some(EXTENSION) if key.starts_with("x-") => {
                        self.warn(&path, format!("has no effect; did you mean '{EXTENSION}'?"));
                    }
                    _ if key.starts_with("x-") => {}
                    Some(similar) => {
                        self.error(&path, format!("is unknown; did you mean '{similar}'?"));
                    }
                    None => self.error(&path, "is unknown; remove it, or check its indentation"),
                }
            }
        }

        self.messages.take()
    }
}

pub(crate) fn child_path(parent: &str, key: &str) -> String {
    if parent.is_empty() { key.to_owned() } else { format!("{parent}.{key}") }
}

fn message(path: &str, text: impl fmt::Display) -> Message {
    Message { path: path.to_owned(), text: text.to_string() }
}
