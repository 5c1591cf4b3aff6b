//! Parameters and their values.

use std::collections::BTreeMap;

use jiff::Timestamp;
use mezzo_types::SecretName;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Error, ValueError};

/// Maximum size of a set of values as JSON. Each node stores its own settings in the service's
/// record.
const VALUES_BYTES_MAX: usize = 4096;

/// Values of parameters by name.
pub type Values = BTreeMap<String, Value>;

/// The declaration of a parameter.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Parameter {
    pub r#type: ParameterType,
    pub default: Option<Value>,
    pub description: String,
    pub min: Option<f64>,
    pub max: Option<f64>,
    pub choices: Vec<Value>,
    pub fixed: bool,
    /// The package of a used service.
    pub package: String,
    /// The endpoints of a used service that templates can read.
    pub endpoints: Vec<String>,
    /// The parameters that get their values from a used service, whose cluster the service joins.
    pub inherit: Vec<String>,
    /// The plan that changes a password.
    pub plan: Option<String>,
    /// True if the system can accept an old password beside the new password.
    pub overlap: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ParameterType {
    #[default]
    String,
    Integer,
    Number,
    Boolean,
    Time,
    Password,
    Secret,
    Service,
}

impl Parameter {
    pub(crate) fn is_fixed(&self) -> bool {
        self.fixed || self.r#type == ParameterType::Password
    }

    /// Converts a value to the parameter's type, and checks it. The command line sends all values
    /// as text.
    pub(crate) fn accept(&self, given: &Value) -> Result<Value, ValueError> {
        let text = text_of(given);
        let value = match self.r#type {
            _ if given.is_null() || text.contains('\0') => None,
            ParameterType::Password if text.is_empty() => return Err(ValueError::EmptyPassword),
            ParameterType::Secret if !text.is_empty() => {
                let secret: SecretName = text.parse()?;
                // Only apps receive the endpoints of a service as secrets.
                secret.service().is_none().then(|| secret.to_string().into())
            }
            ParameterType::Integer => text.parse::<i64>().ok().map(Value::from),
            ParameterType::Number => text.parse().ok().map(Value::Number),
            ParameterType::Boolean => text.parse().ok().map(Value::Bool),
            ParameterType::Time if !text.is_empty() => {
                let text = text.replace(" UTC", "Z");
                let time: Timestamp = text.parse().map_err(|_| ValueError::Time(given.clone()))?;
                Some(time.to_string().into())
            }
            _ => Some(Value::String(text)),
        };
        let value = value.ok_or_else(|| ValueError::Type(given.clone(), self.r#type))?;

        match (value.as_f64(), self.min, self.max) {
            (Some(number), Some(min), _) if number < min => Err(ValueError::Below(number, min)),
            (Some(number), _, Some(max)) if number > max => Err(ValueError::Above(number, max)),
            _ if self.choices.is_empty() || self.choices.contains(&value) => Ok(value),
            _ => Err(ValueError::Choice(value, Box::new(self.choices.clone().into()))),
        }
    }

    /// Returns a valid value, to check a package without a user's values.
    pub(crate) fn sample(&self) -> Value {
        self.choices.first().cloned().unwrap_or_else(|| match self.r#type {
            ParameterType::Integer => (self.min.unwrap_or(1.0) as i64).into(),
            ParameterType::Number => self.min.unwrap_or(1.0).into(),
            ParameterType::Boolean => false.into(),
            ParameterType::Time => Timestamp::UNIX_EPOCH.to_string().into(),
            // A rule may ask for the length of a generated password.
            ParameterType::Password => "0".repeat(32).into(),
            _ => "sample".into(),
        })
    }
}

/// Converts and checks the given values.
pub(crate) fn accept_all(
    declared: &BTreeMap<String, Parameter>,
    given: &Values,
) -> Result<Values, Error> {
    let bytes = given.iter().map(|(name, value)| name.len() + value.to_string().len()).sum();
    Error::check_limit("bytes of parameters", bytes, VALUES_BYTES_MAX)?;
    let accept = |(name, value): (&String, &Value)| {
        let parameter =
            declared.get(name).ok_or_else(|| Error::unknown("parameter", name, declared.keys()))?;
        Ok((
            name.clone(),
            parameter.accept(value).map_err(|error| Error::Parameter(name.clone(), error))?,
        ))
    };
    given.iter().map(accept).collect()
}

/// Like [`accept_all`], but adds the defaults.
pub(crate) fn complete(
    declared: &BTreeMap<String, Parameter>,
    given: &Values,
) -> Result<Values, Error> {
    let mut values = accept_all(declared, given)?;
    for (name, parameter) in declared.iter().filter(|(name, _)| !given.contains_key(*name)) {
        let default = parameter
            .default
            .as_ref()
            .map_or(Err(ValueError::Missing), |value| parameter.accept(value));
        values
            .insert(name.clone(), default.map_err(|error| Error::Parameter(name.clone(), error))?);
    }
    Ok(values)
}

/// Returns a string without quotes, and other values as JSON.
pub(crate) fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
