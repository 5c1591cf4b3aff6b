//! The host names that a certificate covers.

/// Returns whether a DNS name of a certificate matches `host`. A wildcard stands for exactly one
/// label.
pub fn certificate_name_matches(name: &str, host: &str) -> bool {
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, parent))) => domain.eq_ignore_ascii_case(parent),
        _ => name.eq_ignore_ascii_case(host),
    }
}
