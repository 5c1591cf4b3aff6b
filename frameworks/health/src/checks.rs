//! The list of checks, which `mezzo status` and the journal share.

use crate::{
    Facts, Finding, agents, backups, https, images, masters, masters_backup, memory, notifications,
    releases, routers, routes, secrets, service_backups, service_scheduler, tunnel, unkept_volumes,
    volumes,
};

/// A check. It returns `None` if one of its facts is missing.
type Run = fn(&Facts<'_>) -> Option<Vec<Finding>>;

/// The first segment of the keys of a check's problems, and the phrase with which they end.
pub(crate) type Ending = (&'static str, &'static str);

/// The checks in the order of the report.
pub(crate) const CHECKS: &[(Run, &[Ending])] = &[
    (masters::check_members, &[("machine", "the machine answers again, or was removed")]),
    (masters::check_storage, &[("storage", "the leader's disk accepts writes")]),
    (agents::check, &[("agent", "the agent no longer reports the problem")]),
    (memory::check, &[]),
    (tunnel::check, &[("tunnel", "no agent reports this fault any more")]),
    (releases::check, &[]),
    (|facts| Some(facts.own_findings.to_vec()), &[]),
    (service_scheduler::check, &[]),
    (secrets::check_key, &[("secrets", "all secrets are readable again")]),
    (routers::check, &[]),
    (routes::check, &[("route", "the route is no longer checked")]),
    (https::check, &[("https", "the certificate is valid, or no longer needed")]),
    (notifications::check, &[("notify", "the target works, or was removed")]),
    (secrets::check_apps, &[("app-secret", "no secret is missing any more")]),
    (secrets::check_services, &[("service-secret", "no secret is missing any more")]),
    (
        images::check,
        &[
            ("image", "an agent has the app's image"),
            ("image-copies", "no copy of an image fails any more"),
        ],
    ),
    (unkept_volumes::check, &[]),
    (
        backups::check_sets,
        &[
            ("backup", "a backup has succeeded, or is no longer scheduled"),
            ("backup-warning", "the latest backup has left no problem"),
        ],
    ),
    (service_backups::check, &[]),
    (backups::check_unmanaged_data, &[]),
    (volumes::check, &[("volume", "the volume has room again, or is no longer used")]),
    (
        masters::check_certificate,
        &[("certificate", "the certificate was renewed, or its master was removed")],
    ),
    (
        masters_backup::check,
        &[("masters-backup", "a backup has succeeded, or is no longer scheduled")],
    ),
];

/// Runs all checks whose facts are known.
pub fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    CHECKS.iter().filter_map(|(run, _)| run(facts)).flatten().collect()
}
