//! Collects the messages about a file, and finds its unknown keys.
//!
//! A warning appears only if a service will behave differently than with Docker, and the user can
//! do something about that. Each kind of message appears once, with its services. A variable in a
//! label and a private key in a copied file get a warning, because more people can read them than
//! with Docker.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use mezzo_apps_model::similar_key;
use serde_json::{Map, Value};

/// The key for Mezzo's own settings. Other keys that begin with `x-` belong to other tools.
pub(crate) const EXTENSION: &str = "x-mezzo";

/// A sentence about one key of a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyMessage {
    /// Path such as `services.web.ports[0]`.
    pub path: String,
    pub text: String,
}

impl fmt::Display for KeyMessage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.path, self.text)
    }
}

/// All messages about a file.
#[derive(Clone, Debug, Default)]
pub struct Messages {
    /// The reasons why the file must not be applied.
    pub errors: BTreeSet<KeyMessage>,
    /// The differences from Docker on which the user can act.
    pub warnings: BTreeSet<KeyMessage>,
    /// The names of the file's services, which may contain dots.
    pub(crate) services: BTreeSet<String>,
}

impl Messages {
    /// Returns a line for each kind of error.
    pub fn error_lines(&self) -> Vec<String> {
        self.lines(&self.errors)
    }

    /// Returns a line for each kind of warning.
    pub fn warning_lines(&self) -> Vec<String> {
        self.lines(&self.warnings)
    }

    /// Joins the messages that have the same text, in the order of their first paths.
    fn lines(&self, messages: &BTreeSet<KeyMessage>) -> Vec<String> {
        let mut by_text: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for KeyMessage { path, text } in messages {
            by_text.entry(text).or_default().push(path);
        }

        let mut kinds = Vec::from_iter(by_text);
        kinds.sort_by(|left, right| left.1.cmp(&right.1));
        kinds.iter().map(|(text, paths)| format!("{}: {text}", self.list(paths))).collect()
    }

    /// Lists paths, and names each key of several services once: `services.{db,web}.platform`.
    fn list(&self, paths: &[&str]) -> String {
        let mut items = Vec::new();
        let mut by_key: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for path in paths {
            match self.split(path) {
                Some((service, key)) => by_key.entry(key).or_default().push(service),
                None => items.push((*path).to_owned()),
            }
        }

        for (key, services) in by_key {
            items.push(match services[..] {
                [service] => format!("services.{service}{key}"),
                _ => format!("services.{{{}}}{key}", services.join(",")),
            });
        }
        items.join(", ")
    }

    /// Splits a path into the name of its service and the rest.
    fn split<'a>(&self, path: &'a str) -> Option<(&'a str, &'a str)> {
        let path = path.strip_prefix("services.")?;
        let ends = path.match_indices(['.', ' ']).map(|(end, _)| end).chain([path.len()]);
        ends.rev().map(|end| path.split_at(end)).find(|(name, _)| self.services.contains(*name))
    }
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
    /// The paths of the texts into which a variable was inserted.
    interpolated: RefCell<BTreeSet<String>>,
    unset_variables: RefCell<BTreeSet<String>>,
}

impl Report {
    pub fn error(&self, path: &str, text: impl fmt::Display) {
        self.messages.borrow_mut().errors.insert(message(path, text));
    }

    pub fn warn(&self, path: &str, text: impl fmt::Display) {
        self.messages.borrow_mut().warnings.insert(message(path, text));
    }

    pub fn has_error(&self, path: &str) -> bool {
        self.messages.borrow().errors.iter().any(|error| error.path == path)
    }

    /// Records that the text at `path` contains the value of a variable.
    pub fn mark_variable(&self, path: &str) {
        self.interpolated.borrow_mut().insert(path.to_owned());
    }

    /// Records that a text needs the variable `name`, which is not set.
    pub fn mark_unset(&self, name: &str) {
        self.unset_variables.borrow_mut().insert(name.to_owned());
    }

    /// Records that the mapping at `target` has inherited the texts of the mapping at `source`.
    pub fn copy_variables(&self, source: &str, target: &str) {
        let mut paths = self.interpolated.borrow_mut();
        let prefix = format!("{source}.");
        let rests = paths.range(prefix.clone()..).map_while(|path| path.strip_prefix(&prefix));
        let copies = Vec::from_iter(rests.map(|rest| child_path(target, rest)));
        paths.extend(copies);
    }

    /// Warns about each label at `path` that contains a variable.
    pub fn warn_of_variables_in_labels(&self, path: &str) {
        let paths = self.interpolated.borrow();
        for label in paths.range(path.to_owned()..).take_while(|label| label.starts_with(path)) {
            self.warn(label, "all viewers of the app can read labels, so insert no password");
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
                        self.error(&path, "is allowed only at the top level, in a service or in a top-level volume");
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

        // Docker warns of these variables too.
        let unset = Vec::from_iter(self.unset_variables.take());
        if !unset.is_empty() {
            self.warn("variables", format!("not set, and therefore empty: {}", unset.join(", ")));
        }
        self.messages.take()
    }
}

pub(crate) fn child_path(parent: &str, key: &str) -> String {
    if parent.is_empty() { key.to_owned() } else { format!("{parent}.{key}") }
}

fn message(path: &str, text: impl fmt::Display) -> KeyMessage {
    KeyMessage { path: path.to_owned(), text: text.to_string() }
}
