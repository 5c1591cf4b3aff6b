//! The DNS names of the cluster network, and the frameworks that may publish them.
//!
//! The owner of a name follows from its domain, so no framework can take a name by publishing it
//! first.

use std::fmt::Display;

use crate::dns_label::{LABEL_BYTES_MAX, dns_label};

/// The domain of the cluster network.
pub const CLUSTER_DOMAIN: &str = "mezzo.internal";
/// The domain of DC/OS' named VIPs. Each framework has the subdomain with its name.
pub const VIP_DOMAIN: &str = "l4lb.thisdcos.directory";
/// The framework whose names are directly below [`CLUSTER_DOMAIN`]: the app scheduler.
pub const PRIMARY_ZONE: &str = "marathon";
/// Maximum number of ports with their own backends at one stable address. A name that several apps
/// share keeps its lowest ports.
pub const STABLE_PORTS_MAX: usize = 32;
/// Maximum number of backends of one port of a stable address. Every agent receives each change of
/// the list. Further instances are left out.
pub const STABLE_BACKENDS_MAX: usize = 1024;

/// The parent of the domains of all other frameworks.
const FRAMEWORKS_DOMAIN: &str = "_frameworks.mezzo.internal";
/// Maximum length of a name (RFC 1035).
const NAME_BYTES_MAX: usize = 253;
/// Number of characters of an app's name in a host name. With the index, the name stays a valid DNS
/// label.
const HOST_STEM_LENGTH_MAX: usize = 52;

/// Returns the domain of a framework's cluster names.
pub fn cluster_domain(framework_name: &str) -> String {
    match dns_label(framework_name).as_str() {
        PRIMARY_ZONE => CLUSTER_DOMAIN.to_owned(),
        zone => format!("{zone}.{FRAMEWORKS_DOMAIN}"),
    }
}

/// Returns the DNS label of the framework that may publish `name`, or `None` if `name` is not a
/// valid cluster name.
pub fn cluster_name_zone(name: &str) -> Option<&str> {
    if !is_dns_name(name) {
        return None;
    }
    let below = |domain| name.strip_suffix(domain)?.strip_suffix('.');
    match below(FRAMEWORKS_DOMAIN).or(below(VIP_DOMAIN)) {
        Some(labels) => labels.rsplit_once('.').map(|(_, zone)| zone),
        None => below(CLUSTER_DOMAIN).and(Some(PRIMARY_ZONE)),
    }
}

/// Returns whether `name` is a DNS name in lower case, without a final dot.
pub fn is_dns_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX && name.split('.').all(is_label)
}

/// Returns the host name of an instance of the app called `app` in its group, such as `db-0`.
pub fn instance_host_name(app: &str, index: impl Display) -> String {
    let stem = app.replace(['.', '_'], "-");
    format!("{stem:.HOST_STEM_LENGTH_MAX$}-{index}")
}

/// Returns the name of an instance behind a stable name: `db-0.db.shop.mezzo.internal`.
pub fn instance_name(stable_name: &str, index: u32) -> String {
    let app = stable_name.split('.').next().unwrap_or_default();
    format!("{}.{stable_name}", instance_host_name(app, index))
}

/// Returns the name that lists the instances behind a stable name:
/// `instances.db.shop.mezzo.internal`.
pub fn all_instances_name(stable_name: &str) -> String {
    format!("instances.{stable_name}")
}

fn is_label(label: &str) -> bool {
    (1..=LABEL_BYTES_MAX).contains(&label.len())
        && label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domain_decides_the_owner_of_a_name() {
        for (name, zone) in [
            ("db._root.mezzo.internal", Some("marathon")),
            (&format!("db.{}", cluster_domain("marathon")), Some("marathon")),
            (&format!("0.db.{}", cluster_domain("Team_A")), Some("team-a")),
            ("a.b.spark.l4lb.thisdcos.directory", Some("spark")),
            ("spark.l4lb.thisdcos.directory", None),
            ("mezzo.internal", None),
            ("dbmezzo.internal", None),
            ("DB.mezzo.internal", None),
            ("a..mezzo.internal", None),
            (&format!("{}mezzo.internal", "a.".repeat(120)), None),
            ("example.org", None),
        ] {
            assert_eq!(cluster_name_zone(name), zone, "{name}");
        }
    }
}
