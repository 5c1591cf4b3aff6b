//! Validation of quotas.

use mezzo_proto::v1;
use mezzo_proto::v1::quota::{QuotaConfig, QuotaRequest};
use mezzo_types::Scalar;

use crate::refusal::{Refusal, invalid};
use crate::size::RESOURCE_NAME_BYTES_MAX;

/// Maximum number of resource names in a quota's guarantees, and separately in its limits. Whenever
/// the role's consumption changes, the allocator does work that is quadratic in this number.
const NAMES_MAX: usize = 100;

/// Validates one quota of an UPDATE_QUOTA call, without regard to other quotas or to the cluster's
/// capacity.
pub(crate) fn quota_config(quota: &QuotaConfig) -> Result<(), Refusal> {
    let role = &quota.role;
    check_role("quota_configs", role)?;
    for (part, amounts) in [("guarantees", &quota.guarantees), ("limits", &quota.limits)] {
        check_count(&format!("quota_configs: {part} of role '{role}'"), amounts.len())?;
        for (name, scalar) in amounts {
            check_amount(&format!("quota_configs: {part} of role '{role}'"), name, scalar.value)?;
        }
    }

    for (name, guarantee) in &quota.guarantees {
        let limit = quota.limits.get(name);
        if let Some(limit) = limit.filter(|limit| guarantee.value > limit.value) {
            return Err(invalid!(
                "quota_configs: role '{role}' is guaranteed {name}:{}, more than its limit {name}:{}: \
                 a guarantee may not exceed its limit",
                guarantee.value,
                limit.value
            ));
        }
    }
    Ok(())
}

/// Validates a SET_QUOTA request and converts it to a `QuotaConfig` whose limits equal its
/// guarantees.
pub(crate) fn quota_request(request: &QuotaRequest) -> Result<QuotaConfig, Refusal> {
    let role = request.role.clone().unwrap_or_default();
    check_role("quota_request.role", &role)?;
    if request.guarantee.is_empty() {
        return Err(invalid!(
            "quota_request.guarantee of role '{role}' is empty: name at least one resource"
        ));
    }
    check_count("quota_request.guarantee", request.guarantee.len())?;

    let mut quota = QuotaConfig { role: role.clone(), ..QuotaConfig::default() };
    for resource in &request.guarantee {
        let name = &resource.name;
        let field = format!("quota_request.guarantee: {name} of role '{role}'");
        let plain = resource.reservations.is_empty()
            && resource.disk.is_none()
            && resource.revocable.is_none();
        if !plain {
            return Err(invalid!(
                "{field} has a reservation, is revocable, or describes a volume or disk source: \
                 quotas accept only plain scalar quantities"
            ));
        }
        let Some(scalar) = resource.scalar else {
            return Err(invalid!(
                "{field} is not a scalar: quotas accept only plain scalar quantities"
            ));
        };
        check_amount("quota_request.guarantee", name, scalar.value)?;

        if quota.guarantees.insert(name.clone(), scalar).is_some() {
            return Err(invalid!("{field} is named twice: each resource may appear once"));
        }
        quota.limits.insert(name.clone(), v1::value::Scalar { value: scalar.value });
    }
    Ok(quota)
}

fn check_count(field: &str, count: usize) -> Result<(), Refusal> {
    if count <= NAMES_MAX {
        return Ok(());
    }
    Err(invalid!("{field}: {count} resources are named, but the limit is {NAMES_MAX}"))
}

fn check_role(field: &str, role: &str) -> Result<(), Refusal> {
    mezzo_types::validate_role(role)
        .map_err(|error| invalid!("{field}: role '{role}' is invalid: {error}"))
}

fn check_amount(field: &str, name: &str, value: f64) -> Result<(), Refusal> {
    if name.len() > RESOURCE_NAME_BYTES_MAX {
        return Err(invalid!(
            "{field}: the name of a resource has {} bytes: it may have at most \
             {RESOURCE_NAME_BYTES_MAX}",
            name.len()
        ));
    }
    if value.is_nan() || value < 0.0 {
        return Err(invalid!("{field}: {name} is {value}: amounts must be non-negative"));
    }
    Scalar::from_f64(value).map_err(|error| invalid!("{field}: {name} is {value}: {error}"))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn amounts(pairs: &[(&str, f64)]) -> std::collections::BTreeMap<String, v1::value::Scalar> {
        pairs
            .iter()
            .map(|(n, value)| ((*n).to_owned(), v1::value::Scalar { value: *value }))
            .collect()
    }

    fn check(role: &str, guarantees: &[(&str, f64)], limits: &[(&str, f64)], expected: &str) {
        let quota = QuotaConfig {
            role: role.to_owned(),
            guarantees: amounts(guarantees).into_iter().collect(),
            limits: amounts(limits).into_iter().collect(),
            preemptible: None,
        };
        match quota_config(&quota) {
            Ok(()) => assert_eq!(expected, ""),
            Err(error) => {
                assert!(
                    !expected.is_empty() && error.message.contains(expected),
                    "{error}: {expected}"
                );
            }
        }
    }

    #[test]
    fn quotas_require_valid_role_and_amounts() {
        check("eng", &[("cpus", 1.0)], &[("cpus", 1.0), ("mem", 0.0)], "");
        check("eng", &[("cpus", 1.0)], &[], "");
        check("*", &[], &[("cpus", 1.0)], "");
        check("eng/web", &[], &[], "");
        check("..", &[], &[], "is invalid");
        check("eng", &[], &[("cpus", -1.0)], "non-negative");
        check("eng", &[("cpus", f64::NAN)], &[], "non-negative");
        check("eng", &[], &[("mem", 1e13)], "maximum of 10^12");
        check("eng", &[("cpus", 2.0)], &[("cpus", 1.0)], "may not exceed its limit");
    }

    #[test]
    fn set_quota_uses_guarantees_as_limits() {
        let cpus = |value| v1::Resource {
            name: "cpus".into(),
            r#type: v1::value::Type::Scalar as i32,
            scalar: Some(v1::value::Scalar { value }),
            ..v1::Resource::default()
        };
        let request = |guarantee| QuotaRequest {
            role: Some("eng".into()),
            guarantee,
            ..QuotaRequest::default()
        };

        let quota = quota_request(&request(vec![cpus(2.0)])).expect("valid");
        assert_eq!(quota.guarantees, quota.limits);

        assert!(quota_request(&request(vec![])).is_err_and(|e| e.message.contains("is empty")));
        let twice = request(vec![cpus(2.0), cpus(1.0)]);
        assert!(quota_request(&twice).is_err_and(|e| e.message.contains("named twice")));
        let no_scalar = v1::Resource { scalar: None, ..cpus(1.0) };
        assert!(
            quota_request(&request(vec![no_scalar]))
                .is_err_and(|e| e.message.contains("not a scalar"))
        );
    }
}
