//! Typed access to a value of the document.
//!
//! A reader returns `None` or an empty list for a missing value. It does the same for an invalid
//! value, and reports that value. All scalars may be strings, because variables produce strings.

use std::fmt::Display;
use std::time::Duration;

use mezzo_types::{parse_duration, parse_size};
use serde_json::Value;

use crate::report::{Report, child_path};

#[derive(Clone)]
pub(crate) struct YamlNode<'a> {
    pub value: &'a Value,
    pub path: String,
    pub report: &'a Report,
}

impl<'a> YamlNode<'a> {
    /// Reports only the first error of a value, because further errors follow from it.
    pub fn error(&self, text: impl Display) {
        if !self.report.has_error(&self.path) {
            self.report.error(&self.path, text);
        }
    }

    /// Reports an error, and returns `None`.
    pub fn fail<T>(&self, text: impl Display) -> Option<T> {
        self.error(text);
        None
    }

    pub fn warn(&self, text: impl Display) {
        self.report.warn(&self.path, text);
    }

    /// Returns false for a missing value, `false`, and an empty list or mapping.
    pub fn is_set(&self) -> bool {
        match self.value {
            Value::Null | Value::Bool(false) => false,
            Value::Array(items) => !items.is_empty(),
            Value::Object(fields) => !fields.is_empty(),
            _ => true,
        }
    }

    /// Returns the value of `key`, which thereby counts as known. So get all keys of a mapping
    /// before an early return.
    pub fn get(&self, key: &'static str) -> YamlNode<'a> {
        match self.value {
            Value::Object(fields) => self.report.mark_read(&self.path, fields, key),
            Value::Null => {}
            _ => self.error("must be a mapping"),
        }
        self.child(key, &self.value[key])
    }

    /// Like [`get`](Self::get), but the mapping's other keys are not reported as unknown.
    pub fn peek(&self, key: &str) -> YamlNode<'a> {
        self.child(key, &self.value[key])
    }

    /// Returns `other` if this value is missing. Both are notations of one setting.
    pub fn or(self, other: YamlNode<'a>) -> YamlNode<'a> {
        if self.value.is_null() {
            return other;
        }
        if !other.value.is_null() && other.text() != self.text() {
            other.warn(format!("has no effect, because {} overrides it", self.path));
        }
        self
    }

    pub fn required(self) -> YamlNode<'a> {
        if self.value.is_null() {
            self.error("is missing");
        }
        self
    }

    /// Accepts `keys` without a message, because no service can notice their absence.
    pub fn accept(&self, keys: &[&'static str]) {
        for key in keys {
            self.get(key);
        }
    }

    /// Warns about each of `keys` that is set.
    pub fn ignore(&self, keys: &[&'static str], reason: &str) {
        for node in keys.iter().map(|key| self.get(key)).filter(YamlNode::is_set) {
            node.warn(format!("has no effect, because {reason}"));
        }
    }

    /// Reports an error for each of `keys` that is set.
    pub fn refuse(&self, keys: &[&'static str], remedy: &str) {
        for node in keys.iter().map(|key| self.get(key)).filter(YamlNode::is_set) {
            node.error(format!("is not supported; {remedy}"));
        }
    }

    /// Returns the items of a list. A single string counts as a list.
    pub fn items(&self) -> Vec<YamlNode<'a>> {
        let item = |(index, value)| {
            YamlNode { value, path: format!("{}[{index}]", self.path), report: self.report }
                .required()
        };
        match self.value {
            Value::Null => Vec::new(),
            Value::String(_) => vec![self.clone()],
            Value::Array(items) => items.iter().enumerate().map(item).collect(),
            _ => self.fail("must be a list").unwrap_or_default(),
        }
    }

    /// Returns the entries of a mapping whose keys the user chooses. They are sorted, so that their
    /// order restarts nothing.
    pub fn entries(&self) -> Vec<(String, YamlNode<'a>)> {
        let mut entries = match self.value {
            Value::Null => Vec::new(),
            Value::Object(fields) => {
                fields.iter().map(|(key, value)| (key.clone(), self.child(key, value))).collect()
            }
            _ => self.fail("must be a mapping").unwrap_or_default(),
        };
        entries.sort_by(|left, right| left.0.cmp(&right.0));
        entries
    }

    /// Reads a list of names, or a mapping from names to their settings.
    pub fn names(&self) -> Vec<(String, YamlNode<'a>)> {
        if self.value.is_object() {
            return self.entries();
        }
        let named =
            |item: YamlNode<'a>| Some((item.text()?, YamlNode { value: &Value::Null, ..item }));
        self.items().into_iter().filter_map(named).collect()
    }

    /// Reads a mapping of scalars, or a list of `NAME=VALUE` and `NAME`.
    pub fn pairs(&self) -> Vec<(String, Option<String>)> {
        if self.value.is_object() {
            return self.entries().into_iter().map(|(name, value)| (name, value.text())).collect();
        }
        let split = |text: String| match text.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
            None => (text, None),
        };
        self.texts().into_iter().map(split).collect()
    }

    pub fn text(&self) -> Option<String> {
        match self.value {
            Value::Null => None,
            Value::String(text) => Some(text.clone()),
            // Compose reads 1.0 as "1".
            Value::Number(number) if number.is_f64() => Some(number.as_f64()?.to_string()),
            Value::Number(_) | Value::Bool(_) => Some(self.value.to_string()),
            _ => self.fail("must be a string; put it in quotes if it contains ': '"),
        }
    }

    pub fn texts(&self) -> Vec<String> {
        self.items().iter().filter_map(YamlNode::text).collect()
    }

    /// Converts a scalar. `expected` describes the valid values.
    pub fn parse<T>(&self, expected: &str, convert: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let text = self.text()?;
        convert(&text).or_else(|| self.fail(format!("is '{text}', but must be {expected}")))
    }

    pub fn choice(&self, choices: &[&'static str]) -> Option<&'static str> {
        let expected = format!("'{}'", choices.join("' or '"));
        self.parse(&expected, |text| choices.iter().copied().find(|choice| *choice == text))
    }

    pub fn boolean(&self) -> Option<bool> {
        self.parse("true or false", |text| match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "y" | "on" => Some(true),
            "false" | "no" | "n" | "off" => Some(false),
            _ => None,
        })
    }

    pub fn is_true(&self) -> bool {
        self.boolean() == Some(true)
    }

    pub fn count(&self) -> Option<u32> {
        self.parse("a whole number", |text| text.parse().ok())
    }

    pub fn bytes(&self) -> Option<u64> {
        self.parse("a size such as 512m", |text| text.parse().ok().or(parse_size(text).ok()))
    }

    /// Reads a size, and rounds it up to MiB. As in Docker, 0 means no size.
    pub fn megabytes(&self) -> Option<u64> {
        Some(self.bytes()?.div_ceil(1 << 20)).filter(|size| *size > 0)
    }

    /// Reads a duration, and rounds it up to seconds.
    pub fn seconds(&self) -> Option<u32> {
        let duration = self.parse("a duration such as 30s or 1m30s", sum_of_durations)?;
        Some(duration.as_secs_f64().ceil() as u32)
    }

    /// Reads permission bits up to `max`. A string is octal; YAML has already converted a number.
    pub fn mode(&self, max: u32) -> Option<u32> {
        let radix = if self.value.is_string() { 8 } else { 10 };
        self.parse("an octal mode with a leading zero, such as 0440", |text| {
            u32::from_str_radix(text.trim_start_matches("0o"), radix)
                .ok()
                .filter(|mode| *mode <= max)
        })
    }

    fn child(&self, key: &str, value: &'a Value) -> YamlNode<'a> {
        YamlNode { value, path: child_path(&self.path, key), report: self.report }
    }
}

/// Parses Go's notation, in which several units can follow each other.
fn sum_of_durations(mut text: &str) -> Option<Duration> {
    let mut sum = Duration::ZERO;
    while !matches!(text, "" | "0") {
        let unit = text.trim_start_matches(|c: char| !c.is_alphabetic());
        let rest = unit.trim_start_matches(char::is_alphabetic);
        sum = sum.checked_add(parse_duration(text.strip_suffix(rest)?).ok()?)?;
        text = rest;
    }
    Some(sum)
}
