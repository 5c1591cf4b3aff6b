//! Parses `--rate-limits`, which has the format of the Mesos flag (`RateLimits` in
//! `include/mesos/mesos.proto`).
//!
//! Unlike in Mesos, an unknown field is an error, because a misspelt limit would have no effect.

use mezzo_access::json_or_file;
use mezzo_master_core::{CallRate, CallRates};
use serde::Deserialize;

/// The JSON of the flag. Unlike Mesos, rejects unknown fields, so that a typo cannot disable a
/// limit.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RateLimits {
    #[serde(default)]
    limits: Vec<RateLimit>,
    aggregate_default_qps: Option<f64>,
    aggregate_default_capacity: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RateLimit {
    principal: String,
    qps: Option<f64>,
    capacity: Option<u64>,
}

/// Parses the flag's value, which is either JSON or the path of a JSON file.
///
/// # Errors
/// Returns a message that names the invalid field, its value and the rule.
pub(crate) fn rate_limits(text: &str) -> Result<CallRates, String> {
    json_or_file(text, parse)
}

/// Formats the flag's value for GET_FLAGS.
pub(crate) fn format_flag(rates: &CallRates) -> String {
    let mut limits = Vec::new();
    for (principal, rate) in &rates.by_principal {
        let mut limit = serde_json::json!({ "principal": principal });
        if let Some(rate) = rate {
            limit["qps"] = rate.per_second.into();
        }
        if let Some(capacity) = rate.and_then(|rate| rate.capacity) {
            limit["capacity"] = capacity.into();
        }
        limits.push(limit);
    }

    let mut json = serde_json::json!({ "limits": limits });
    if let Some(rate) = rates.others {
        json["aggregate_default_qps"] = rate.per_second.into();
    }
    if let Some(capacity) = rates.others.and_then(|rate| rate.capacity) {
        json["aggregate_default_capacity"] = capacity.into();
    }
    json.to_string()
}

fn parse(text: &str) -> Result<CallRates, String> {
    let parsed: RateLimits = serde_json::from_str(text).map_err(|error| {
        format!(
            "invalid JSON for rate limits: {error}; example: \
             {{\"limits\":[{{\"principal\":\"NAME\",\"qps\":10,\"capacity\":1000}}],\"aggregate_default_qps\":100}}"
        )
    })?;

    let mut rates = CallRates::default();
    for (index, limit) in parsed.limits.into_iter().enumerate() {
        let rate = rate(&format!("limits[{index}].qps"), limit.qps, limit.capacity)?;
        let principal = limit.principal;
        if rates.by_principal.insert(principal.clone(), rate).is_some() {
            return Err(format!(
                "limits[{index}].principal is '{principal}', which already has a limit: each \
                 principal may appear only once"
            ));
        }
    }

    let qps = parsed.aggregate_default_qps;
    let capacity = parsed.aggregate_default_capacity;
    rates.others = rate("aggregate_default_qps", qps, capacity)?;
    Ok(rates)
}

/// Validates a rate. Without `qps` there is no limit, and `capacity` is ignored.
fn rate(field: &str, qps: Option<f64>, capacity: Option<u64>) -> Result<Option<CallRate>, String> {
    let Some(per_second) = qps else { return Ok(None) };
    if per_second.is_finite() && per_second > 0.0 {
        return Ok(Some(CallRate { per_second, capacity }));
    }
    Err(format!("{field} is {per_second}: it must be a positive number of calls per second"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_example_from_mesos_documentation() {
        let rates = parse(
            r#"{"limits":[{"principal":"foo","qps":55.5,"capacity":100000},
                          {"principal":"bar","qps":300},{"principal":"baz"}],
                "aggregate_default_qps":333,"aggregate_default_capacity":1000000}"#,
        );
        let rates = rates.expect("valid");

        let rate = |per_second, capacity| Some(CallRate { per_second, capacity });
        assert_eq!(rates.by_principal["foo"], rate(55.5, Some(100_000)));
        assert_eq!(rates.by_principal["bar"], rate(300.0, None));
        assert_eq!(rates.by_principal["baz"], None);
        assert_eq!(rates.others, rate(333.0, Some(1_000_000)));
        assert_eq!(parse(&format_flag(&rates)), Ok(rates));

        assert_eq!(parse("{}"), Ok(CallRates::default()));
        assert_eq!(parse(r#"{"aggregate_default_capacity":1}"#), Ok(CallRates::default()));
    }

    #[test]
    fn explains_invalid_limits() {
        for (text, expected) in [
            ("{", "invalid JSON for rate limits: EOF"),
            (r#"{"limits":[{"qps":1}]}"#, "missing field `principal`"),
            (r#"{"limits":[{"principal":"p","qsp":1}]}"#, "unknown field `qsp`"),
            (r#"{"limits":[{"principal":"p","qps":0}]}"#, "limits[0].qps is 0: it must be"),
            (r#"{"limits":[{"principal":"p","qps":-1.5}]}"#, "limits[0].qps is -1.5: it must be"),
            (r#"{"limits":[{"principal":"p","capacity":-1}]}"#, "invalid value"),
            (r#"{"limits":[{"principal":"p"},{"principal":"p"}]}"#, "limits[1].principal is 'p'"),
            (r#"{"aggregate_default_qps":0}"#, "aggregate_default_qps is 0: it must be"),
            ("file:///nowhere", "cannot read the file '/nowhere'"),
        ] {
            let error = rate_limits(text).expect_err(text);
            assert!(error.contains(expected), "{error} lacks {expected}");
        }
    }

    #[test]
    fn reads_limits_from_file() {
        let path = std::env::temp_dir().join(format!("mezzo-rates-{}", std::process::id()));
        std::fs::write(&path, r#"{"aggregate_default_qps":2}"#).expect("a file");
        let path_text = path.display().to_string();
        let results = [rate_limits(&path_text), rate_limits(&format!("file://{path_text}"))];
        std::fs::remove_file(&path).expect("the file should exist");
        for rates in results {
            let others = rates.expect("valid").others;
            assert_eq!(others, Some(CallRate { per_second: 2.0, capacity: None }));
        }
    }
}
