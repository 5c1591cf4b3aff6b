//! The principals or objects that a rule matches.

use serde::Deserialize;

/// The principals or the objects that an ACL rule applies to. As in Mesos, a rule with `NONE`
/// matches every name, like `ANY`, but denies the action instead of allowing it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Names {
    Any,
    None,
    Some(Vec<String>),
}

/// The JSON form of a rule's principals or objects: `{"type": "ANY"}` or `{"values": ["a", "b"]}`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entity {
    #[serde(default)]
    r#type: Kind,
    #[serde(default)]
    values: Vec<String>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "UPPERCASE")]
enum Kind {
    #[default]
    Some,
    Any,
    None,
}

impl<'de> Deserialize<'de> for Names {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Entity { r#type, values } = Entity::deserialize(deserializer)?;
        Ok(match r#type {
            Kind::Any => Names::Any,
            Kind::None => Names::None,
            Kind::Some => Names::Some(values),
        })
    }
}

impl Names {
    /// Returns whether `name` matches. A missing name stands for all objects, or for an anonymous
    /// caller.
    pub(crate) fn matches(&self, name: Option<&str>) -> bool {
        match self {
            Names::Any | Names::None => true,
            Names::Some(names) => {
                name.is_some_and(|name| names.iter().any(|pattern| matches_pattern(pattern, name)))
            }
        }
    }

    /// Returns the listed names and patterns. `ANY` and `NONE` list no names.
    pub(crate) fn listed(&self) -> &[String] {
        match self {
            Names::Any | Names::None => &[],
            Names::Some(names) => names,
        }
    }

    /// Returns whether a rule that matches these names allows the action. Only `NONE` denies.
    pub(crate) fn allows(&self) -> bool {
        *self != Names::None
    }
}

/// Matches a name against a pattern. `a/%` matches every role below `a`, but not `a`. Roles and
/// apps use this suffix.
fn matches_pattern(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('%') {
        Some(prefix) if prefix.ends_with('/') => name.starts_with(prefix),
        _ => pattern == name,
    }
}
