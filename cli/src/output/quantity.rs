//! Sums of resources, and formatting of ports and ages.

use mezzo_sdk::v1;
pub(crate) use mezzo_text::age;

/// Sums a scalar resource. Adds thousandths as integers to avoid rounding errors.
pub(crate) fn scalar(resources: &[v1::Resource], name: &str) -> f64 {
    let thousandths: i64 = resources
        .iter()
        .filter(|resource| resource.name == name)
        .filter_map(|resource| resource.scalar.as_ref())
        .map(|scalar| (scalar.value * 1000.0).round() as i64)
        .fold(0, i64::saturating_add);
    thousandths as f64 / 1000.0
}

/// Splits resources into the regular and the revocable resources.
pub(crate) fn split_revocable(
    resources: &[v1::Resource],
) -> (Vec<v1::Resource>, Vec<v1::Resource>) {
    resources.iter().cloned().partition(|resource| resource.revocable.is_none())
}

/// Number of ports.
pub(crate) fn port_count(resources: &[v1::Resource]) -> u64 {
    let ports = resources.iter().filter(|resource| resource.name == "ports");
    let ranges = ports.flat_map(|resource| resource.ranges.iter().flat_map(|ranges| &ranges.range));
    let counts = ranges.map(|range| range.end.saturating_sub(range.begin).saturating_add(1));
    counts.fold(0, u64::saturating_add)
}

/// Returns whether a range of ports has `port`.
pub(crate) fn has_port(resources: &[v1::Resource], port: u16) -> bool {
    let ports = resources.iter().filter(|resource| resource.name == "ports");
    let mut ranges = ports.flat_map(|resource| &resource.ranges).flat_map(|ranges| &ranges.range);
    ranges.any(|range| (range.begin..=range.end).contains(&u64::from(port)))
}

/// Formats the port ranges, as in `31000-31005,31010`.
pub(crate) fn ports(resources: &[v1::Resource]) -> String {
    let ports = resources.iter().filter(|resource| resource.name == "ports");
    let ranges = ports.flat_map(|resource| resource.ranges.iter().flat_map(|ranges| &ranges.range));
    let mut ranges = Vec::from_iter(ranges.map(|range| (range.begin, range.end)));
    ranges.sort_unstable();
    // Reservations split the ports into several resources.
    let adjacent = ranges.chunk_by(|left, right| left.1.checked_add(1) == Some(right.0));
    let ranges = Vec::from_iter(adjacent.map(|run| match (run[0].0, run[run.len() - 1].1) {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first}-{last}"),
    }));
    ranges.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sum_saturates_on_overflow() {
        let scalar = v1::value::Scalar { value: 1e15 };
        let cpus = v1::Resource {
            name: "cpus".to_owned(),
            scalar: Some(scalar),
            ..v1::Resource::default()
        };
        assert_eq!(super::scalar(&vec![cpus; 20], "cpus"), i64::MAX as f64 / 1000.0);
    }

    #[test]
    fn joins_ports_that_a_reservation_has_split() {
        let resources = [(1, 3), (9, 9), (5, 7), (4, 4)].map(|(begin, end)| v1::Resource {
            name: "ports".to_owned(),
            ranges: Some(v1::value::Ranges { range: vec![v1::value::Range { begin, end }] }),
            ..v1::Resource::default()
        });
        assert_eq!(ports(&resources), "1-7,9");
    }

    #[test]
    fn tenths_add_up() {
        let tenth = v1::Resource {
            name: "cpus".to_owned(),
            scalar: Some(v1::value::Scalar { value: 0.1 }),
            ..Default::default()
        };
        assert_eq!(scalar(&[tenth.clone(), tenth.clone(), tenth], "cpus"), 0.3);
    }
}
