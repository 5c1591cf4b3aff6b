//! Placement constraints, with the operators of Marathon 1.10.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use mezzo_types::Scalar;

use crate::AgentProfile;
use crate::pattern::{Pattern, PatternError};

/// A rule about one [field](crate::AgentProfile::field) of agents. Its text form is
/// `FIELD:OPERATOR[:VALUE]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Constraint {
    field: String,
    operator: Operator,
}

/// The test of a [`Constraint`]. An agent that lacks the field passes only `Unlike`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operator {
    /// At most one instance per value.
    Unique,
    /// All instances have the given value, or else the value of the first instance.
    Cluster(Option<String>),
    /// Equal shares for the given number of values. Without a number, an instance goes to an unused
    /// value or to the least used value.
    GroupBy(Option<u32>),
    /// The value matches the pattern.
    Like(Pattern),
    /// The value does not match the pattern.
    Unlike(Pattern),
    /// At most the given number of instances per value.
    MaxPer(u32),
    /// The value equals the given text or number.
    Is(String),
}

impl Operator {
    /// Returns Marathon's notation of this test of `field`, such as `["rack", "GROUP_BY", "3"]`.
    pub fn to_words(&self, field: &str) -> Vec<String> {
        let (name, value) = match self {
            Operator::Unique => ("UNIQUE", None),
            Operator::Cluster(value) => ("CLUSTER", value.clone()),
            Operator::GroupBy(groups) => ("GROUP_BY", groups.map(|count| count.to_string())),
            Operator::Like(pattern) => ("LIKE", Some(pattern.as_str().to_owned())),
            Operator::Unlike(pattern) => ("UNLIKE", Some(pattern.as_str().to_owned())),
            Operator::MaxPer(max) => ("MAX_PER", Some(max.to_string())),
            Operator::Is(value) => ("IS", Some(value.clone())),
        };

        [field.to_owned(), name.to_owned()].into_iter().chain(value).collect()
    }
}

/// The reason why a constraint is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConstraintError {
    #[error(
        "a constraint needs a field and an operator, for example hostname:UNIQUE or rack:IS:r1"
    )]
    Incomplete,
    #[error("unknown operator '{0}': use UNIQUE, CLUSTER, GROUP_BY, LIKE, UNLIKE, MAX_PER or IS")]
    UnknownOperator(String),
    #[error("the operator {0} needs a value")]
    MissingValue(String),
    #[error("the operator UNIQUE takes no value: remove '{0}'")]
    UnexpectedValue(String),
    #[error("invalid count '{0}': must be a whole number of at least 1")]
    InvalidCount(String),
    #[error(transparent)]
    Pattern(#[from] PatternError),
}

impl Constraint {
    /// Parses the elements of a Marathon constraint, such as `["rack", "GROUP_BY", "3"]`. An empty
    /// value counts as missing.
    pub fn new(field: &str, operator: &str, value: Option<&str>) -> Result<Self, ConstraintError> {
        if field.is_empty() {
            return Err(ConstraintError::Incomplete);
        }

        let value = value.filter(|value| !value.is_empty());
        let required = || value.ok_or_else(|| ConstraintError::MissingValue(operator.to_owned()));
        let operator = match operator.to_ascii_uppercase().as_str() {
            "UNIQUE" => match value {
                Some(value) => return Err(ConstraintError::UnexpectedValue(value.to_owned())),
                None => Operator::Unique,
            },
            "CLUSTER" => Operator::Cluster(value.map(str::to_owned)),
            "GROUP_BY" => Operator::GroupBy(value.map(parse_count).transpose()?),
            "LIKE" => Operator::Like(Pattern::new(required()?)?),
            "UNLIKE" => Operator::Unlike(Pattern::new(required()?)?),
            "MAX_PER" => Operator::MaxPer(parse_count(required()?)?),
            "IS" => Operator::Is(required()?.to_owned()),
            _ => return Err(ConstraintError::UnknownOperator(operator.to_owned())),
        };
        Ok(Constraint { field: field.to_owned(), operator })
    }

    pub fn field(&self) -> &str {
        &self.field
    }

    pub fn operator(&self) -> &Operator {
        &self.operator
    }

    /// Like [`allows`](Self::allows), for an agent's value. A comparison with `@name` tries each of
    /// the agent's names in lower case.
    pub(crate) fn allows_agent(
        &self,
        agent: &AgentProfile,
        counts: &BTreeMap<String, u32>,
        target: u32,
    ) -> bool {
        let mut names = agent.names().map(str::to_ascii_lowercase);
        match (self.field.as_str(), &self.operator) {
            ("@name", Operator::Is(wanted)) => agent.has_name(wanted),
            ("@name", Operator::Like(pattern)) => names.any(|name| pattern.matches(&name)),
            ("@name", Operator::Unlike(pattern)) => !names.any(|name| pattern.matches(&name)),
            (field, _) => self.allows(agent.field(field), counts, target),
        }
    }

    /// Returns whether one more instance may have `value`. `counts` holds the number of placed
    /// instances by value, and `target` is the final number of instances.
    pub(crate) fn allows(
        &self,
        value: Option<&str>,
        counts: &BTreeMap<String, u32>,
        target: u32,
    ) -> bool {
        let Some(value) = value else { return matches!(self.operator, Operator::Unlike(_)) };
        let count = counts.get(value).copied().unwrap_or(0);
        match &self.operator {
            Operator::Unique => count == 0,
            Operator::Cluster(Some(wanted)) => value == wanted,
            Operator::Cluster(None) => counts.is_empty() || count > 0,
            Operator::GroupBy(None) => count == 0 || counts.values().all(|other| count <= *other),
            Operator::GroupBy(Some(groups)) if count == 0 => counts.len() < *groups as usize,
            Operator::GroupBy(Some(groups)) => {
                let share = target / groups;
                let remainder = target % groups;
                let above_share = counts.values().filter(|other| **other > share);
                count < share || (count == share && above_share.count() < remainder as usize)
            }
            Operator::Like(pattern) => pattern.matches(value),
            Operator::Unlike(pattern) => !pattern.matches(value),
            Operator::MaxPer(max) => count < *max,
            Operator::Is(wanted) => value == wanted || as_scalar(wanted).as_deref() == Some(value),
        }
    }
}

fn parse_count(text: &str) -> Result<u32, ConstraintError> {
    let count = text.parse().ok().filter(|count| *count > 0);
    count.ok_or_else(|| ConstraintError::InvalidCount(text.to_owned()))
}

/// Formats a number like a scalar attribute, so that `2.50` equals `2.5`.
fn as_scalar(text: &str) -> Option<String> {
    Some(Scalar::from_f64(text.parse().ok()?).ok()?.to_string())
}

impl FromStr for Constraint {
    type Err = ConstraintError;

    fn from_str(text: &str) -> Result<Self, ConstraintError> {
        let (field, rest) = text.split_once(':').ok_or(ConstraintError::Incomplete)?;
        match rest.split_once(':') {
            Some((operator, value)) => Constraint::new(field, operator, Some(value)),
            None => Constraint::new(field, rest, None),
        }
    }
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.operator.to_words(&self.field).join(":"))
    }
}
