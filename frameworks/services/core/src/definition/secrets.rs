//! Keeps passwords and the credentials in URLs out of responses.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::Value;

use super::Definition;
use crate::package::Parameter;
use crate::{ParameterType, Values};

/// The replacement of a secret in responses.
pub(crate) const MASK: &str = "********";

impl Definition {
    pub fn masked(&self) -> Definition {
        let mut masked = Definition { parameters: mask_urls(&self.parameters), ..self.clone() };
        let passwords = self.package.parameters_of(ParameterType::Password);
        masked.parameters.extend(passwords.map(|(name, _)| (name.clone(), MASK.into())));
        masked.rotations.clear();
        masked
    }

    /// Returns all passwords that the service's tasks may know.
    pub fn known_passwords(&self) -> impl Iterator<Item = &str> {
        passwords(&self.package.spec.parameters, &self.parameters)
            .chain(self.rotations.values().map(|rotation| rotation.second_password.as_str()))
            .chain(self.dropped_passwords.values().filter_map(Value::as_str))
    }
}

/// Returns the values that are declared as passwords.
pub(crate) fn passwords<'a>(
    declared: &'a BTreeMap<String, Parameter>,
    values: &'a Values,
) -> impl Iterator<Item = &'a str> {
    declared
        .iter()
        .filter(|(_, parameter)| parameter.r#type == ParameterType::Password)
        .filter_map(|(name, _)| values.get(name)?.as_str())
}

/// Masks the passwords and the user information of URLs in the text of a task.
pub(crate) fn redact(text: &str, mut passwords: Vec<&str>) -> String {
    passwords.retain(|password| !password.is_empty());
    // One password may contain another.
    passwords.sort_by_key(|password| Reverse(password.len()));
    let mask = |text: String, password: &str| text.replace(password, MASK);
    mask_user_info(&passwords.into_iter().fold(text.to_owned(), mask))
}

/// Masks the user information in the URLs of downloads, and their queries, which may hold
/// signatures.
pub(crate) fn mask_urls(values: &Values) -> Values {
    let mut values = values.clone();
    for name in ["mirror", "archive"] {
        let Some(Value::String(url)) = values.get_mut(name) else { continue };
        *url = mask_user_info(url);
        let end = url.find('#').unwrap_or(url.len());
        if let Some(mark) = url[..end].find('?') {
            url.replace_range(mark + 1..end, MASK);
        }
    }
    values
}

fn mask_user_info(text: &str) -> String {
    let mut parts = Vec::from_iter(text.split("://").map(str::to_owned));
    for part in parts.iter_mut().skip(1) {
        let end = part.find(['/', '?', '#', '"', ' ']).unwrap_or(part.len());
        if let Some(at) = part[..end].rfind('@') {
            part.replace_range(..at, MASK);
        }
    }
    parts.join("://")
}
