//! Creates the CA of a new cluster, without a running master.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{Duration, UNIX_EPOCH};

use mezzo_access::Roster;

use crate::api::JoinResponse;
use crate::enroll::install;
use crate::{Ca, Directory, EnrollmentError, Holder, Machine, Member};

/// Default lifetime of certificates.
pub const DEFAULT_LIFETIME: Duration = Duration::from_hours(30 * 24);
/// The masters keep a revocation for a whole lifetime, so the lifetime also limits the size of the
/// roster.
const LIFETIMES: RangeInclusive<Duration> =
    Duration::from_secs(10)..=Duration::from_hours(365 * 24);

/// Creates a CA and the certificates of the first master's machine. `address` is that master's
/// `host:port`. The master records its machine when it first leads. Does nothing if the directories
/// are complete.
///
/// # Errors
/// A name or the lifetime is invalid, or a file cannot be written.
pub fn init(
    machine: &Machine,
    address: &str,
    lifetime: Duration,
    directories: &[(Holder, Directory)],
) -> Result<(), EnrollmentError> {
    if !LIFETIMES.contains(&lifetime) {
        return Err(EnrollmentError::Lifetime(lifetime.as_secs()));
    }
    if directories.iter().all(|(_, directory)| directory.is_enrolled()) {
        return Ok(());
    }
    let machine = machine.normalized()?;

    // Keep an existing CA, which other machines may already trust.
    let master = directories.iter().find(|(holder, _)| *holder == Holder::Master);
    let (ca, roster) = match master.filter(|(_, directory)| directory.is_enrolled()) {
        Some((_, directory)) => (directory.ca()?, directory.roster()?),
        None => {
            if let Some((_, directory)) = master {
                directory.mark_new_cluster()?;
            }
            (Ca::generate()?, Roster { masters: vec![address.to_owned()], ..Roster::default() })
        }
    };

    let mut keys = BTreeMap::new();
    let mut certificates = BTreeMap::new();
    for (holder, directory) in directories {
        let subject = machine.subject(*holder);
        let key = directory.join_request()?.verify()?;
        let certificate = ca.issue(&subject, &key, lifetime)?;
        keys.insert(*holder, key.fingerprint());
        certificates.insert(*holder, (subject, certificate));
    }

    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    let response = JoinResponse {
        ca: ca.certificate_pem().to_owned(),
        ca_key: Some(ca.key_pem()),
        certificates,
        lifetime_secs: lifetime.as_secs(),
        roster,
        member: Some(Member::new(machine, keys, now)),
        acls: None,
        user: None,
    };
    install(directories, &response)
}
