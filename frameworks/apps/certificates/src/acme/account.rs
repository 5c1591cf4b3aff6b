//! The operator's settings, and the account at the certificate authority.

use std::fmt;
use std::ops::RangeInclusive;

use mezzo_apps_model::certificates::AcmeSettings;
use mezzo_apps_model::is_host_name;
use serde::{Deserialize, Serialize};

/// Maximum size of the settings as JSON.
const SETTINGS_BYTES_MAX: usize = 64 << 10;
/// The valid weekly limits. A lower limit gives no tenant a share, and a higher limit makes the
/// record of a domain too large.
const WEEKLY_LIMITS: RangeInclusive<usize> = 2..=2000;

/// Settings with the account that the shell has registered for them.
#[derive(Clone, Serialize, Deserialize)]
pub struct Account {
    pub settings: AcmeSettings,
    /// The account's URL and private key, in the format of the ACME library.
    pub credentials: String,
}

impl Account {
    pub(super) fn allows(&self, host: &str) -> bool {
        allows(&self.settings, host)
    }
}

/// Returns whether a host is within the domains of the settings.
pub(super) fn allows(settings: &AcmeSettings, host: &str) -> bool {
    let mut prefixes = settings.domains.iter().filter_map(|domain| host.strip_suffix(domain));
    prefixes.any(|prefix| prefix.is_empty() || prefix.ends_with('.'))
}

impl fmt::Debug for Account {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Account").field("settings", &self.settings).finish_non_exhaustive()
    }
}

/// A setting of `mezzo cluster acme` that is missing or invalid.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum SettingsError {
    #[error("the settings exceed {} KiB; list parent domains, and only the directory's own CA", SETTINGS_BYTES_MAX >> 10)]
    TooLarge,
    #[error(
        "invalid --email '{0}': the authority needs a contact address, such as ops@example.org"
    )]
    Email(String),
    #[error("--domains is missing: list the domains whose hosts may get certificates")]
    NoDomains,
    #[error(
        "invalid domain '{0}': must be a host name in lower case without a wildcard; example.org includes its subdomains"
    )]
    Domain(String),
    #[error(
        "an account at {0} requires that you accept the authority's terms of service; read them, and add --agree-tos"
    )]
    Terms(String),
    #[error("invalid --weekly-limit {0}: must be between {min} and {max}", min = WEEKLY_LIMITS.start(), max = WEEKLY_LIMITS.end())]
    WeeklyLimit(usize),
}

/// Checks settings before the shell registers an account for them.
///
/// # Errors
/// Returns the first invalid setting.
pub fn validate_settings(settings: &AcmeSettings) -> Result<(), SettingsError> {
    let AcmeSettings { directory, email, domains, agree_tos, .. } = settings;
    if serde_json::json!(settings).to_string().len() > SETTINGS_BYTES_MAX {
        return Err(SettingsError::TooLarge);
    }
    if !email.contains('@') {
        return Err(SettingsError::Email(email.clone()));
    }
    if domains.is_empty() {
        return Err(SettingsError::NoDomains);
    }
    if let Some(domain) = domains.iter().find(|domain| !is_host_name(domain)) {
        return Err(SettingsError::Domain(domain.clone()));
    }
    if !WEEKLY_LIMITS.contains(&settings.weekly_limit()) {
        return Err(SettingsError::WeeklyLimit(settings.weekly_limit()));
    }
    if *agree_tos { Ok(()) } else { Err(SettingsError::Terms(directory.clone())) }
}
