//! One harm, and the kinds of harms.

use std::fmt::{self, Display};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Maximum number of names in one sentence.
const NAMES_MAX: usize = 10;

/// The effects that need a confirmation. Each kind has one flag on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum HarmKind {
    /// Data is deleted, or its only copy is given up.
    DataLoss,
    /// A healthy app, host or port stops serving.
    Downtime,
    /// A volume with one writer gets a second writer.
    SecondWriter,
    /// The traffic of a host is divided.
    SplitTraffic,
    /// The work of another author is overwritten.
    Overwrite,
    /// Backups, notifications or deployments end.
    LostProtection,
    /// The harms are unknown, because a scheduler or an agent does not answer.
    Unchecked,
}

impl HarmKind {
    pub const ALL: [HarmKind; 7] = [
        HarmKind::DataLoss,
        HarmKind::Downtime,
        HarmKind::SecondWriter,
        HarmKind::SplitTraffic,
        HarmKind::Overwrite,
        HarmKind::LostProtection,
        HarmKind::Unchecked,
    ];
}

/// Writes the name that the kind has in JSON, and in the parameter `confirm`.
impl Display for HarmKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

/// A part of a request that already names a harm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum ImpliedBy {
    /// The command's `--force` stands for this harm.
    Force,
    /// The request asks for exactly this effect, as `--backup off` does. A script needs no further
    /// flag, but a person is still asked.
    Request,
}

/// An effect that the user must confirm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(rename_all = "camelCase")]
pub struct Harm {
    /// A hash of the kind, the name and the message. An answer thus never covers another effect.
    pub id: String,
    pub kind: HarmKind,
    /// The affected app, project, service, secret or machine.
    pub name: String,
    /// One sentence in the present tense. It must not change with the time of day.
    pub message: String,
    /// A way to avoid the harm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub implied_by: Option<ImpliedBy>,
}

impl Harm {
    pub fn new(kind: HarmKind, name: impl Display, message: impl Into<String>) -> Harm {
        let name = name.to_string();
        let message = message.into();

        let digest = Sha256::digest(format!("{kind}\n{name}\n{message}"));
        let id = digest.iter().take(6).map(|byte| format!("{byte:02x}")).collect();
        Harm { id, kind, name, message, remedy: None, implied_by: None }
    }

    #[must_use]
    pub fn remedy(self, remedy: impl Into<String>) -> Harm {
        Harm { remedy: Some(remedy.into()), ..self }
    }

    /// See [`ImpliedBy::Force`].
    #[must_use]
    pub fn implied_by_force(self) -> Harm {
        Harm { implied_by: Some(ImpliedBy::Force), ..self }
    }

    /// See [`ImpliedBy::Request`].
    #[must_use]
    pub fn requested_if(self, is_requested: bool) -> Harm {
        Harm { implied_by: is_requested.then_some(ImpliedBy::Request), ..self }
    }
}

impl Display for Harm {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.remedy {
            Some(remedy) => write!(formatter, "{}; {remedy}", self.message),
            None => formatter.write_str(&self.message),
        }
    }
}

/// Joins the first names, and counts the rest. Returns `None` for an empty list.
pub fn name_list(names: impl IntoIterator<Item = impl Display>) -> Option<String> {
    let mut names = names.into_iter();
    let first = Vec::from_iter(names.by_ref().take(NAMES_MAX).map(|name| name.to_string()));
    match names.count() {
        _ if first.is_empty() => None,
        0 => Some(first.join(", ")),
        rest => Some(format!("{} and {rest} more", first.join(", "))),
    }
}
