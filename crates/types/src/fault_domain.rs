//! Fault domains: the region and zone of a master or agent, as set by `--domain`.

use mezzo_proto::json;
use mezzo_proto::v1::DomainInfo;
use mezzo_proto::v1::domain_info::FaultDomain;
use mezzo_proto::v1::domain_info::fault_domain::{RegionInfo, ZoneInfo};

/// An error from parsing a fault domain.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid fault domain `{0}`: use REGION/ZONE, such as eu-1/eu-1a, or Mesos' JSON format, such \
     as {{\"fault_domain\":{{\"region\":{{\"name\":\"eu-1\"}},\"zone\":{{\"name\":\"eu-1a\"}}}}}}"
)]
pub struct DomainError(String);

/// Parses `REGION/ZONE`, or the JSON format of Mesos' `--domain`.
///
/// # Errors
/// The text is in neither format, or a name is empty or contains a slash.
pub fn parse_domain(text: &str) -> Result<DomainInfo, DomainError> {
    let text = text.trim();
    let fault_domain = if text.starts_with('{') {
        json::from_slice::<DomainInfo>(text.as_bytes()).ok().and_then(|info| info.fault_domain)
    } else {
        text.split_once('/').map(|(region, zone)| FaultDomain {
            region: RegionInfo { name: region.to_owned() },
            zone: ZoneInfo { name: zone.to_owned() },
        })
    };

    let is_name = |name: &str| !name.is_empty() && !name.contains('/');
    match fault_domain {
        Some(domain) if is_name(&domain.region.name) && is_name(&domain.zone.name) => {
            Ok(DomainInfo { fault_domain: Some(domain) })
        }
        _ => Err(DomainError(text.to_owned())),
    }
}

/// Returns `REGION/ZONE`, or an empty string if `fault_domain` is not set.
pub fn format_domain(domain: &DomainInfo) -> String {
    let fault_domain = domain.fault_domain.as_ref();
    fault_domain
        .map(|fault_domain| format!("{}/{}", fault_domain.region.name, fault_domain.zone.name))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_json_forms_are_equivalent() {
        let domain = parse_domain("eu-1/eu-1a").unwrap();
        assert_eq!(format_domain(&domain), "eu-1/eu-1a");
        let json = r#"{"fault_domain":{"region":{"name":"eu-1"},"zone":{"name":"eu-1a"}}}"#;
        assert_eq!(parse_domain(json).unwrap(), domain);
        for bad in ["", "eu-1", "eu-1/", "/a", "a/b/c", "{}", r#"{"fault_domain":{}}"#] {
            parse_domain(bad).expect_err(bad);
        }
    }
}
