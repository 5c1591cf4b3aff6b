//! Tests of a plugin's allocation policy.

use mezzo_proto::plugin::v1::AllocationPolicy;
use mezzo_proto::v1::scheduler::offer_constraints::RoleConstraints;

use super::*;
use crate::{AgentRequest, Conflict, Obstacle, Policy, Quota, Subject};

fn weights(pairs: &[(&str, f64)]) -> BTreeMap<String, f64> {
    pairs.iter().map(|(name, weight)| ((*name).to_owned(), *weight)).collect()
}

fn role_weights(pairs: &[(&str, f64)]) -> AllocationPolicy {
    AllocationPolicy { role_weights: weights(pairs), ..AllocationPolicy::default() }
}

/// Restricts the role `r` to agents whose attribute `rack` matches `regex`.
fn racks(regex: &str) -> AllocationPolicy {
    let json = format!(
        r#"{{"groups": [{{"attribute_constraints": [{{"selector": {{"attribute_name": "rack"}},
            "predicate": {{"text_matches": {{"regex": "{regex}"}}}}}}]}}]}}"#
    );
    let constraints = mezzo_proto::json::from_slice(json.as_bytes()).unwrap();
    AllocationPolicy {
        role_constraints: [("r".to_owned(), constraints)].into(),
        ..Default::default()
    }
}

fn apply(allocator: &mut HierarchicalAllocator, ms: u64, policy: AllocationPolicy) {
    allocator.set_policy(at_ms(ms), Policy::from_proto(policy).unwrap());
}

/// Adds an agent, and returns the framework that gets it.
fn winner(allocator: &mut HierarchicalAllocator, ms: u64) -> String {
    add_agent(allocator, at_ms(ms), &ms.to_string(), cpus_mem(1, 64));
    allocate(allocator, at_ms(ms))[0][..1].to_owned()
}

#[test]
fn role_weights_override_those_of_the_operator_until_they_lapse() {
    let mut allocator = allocator_with_sorter(Sorter::Priority);
    apply(&mut allocator, 0, role_weights(&[("b", 3.0), ("unknown", 9.0), ("a/.", 9.0)]));
    for name in ["a", "b"] {
        allocator.add_framework(at_ms(0), &name.into(), in_roles(&[name]));
    }
    allocator.set_weight(at_ms(0), "b", 0.5);
    assert_eq!([10, 20].map(|ms| winner(&mut allocator, ms)), ["b", "b"]);
    assert_eq!(allocator.tree.weight("b").to_f64(), 0.5, "preemption uses this weight");
    assert_eq!(allocator.poll_timeout(), Some(at_ms(60_000).mono_ns));
    assert_eq!([0, 10, 20, 30].map(|ms| winner(&mut allocator, 60_000 + ms)), ["a"; 4]);
    assert_eq!(allocator.poll_timeout(), None);
}

#[test]
fn each_policy_replaces_the_framework_weights() {
    let mut allocator = allocator_with_sorter(Sorter::Priority);
    for name in ["a", "b"] {
        allocator.add_framework(at_ms(0), &name.into(), in_roles(&["r"]));
    }
    for (ms, name, weight) in [(10, "b", 5.0), (100, "a", 2.0)] {
        let framework_weights = weights(&[(name, weight)]);
        apply(&mut allocator, ms, AllocationPolicy { framework_weights, ..Default::default() });
        assert_eq!([ms, ms + 10].map(|ms| winner(&mut allocator, ms)), [name; 2]);
    }
}

#[test]
fn constraints_exclude_agents_until_they_lapse() {
    let mut allocator = allocator();
    allocator.add_framework(at_ms(0), &"f".into(), in_roles(&["r"]));
    apply(&mut allocator, 0, racks("r1"));
    add_agent(&mut allocator, at_ms(0), "other", cpus_mem(1, 0));
    let options = AgentOptions { attributes: "rack:r1".parse().unwrap(), ..Default::default() };
    allocator.add_agent(at_ms(0), &"r1".into(), cpus_mem(1, 0), BTreeMap::new(), options);
    assert_eq!(allocate(&mut allocator, at_ms(0)), ["f r r1 cpus:1"]);

    let explanation = allocator.explain(&Subject::Role("r".to_owned())).unwrap();
    assert_eq!(explanation.claims[0].agents[0].obstacle, Some(Obstacle::Policy));

    let request =
        AgentRequest { agent: &"other".into(), resources: cpus_mem(1, 0), offers: Vec::new() };
    let conflicts = allocator.can_allocate(&"f".into(), "r", &[request]).unwrap_err();
    assert!(matches!(conflicts[0].1, Conflict::Obstacle(Obstacle::Policy)));

    assert_eq!(allocate(&mut allocator, at_ms(60_000)), ["f r other cpus:1"]);
}

#[test]
fn reservations_and_guarantees_take_precedence_over_constraints() {
    let mut allocator = allocator();
    apply(&mut allocator, 0, racks("r1"));
    allocator.add_framework(at_ms(0), &"f".into(), in_roles(&["r"]));
    add_agent(&mut allocator, at_ms(0), "a", reserved(cpus_mem(1, 0), "r"));
    add_agent(&mut allocator, at_ms(0), "b", cpus_mem(1, 0));
    let guarantees = cpus_mem(1, 0).quantities();
    allocator.set_quota(at_ms(0), "r", Quota { guarantees, ..Quota::default() });
    let offers = allocate(&mut allocator, at_ms(0));
    assert!(matches!(&offers[..], [only] if only.starts_with("f r a ")), "{offers:?}");
    allocator.remove_agent(&"a".into());
    assert_eq!(allocate(&mut allocator, at_ms(10)), ["f r b cpus:1"]);
}

#[test]
fn rejects_invalid_policy() {
    let many = (0..=10_000).map(|number| (number.to_string(), 1.0)).collect();
    let empty = [("r".to_owned(), RoleConstraints::default())].into();
    for (policy, expected) in [
        (role_weights(&[("a", 0.0)]), "weight 0 for 'a'"),
        (role_weights(&[("a", f64::NAN)]), "weight NaN"),
        (role_weights(&[("a", f64::INFINITY)]), "weight inf"),
        (racks("("), "regular expression '('"),
        (AllocationPolicy { role_constraints: empty, ..Default::default() }, "at least one group"),
        (AllocationPolicy { framework_weights: many, ..Default::default() }, "10001 weights"),
        (
            AllocationPolicy { valid_for: Some(Default::default()), ..Default::default() },
            "valid_for",
        ),
    ] {
        let error = Policy::from_proto(policy).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}
