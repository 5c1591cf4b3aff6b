//! Constraints and spreading.

use mezzo_toolkit::{Constraint, OfferPool, Placement};

use crate::{cpus, offer, phrases, resources};

fn cluster() -> [OfferPool; 5] {
    [("a", "rack:r1;ghz:2.5"), ("b", "rack:r1"), ("c", "rack:r2"), ("d", "rack:r10"), ("e", "")]
        .map(|(host, attributes)| OfferPool::new(&offer(host, &resources("cpus:4"), attributes)))
}

fn placement(constraints: &str) -> Placement {
    Placement::new(constraints.split_whitespace().map(|text| text.parse().unwrap()).collect())
}

#[test]
fn spreads_seven_instances_within_constraints() {
    for (constraints, expected) in [
        ("", "abcdeab"),
        ("hostname:UNIQUE", "abcde"),
        ("rack:UNIQUE", "acd"),
        ("rack:CLUSTER", "abababa"),
        ("rack:CLUSTER:r2", "cccc"),
        ("rack:GROUP_BY", "acdbcda"),
        ("rack:GROUP_BY:2", "acbcacb"),
        ("rack:GROUP_BY:4", "acdbcd"),
        ("rack:LIKE:r1|r2", "abcabca"),
        ("rack:UNLIKE:r1\\d?", "cececec"),
        ("rack:MAX_PER:2", "abcdcd"),
        ("ghz:IS:2.50", "aaaa"),
        ("@agent:IS:id-e", "eeee"),
        ("@zone:UNIQUE", ""),
        ("rack:IS:r1 @hostname:UNIQUE", "ab"),
    ] {
        let mut pools = cluster();
        let mut placement = placement(constraints);
        let demand = cpus(1);
        let placed = placement.spread(&mut pools, &demand, 7, |_, _| ()).take(7);
        let hosts = String::from_iter(placed.map(|(index, _)| &"abcde"[index..=index]));
        assert_eq!(hosts, expected, "{constraints}");
    }
}

#[test]
fn group_by_keeps_share_of_group_without_offers() {
    let mut pools = cluster();
    let mut placement = placement("rack:GROUP_BY:2");
    assert_eq!(placement.spread(&mut pools[..2], &cpus(1), 5, |_, _| ()).count(), 3);
    let agent = pools[0].agent();
    let expected = ["constraint rack:GROUP_BY:2 is not met (r1 has 3 instances)"];
    assert_eq!(phrases(&placement.check(agent, 5)), expected);
    placement.remove(agent);
    assert_eq!(placement.check(agent, 5), []);
}

#[test]
fn rejects_invalid_constraints() {
    for (text, part) in [
        ("rack", "needs a field and an operator"),
        (":UNIQUE", "needs a field and an operator"),
        ("rack:NEAR", "unknown operator"),
        ("rack:UNIQUE:1", "takes no value"),
        ("rack:IS:", "needs a value"),
        ("rack:GROUP_BY:0", "at least 1"),
        ("rack:MAX_PER:x", "at least 1"),
        ("rack:LIKE:a)|(b", "unopened group"),
        ("rack:LIKE:(a{999}){999}", "too large"),
        ("rack:LIKE:(?iu)\\p{Any}", "flag 'u'"),
    ] {
        let error = text.parse::<Constraint>().unwrap_err().to_string();
        assert!(error.contains(part), "{text}: {error}");
    }
}
