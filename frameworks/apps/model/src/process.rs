//! The files, variables and limits of an app's process.

use serde::{Deserialize, Serialize};

/// A file that the agent downloads into the sandbox.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, rename_all = "camelCase")]
pub struct Artifact {
    pub uri: String,
    pub extract: bool,
    pub executable: bool,
    pub cache: bool,
    /// Name of the file, relative to the sandbox.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_path: Option<String>,
}

impl Default for Artifact {
    fn default() -> Artifact {
        Artifact {
            uri: String::new(),
            extract: true,
            executable: false,
            cache: false,
            dest_path: None,
        }
    }
}

/// The value of an environment variable.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(untagged, expecting = "must be a string, or an object with the field 'secret'")]
pub enum EnvValue {
    Text(String),
    Secret(SecretRef),
}

/// A reference to an entry of the app's `secrets`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct SecretRef {
    pub secret: String,
}

/// An entry of the app's `secrets`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Secret {
    /// `NAME` or `NAME@VERSION` in the masters' store, or a name that the agent resolves.
    pub source: String,
}

/// Resources of a custom executor, in addition to those of its task. Sizes are in MiB.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct ExecutorResources {
    pub cpus: f64,
    pub mem: f64,
    pub disk: f64,
}

impl Default for ExecutorResources {
    fn default() -> ExecutorResources {
        ExecutorResources { cpus: 0.1, mem: 32.0, disk: 10.0 }
    }
}

/// The amounts that a task may use beyond its request.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
pub struct ResourceLimits {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus: Option<Limit>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mem: Option<Limit>,
}

/// A number, or `"unlimited"`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "lowercase", expecting = "must be a number or \"unlimited\"")]
pub enum Limit {
    Unlimited,
    #[serde(untagged)]
    Amount(f64),
}

impl Limit {
    /// Returns the amount, which is infinite if there is no limit.
    pub fn amount(self) -> f64 {
        match self {
            Limit::Unlimited => f64::INFINITY,
            Limit::Amount(amount) => amount,
        }
    }
}
