//! The names of App Container images.

use std::fmt;

use crate::reference::Rule;

/// The beginning of a reference to an ACI.
pub(crate) const SCHEME: &str = "appc://";

/// A name with the labels that simple discovery uses. No part can lead out of a directory, or add a
/// user name, a query or a fragment to a URL.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct AppcName {
    name: String,
    version: Option<String>,
    os: Option<String>,
    arch: Option<String>,
    /// The required hash of the uncompressed archive.
    pub(super) id: Option<String>,
}

impl AppcName {
    /// Parses `NAME[,KEY=VALUE]…`.
    pub(crate) fn parse(text: &str) -> Result<AppcName, Rule> {
        let mut parts = text.split(',');
        let name = parts.next().unwrap_or_default().to_owned();
        if !name.split('/').all(is_word) {
            return Err(Rule::AppcWord);
        }

        let mut parsed = AppcName { name, version: None, os: None, arch: None, id: None };
        for part in parts {
            let (field, value) = match part.split_once('=') {
                Some((_, value)) if !is_word(value) => return Err(Rule::AppcWord),
                Some(("version", value)) => (&mut parsed.version, value),
                Some(("os", value)) => (&mut parsed.os, value),
                Some(("arch", value)) => (&mut parsed.arch, value),
                Some(("id", value)) if is_id(value) => (&mut parsed.id, value),
                Some(("id", _)) => return Err(Rule::AppcId),
                _ => return Err(Rule::AppcLabel),
            };
            *field = Some(value.to_owned());
        }
        Ok(parsed)
    }

    /// Returns the relative path of the archive, as in Mesos' simple discovery. `architecture` is
    /// the agent's architecture as OCI spells it.
    pub(super) fn file_name(&self, architecture: &str) -> String {
        let version = self.version.as_deref().unwrap_or("latest");
        let os = self.os.as_deref().unwrap_or("linux");
        let own_arch = if architecture == "arm64" { "aarch64" } else { architecture };
        format!("{}-{version}-{os}-{}.aci", self.name, self.arch.as_deref().unwrap_or(own_arch))
    }
}

fn is_word(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-._~+:".contains(c))
}

fn is_id(text: &str) -> bool {
    let is_digit = |c| matches!(c, '0'..='9' | 'a'..='f');
    text.strip_prefix("sha512-").is_some_and(|hash| hash.len() == 128 && hash.chars().all(is_digit))
}

impl fmt::Display for AppcName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AppcName { name, version, os, arch, id } = self;
        write!(f, "{SCHEME}{name}")?;
        for (key, value) in [("version", version), ("os", os), ("arch", arch), ("id", id)] {
            if let Some(value) = value {
                write!(f, ",{key}={value}")?;
            }
        }
        Ok(())
    }
}
