//! Decides whether new settings could break a working site, now or later.

use std::fmt;

use mezzo_apps_model::Timestamp;
use mezzo_apps_model::certificates::AcmeSettings;

use super::account::allows;

/// Maximum number of hosts that a message names for each kind of harm.
const NAMED_HOSTS_MAX: usize = 5;

/// A host that serves a valid certificate, and depends on ACME for the next certificate.
pub(crate) struct AcmeSite<'a> {
    pub host: &'a str,
    pub expires: Timestamp,
    /// The directory of the certificate's authority. `None` if a former secret still serves.
    pub issuer: Option<&'a str>,
}

/// The working sites that a change of the ACME settings could break.
#[derive(Debug, Default, thiserror::Error)]
pub struct Harm {
    /// The hosts that would get a certificate from another authority.
    replaced: Vec<String>,
    /// The directory of that authority.
    directory: String,
    /// The hosts that would get no further certificate, each after its time of expiry.
    unrenewed: Vec<(Timestamp, String)>,
}

impl Harm {
    /// Compares the fate of each site under both settings. `None` stands for ACME being off. Harm
    /// that the `old` settings already do is not reported again.
    pub(crate) fn check<'a>(
        old: Option<&AcmeSettings>,
        new: Option<&AcmeSettings>,
        sites: impl Iterator<Item = AcmeSite<'a>>,
    ) -> Result<(), Harm> {
        let mut harm = Harm::default();
        for AcmeSite { host, expires, issuer } in sites {
            let before = next_issuer(old, host);
            match next_issuer(new, host) {
                after if after == before => {}
                None => harm.unrenewed.push((expires, host.to_owned())),
                Some(after) if issuer.or(before).is_some_and(|known| known != after) => {
                    harm.replaced.push(host.to_owned());
                    after.clone_into(&mut harm.directory);
                }
                Some(_) => {}
            }
        }

        harm.unrenewed.sort();
        if harm.replaced.is_empty() && harm.unrenewed.is_empty() { Ok(()) } else { Err(harm) }
    }
}

impl fmt::Display for Harm {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .write_str("the ACME settings were not changed, because working sites could break: ")?;

        if !self.replaced.is_empty() {
            write!(
                formatter,
                "{} would switch to certificates from {}, which clients may not trust; ",
                list(self.replaced.iter()),
                self.directory
            )?;
        }
        if let Some((first_expiry, _)) = self.unrenewed.first() {
            write!(
                formatter,
                "{} would get no renewal, and the first certificate expires at {first_expiry}; ",
                list(self.unrenewed.iter().map(|(_, host)| host))
            )?;
        }

        formatter.write_str("add --force to proceed")
    }
}

/// Returns the directory from which a host gets its next certificate.
fn next_issuer<'a>(settings: Option<&'a AcmeSettings>, host: &str) -> Option<&'a str> {
    Some(&settings.filter(|settings| allows(settings, host))?.directory)
}

fn list<'a>(mut hosts: impl Iterator<Item = &'a String>) -> String {
    let named = Vec::from_iter(hosts.by_ref().take(NAMED_HOSTS_MAX).cloned()).join(", ");
    match hosts.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
