//! Conversions between the attributes and resources of the plugin protocol and those of the agent.

use std::collections::BTreeMap;

use mezzo_proto::plugin::v1::amount::Range;
use mezzo_proto::plugin::v1::{Amount, DescribeResponse};
use mezzo_proto::v1;
use mezzo_types::{Attributes, Resources, UNRESERVED_ROLE, Value};

use super::InvalidResponse;

/// Returns the total of each resource. Omits reservations and volumes, whose descriptions can hold
/// secrets.
pub fn amounts(resources: &Resources) -> BTreeMap<String, Amount> {
    let mut amounts = BTreeMap::<String, Amount>::new();
    for (name, quantity) in resources.quantities().iter() {
        amounts.entry(name.to_string()).or_default().scalar = quantity.to_f64();
    }

    for resource in resources.iter() {
        let amount = amounts.entry(resource.name.to_string()).or_default();
        match &resource.value {
            Value::Scalar(_) => {}
            Value::Set(items) => amount.items.extend(items.iter().map(str::to_owned)),
            Value::Ranges(ranges) => {
                amount.ranges.extend(ranges.iter().map(|(begin, end)| Range { begin, end }));
            }
        }
    }
    amounts
}

/// Validates the response to `Describe`. Unknown calls are allowed, because the plugin may be newer
/// than the agent.
pub(crate) fn validate(description: DescribeResponse) -> Result<DescribeResponse, InvalidResponse> {
    attributes(&description)?;
    resources(&description.resources, UNRESERVED_ROLE)?;
    Ok(description)
}

pub(super) fn attributes(
    description: &DescribeResponse,
) -> Result<Vec<v1::Attribute>, InvalidResponse> {
    let mut attributes = Vec::new();
    for (name, value) in &description.attributes {
        check_name("attribute", name)?;
        let is_single = !value.contains(|c: char| c == ';' || c.is_control());
        let rule = "must have a value without ';' and control characters";
        InvalidResponse::unless(is_single, "attribute", name, rule)?;
        let parsed = Attributes::parse(&format!("{name}:{value}"))
            .map_err(|error| InvalidResponse::unusable("attribute", name, error))?;
        attributes.extend(parsed.to_proto());
    }
    Ok(attributes)
}

/// Converts amounts by the rules of `--resources`, with `role` as `--default-role`.
pub(super) fn resources(
    amounts: &BTreeMap<String, Amount>,
    role: &str,
) -> Result<Resources, InvalidResponse> {
    let convert = |(name, Amount { scalar, items, ranges }): (&String, &Amount)| {
        check_name("resource", name)?;
        for item in items {
            check_name("item", item)?;
        }

        let ranges =
            Vec::from_iter(ranges.iter().map(|Range { begin, end }| format!("{begin}-{end}")));
        let value = match (*scalar == 0.0, items.is_empty(), ranges.is_empty()) {
            (_, true, true) => scalar.to_string(),
            (true, false, true) => format!("{{{}}}", items.join(",")),
            (true, true, false) => format!("[{}]", ranges.join(",")),
            _ => {
                let reason = "set only one of scalar, items and ranges";
                return Err(InvalidResponse::unusable("resource", name, reason));
            }
        };
        Resources::parse(&format!("{name}:{value}"), role)
            .map_err(|error| InvalidResponse::unusable("resource", name, error))
    };
    amounts.iter().map(convert).sum()
}

fn check_name(kind: &'static str, name: &str) -> Result<(), InvalidResponse> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
    let is_valid = !name.is_empty() && name.chars().all(is_allowed);
    let rule = "must consist of letters, digits, '-', '_', '.' and '/'";
    InvalidResponse::unless(is_valid, kind, name, rule)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_reservations_and_converts_all_kinds_of_values() {
        let held = "a:0.1;a(web):0.2;b:{x,y};c:[1-2];c(web):[5-5]".parse().unwrap();
        let expected: Resources = "a:0.3;b:{x,y};c:[1-2,5-5]".parse().unwrap();
        assert_eq!(resources(&amounts(&held), "*").unwrap(), expected);
    }

    #[test]
    fn rejects_invalid_amounts() {
        for (name, scalar, item) in [
            ("a;cpus", 1.0, None),
            ("a", f64::NAN, None),
            ("a", -1.0, None),
            ("a", 1.0, Some("x")),
            ("a", 0.0, Some("x};b:{y")),
        ] {
            let items = Vec::from_iter(item.map(str::to_owned));
            let amount = Amount { scalar, items, ranges: Vec::new() };
            resources(&[(name.to_owned(), amount)].into(), "*").unwrap_err();
        }
    }
}
