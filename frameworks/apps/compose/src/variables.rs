//! Replaces `$NAME`, `${NAME}` and the forms with `-`, `+` and `?`.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::report::{Report, child_path};

/// Maximum depth of defaults within defaults, which bounds the recursion.
const NESTING_MAX: usize = 32;

pub(crate) type Variables = BTreeMap<String, String>;

/// The variables for one value of a file.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub variables: &'a Variables,
    pub path: &'a str,
    pub report: &'a Report,
}

impl Scope<'_> {
    /// Replaces the variables in all strings of a value, but not in keys. A string with an error
    /// becomes `null`.
    pub fn interpolate(self, value: &mut Value) {
        match value {
            Value::String(text) => *value = self.expand(text).into(),
            Value::Array(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    Scope { path: &format!("{}[{index}]", self.path), ..self }.interpolate(item);
                }
            }
            Value::Object(fields) => {
                for (key, field) in fields {
                    Scope { path: &child_path(self.path, key), ..self }.interpolate(field);
                }
            }
            _ => {}
        }
    }

    /// Returns `None` if it has reported an error.
    pub fn expand(self, mut text: &str) -> Option<String> {
        let mut parts = Vec::new();
        while let Some((before, after)) = text.split_once('$') {
            parts.push(Some(before.to_owned()));

            let (name, rest) = split_name(after);
            if let Some(inner) = after.strip_prefix('{') {
                let Some(end) = closing_brace(inner) else { return self.syntax_error() };
                parts.push(self.evaluate(&inner[..end]));
                text = &inner[end + 1..];
            } else if name.is_empty() {
                parts.push(Some("$".to_owned()));
                text = after.strip_prefix('$').unwrap_or(after);
            } else {
                parts.push(self.evaluate(name));
                text = rest;
            }
        }

        parts.push(Some(text.to_owned()));
        parts.into_iter().collect()
    }

    /// Evaluates the text between the braces.
    fn evaluate(self, expression: &str) -> Option<String> {
        let (name, rest) = split_name(expression);
        let needs_content = rest.starts_with(':');
        let value = self.variables.get(name).filter(|value| !(needs_content && value.is_empty()));
        let operation = rest.strip_prefix(':').unwrap_or(rest).split_at_checked(1);

        match (operation, value) {
            _ if name.is_empty() => self.syntax_error(),
            (_, Some(value)) if rest.is_empty() => Some(self.insert(value)),
            (_, None) if rest.is_empty() => {
                self.report.mark_unset(name);
                Some(String::new())
            }
            (Some(("-" | "?", _)), Some(value)) => Some(self.insert(value)),
            (Some(("-", word)), None) | (Some(("+", word)), Some(_)) => self.expand(word),
            (Some(("+", _)), None) => Some(String::new()),
            (Some(("?", word)), None) => {
                let remedy = if word.is_empty() {
                    "export it, or set it in .env"
                } else {
                    &self.expand(word)?
                };
                self.report
                    .error(self.path, format!("the variable {name} needs a value: {remedy}"));
                None
            }
            _ => self.syntax_error(),
        }
    }

    fn insert(self, value: &str) -> String {
        self.report.mark_variable(self.path);
        value.to_owned()
    }

    /// Does not quote the text, which may be a password.
    fn syntax_error(self) -> Option<String> {
        let rule = "has an invalid variable; use ${NAME}, ${NAME:-default} or ${NAME:?message}, \
             and $$ for a literal $";
        self.report.error(self.path, rule);
        None
    }
}

/// Splits a text after the name of a variable, which may be empty.
fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return ("", text);
    }
    text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len()))
}

fn closing_brace(text: &str) -> Option<usize> {
    let mut depth = 0;
    for (position, character) in text.char_indices() {
        match character {
            '{' if depth == NESTING_MAX => return None,
            '{' => depth += 1,
            '}' if depth == 0 => return Some(position),
            '}' => depth -= 1,
            _ => {}
        }
    }
    None
}
