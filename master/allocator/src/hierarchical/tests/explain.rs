//! Tests of `Allocator::explain`.

use super::*;
use crate::{ClaimStanding, Obstacle, Quota, Subject};

fn agent_groups(
    a: &HierarchicalAllocator,
    framework: &str,
) -> Vec<(Option<Obstacle>, u64, String)> {
    let subject = Subject::Framework(framework.into());
    let claims = a.explain(&subject).expect("known").claims;
    let agents = claims.into_iter().flat_map(|claim| claim.agents);
    agents.map(|group| (group.obstacle, group.agents, group.example.to_string())).collect()
}

/// Returns why the agent is not offered to framework `F`.
fn obstacle(a: &HierarchicalAllocator, agent: &str) -> Option<Obstacle> {
    let claims = a.explain(&Subject::Agent(agent.into())).expect("known").claims;
    let claim_of_f =
        claims.into_iter().find(|claim| claim.framework.as_str() == "F").expect("known");
    claim_of_f.agents[0].obstacle
}

#[test]
fn reports_each_kind_of_obstacle() {
    let mut a = allocator();
    let gpus = cpus_mem(1, 64) + Resources::from(scalar(ResourceName::GPUS, 1));
    let far = AgentOptions { remote_region: true, ..AgentOptions::default() };
    a.add_agent(at_ms(0), &"far".into(), cpus_mem(1, 64), BTreeMap::new(), far);
    add_agent(&mut a, at_ms(0), "gpu1", gpus.clone());
    add_agent(&mut a, at_ms(0), "gpu2", gpus);
    add_agent(&mut a, at_ms(0), "small", cpus_mem(0, 8));
    add_agent(&mut a, at_ms(0), "theirs", reserved(cpus_mem(1, 64), "other"));
    a.add_framework(at_ms(0), &"F".into(), in_roles(&["r"]));
    assert_eq!(allocate(&mut a, at_ms(0)), [""; 0]);

    let expected = [
        (Some(Obstacle::Gpus), 2, "gpu1".to_owned()),
        (Some(Obstacle::Region), 1, "far".to_owned()),
        (Some(Obstacle::BelowMinimum), 2, "small".to_owned()),
    ];
    let mut groups = agent_groups(&a, "F");
    groups.sort();
    assert_eq!(groups, expected);

    add_agent(&mut a, at_ms(10), "good", cpus_mem(2, 64));
    let offered = cpus_mem(2, 64).allocate("r");
    assert_eq!(allocate(&mut a, at_ms(10)), ["F r good cpus:2; mem:64"]);

    recover(&mut a, at_ms(20), "F", "good", &offered, Some(MS * 500));
    assert_eq!(obstacle(&a, "good"), Some(Obstacle::Refused { until_ns: at_ms(520).mono_ns }));

    a.revive(at_ms(30), &"F".into(), &[]);
    assert_eq!(obstacle(&a, "good"), None, "the agent has no obstacle after REVIVE");

    let zero_limits = [(ResourceName::CPUS, Scalar::ZERO), (ResourceName::MEM, Scalar::ZERO)];
    a.set_quota(at_ms(40), "r", Quota { limits: zero_limits.into(), ..Quota::default() });
    assert_eq!(obstacle(&a, "good"), Some(Obstacle::Limit));

    a.set_quota(at_ms(40), "r", Quota::default());
    let guarantees = cpus_mem(9, 999).quantities();
    a.set_quota(at_ms(40), "owed", Quota { guarantees, ..Quota::default() });
    assert_eq!(obstacle(&a, "good"), Some(Obstacle::Headroom));
}

#[test]
fn lists_claims_in_allocation_order() {
    let mut a = allocator();
    a.set_weight(at_ms(0), "eng", 2.0);
    for (framework, role) in [("A", "eng"), ("B", "eng/web"), ("C", "ops"), ("D", "ops")] {
        a.add_framework(at_ms(0), &framework.into(), in_roles(&[role]));
    }
    a.deactivate_framework(&"D".into());
    add_agent(&mut a, at_ms(0), "s1", cpus_mem(4, 400));
    add_agent(&mut a, at_ms(0), "s2", cpus_mem(4, 400));
    assert_eq!(
        allocate(&mut a, at_ms(0)),
        ["A eng s1 cpus:4; mem:400", "C ops s2 cpus:4; mem:400"]
    );

    let claims = a.explain(&Subject::Agent("s1".into())).unwrap().claims;
    let order =
        Vec::from_iter(claims.iter().map(|claim| (claim.framework.as_str(), claim.standing)));
    let waiting = |before| ClaimStanding::Waiting { before };
    let expected = [
        ("B", waiting(0)),
        ("A", waiting(1)),
        ("C", waiting(2)),
        ("D", ClaimStanding::Disconnected),
    ];
    assert_eq!(order, expected);
    assert_eq!(claims[1].dominant, Some((ResourceName::MEM, 0.5)));

    let eng = a.explain(&Subject::Role("eng".into())).unwrap();
    assert_eq!(eng.claims.len(), 2);
    assert_eq!(a.explain(&Subject::Role("en".into())), None);
    assert_eq!(a.explain(&Subject::Agent("s9".into())), None);
}

#[test]
fn truncates_claims_in_large_cluster() {
    let mut a = allocator();
    for number in 0..200 {
        a.add_framework(at_ms(0), &format!("F{number:03}").as_str().into(), in_roles(&["r"]));
    }
    for number in 0..1000 {
        add_agent(&mut a, at_ms(0), &format!("s{number}"), cpus_mem(0, 8));
    }
    let role = a.explain(&Subject::Role("r".into())).unwrap();
    assert_eq!((role.claims.len(), role.omitted), (131, 69));
    assert_eq!(role.claims[130].standing, ClaimStanding::Waiting { before: 130 });
    assert_eq!(role.claims[130].agents[0].agents, 1000);
}

#[test]
fn omits_frameworks_if_the_agent_has_many_reservations() {
    let mut a = allocator();
    let roles = Vec::from_iter((0..1100).map(|number| format!("r{number}")));
    let names = Vec::from_iter(roles.iter().map(String::as_str));
    a.add_framework(at_ms(0), &"F".into(), in_roles(&names));
    let total = (0..1000).map(|number| reserved(cpus_mem(1, 0), &format!("o{number}"))).sum();
    add_agent(&mut a, at_ms(0), "s1", total);
    let explanation = a.explain(&Subject::Agent("s1".into())).expect("known");
    assert!((1..100).contains(&explanation.omitted), "{}", explanation.omitted);
}

#[test]
fn omits_frameworks_if_a_reservation_has_many_labels() {
    let mut a = allocator();
    let roles = Vec::from_iter((0..1000).map(|number| format!("r{number}")));
    let names = Vec::from_iter(roles.iter().map(String::as_str));
    a.add_framework(at_ms(0), &"F".into(), in_roles(&names));
    add_agent(&mut a, at_ms(0), "s1", with_many_labels("other"));
    assert_ne!(a.explain(&Subject::Agent("s1".into())).expect("known").omitted, 0);
}
