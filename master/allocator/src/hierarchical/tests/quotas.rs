//! Tests of quota limits and guarantees, with examples and with random event sequences.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::Quota;

const ROLES: [&str; 4] = ["a", "a/x", "b", "c"];

pub(super) fn quota(guarantee: Option<u32>, limit: Option<u32>) -> Quota {
    let cpus = |units: u32| (ResourceName::CPUS, Scalar::from_units(units));
    Quota {
        guarantees: guarantee.map(cpus).into_iter().collect(),
        limits: limit.map(cpus).into_iter().collect(),
        preemptible: false,
    }
}

fn add_framework(allocator: &mut HierarchicalAllocator, id: &str, role: &str) {
    allocator.add_framework(at_ms(0), &id.into(), in_roles(&[role]));
}

#[test]
fn role_and_descendants_share_one_limit() {
    let mut allocator = allocator();
    allocator.set_quota(at_ms(0), "a", quota(None, Some(5)));
    add_framework(&mut allocator, "f", "a/x");
    add_framework(&mut allocator, "g", "a");
    add_agent(&mut allocator, at_ms(0), "s1", cpus_mem(4, 64));
    add_agent(&mut allocator, at_ms(0), "s2", cpus_mem(4, 64));
    let lines = allocate(&mut allocator, at_ms(0));
    assert_eq!(lines, ["g a s1 cpus:4; mem:64", "f a/x s2 cpus:1; mem:64"]);
    // Resources beyond the limit go to other roles.
    allocator.add_framework(at_ms(0), &"h".into(), in_roles(&["b"]));
    assert_eq!(allocate(&mut allocator, at_ms(10)), ["h b s2 cpus:3"]);
}

#[test]
fn unused_reservations_count_towards_limit() {
    let mut allocator = allocator();
    allocator.set_quota(at_ms(0), "a", quota(None, Some(5)));
    add_framework(&mut allocator, "f", "a");
    let mut total = cpus_mem(8, 64);
    total += &reserved(cpus_mem(3, 0), "a/x");
    add_agent(&mut allocator, at_ms(0), "s1", total);
    assert_eq!(allocate(&mut allocator, at_ms(0)), ["f a s1 cpus:2; mem:64"]);
}

#[test]
fn regained_quota_is_offered_on_other_agents() {
    let mut allocator = allocator();
    allocator.set_quota(at_ms(0), "a", quota(None, Some(4)));
    add_framework(&mut allocator, "f", "a");
    for agent in ["s1", "s2", "s3"] {
        add_agent(&mut allocator, at_ms(0), agent, cpus_mem(4, 0));
    }
    assert_eq!(allocate(&mut allocator, at_ms(0)), ["f a s1 cpus:4"]);

    let part = cpus_mem(2, 0).allocate("a");
    recover(&mut allocator, at_ms(10), "f", "s1", &part, Some(Duration::from_secs(60)));
    let lines = allocate(&mut allocator, at_ms(20));
    assert_eq!(lines, ["f a s2 cpus:2"], "s1 was refused, and the other agents were held back");

    allocator.set_quota(at_ms(30), "a", Quota::default());
    assert_eq!(allocate(&mut allocator, at_ms(40)), ["f a s2 cpus:2", "f a s3 cpus:4"]);
}

#[test]
fn zero_limit_excludes_resource() {
    let mut allocator = allocator();
    allocator.set_quota(at_ms(0), "a", quota(None, Some(0)));
    add_framework(&mut allocator, "f", "a");
    add_agent(&mut allocator, at_ms(0), "s1", cpus_mem(4, 64));
    assert_eq!(allocate(&mut allocator, at_ms(0)), ["f a s1 mem:64"]);
}

#[test]
fn unmet_guarantee_is_served_first_and_withheld_from_other_roles() {
    let mut allocator = allocator();
    allocator.set_quota(at_ms(0), "a", quota(Some(6), None));
    add_framework(&mut allocator, "g", "b");
    add_agent(&mut allocator, at_ms(0), "s1", cpus_mem(4, 64));
    add_agent(&mut allocator, at_ms(0), "s2", cpus_mem(4, 64));

    // 8 CPUs are free and 6 are guaranteed to another role, so only 2 are offered.
    let lines = allocate(&mut allocator, at_ms(0));
    assert_eq!(lines, ["g b s1 cpus:2; mem:64", "g b s2 mem:64"]);

    add_framework(&mut allocator, "f", "a");
    assert_eq!(allocate(&mut allocator, at_ms(10)), ["f a s1 cpus:2", "f a s2 cpus:4"]);

    // Role `a` now has its guarantee, so a new agent goes to the role with the smaller dominant
    // share. That is still role `a`, because role `b` holds most of the memory.
    add_agent(&mut allocator, at_ms(20), "s3", cpus_mem(4, 64));
    let lines = allocate(&mut allocator, at_ms(30));
    assert_eq!(lines, ["f a s3 cpus:4; mem:64"]);
}

#[test]
fn releases_headroom_when_other_agents_cover_guarantee() {
    let mut allocator = allocator();
    allocator.set_quota(at_ms(0), "a", quota(Some(4), None));
    add_framework(&mut allocator, "g", "b");
    add_agent(&mut allocator, at_ms(0), "s1", cpus_mem(4, 0));
    assert_eq!(allocate(&mut allocator, at_ms(0)), [""; 0]);
    // Resources that were withheld for the guarantee are offered once other agents have enough free
    // to cover it.
    add_agent(&mut allocator, at_ms(10), "s2", cpus_mem(4, 0));
    assert_eq!(allocate(&mut allocator, at_ms(20)), ["g b s1 cpus:4"]);
    allocator.set_quota(at_ms(30), "a", Quota::default());
    assert_eq!(allocate(&mut allocator, at_ms(40)), ["g b s2 cpus:4"]);
}

#[test]
fn role_below_guarantee_receives_withheld_resources() {
    let mut allocator = allocator();
    allocator.set_quota(at_ms(0), "b", quota(Some(1), None));
    add_framework(&mut allocator, "f", "a");
    add_agent(&mut allocator, at_ms(0), "s1", cpus_mem(1, 0));
    add_agent(&mut allocator, at_ms(0), "s2", cpus_mem(5, 0));
    assert_eq!(allocate(&mut allocator, at_ms(0)), ["f a s1 cpus:1", "f a s2 cpus:4"]);
    allocator.set_quota(at_ms(10), "a", quota(Some(5), None));
    assert_eq!(allocate(&mut allocator, at_ms(20)), [""; 0]);
    allocator.remove_agent(&"s1".into());
    assert_eq!(allocate(&mut allocator, at_ms(30)), ["f a s2 cpus:1"]);
}

#[test]
fn framework_without_minimum_uses_small_remainder_of_limit() {
    let mut allocator = allocator();
    let limits = [(ResourceName::CPUS, 4), (ResourceName::MEM, 64)];
    let limits = limits.map(|(name, units)| (name, Scalar::from_units(units))).into();
    allocator.set_quota(at_ms(0), "a", Quota { limits, ..Quota::default() });
    let mut no_minimum = in_roles(&["a"]);
    no_minimum.min_allocatable.insert("a".to_owned(), Vec::new());
    allocator.add_framework(at_ms(0), &"f".into(), no_minimum);

    add_agent(&mut allocator, at_ms(0), "s1", cpus_mem(4, 64));
    add_agent(&mut allocator, at_ms(0), "s2", cpus_mem(4, 64));
    assert_eq!(allocate(&mut allocator, at_ms(0)), ["f a s1 cpus:4; mem:64"]);

    let refuse_for = Some(Duration::from_secs(60));
    recover(&mut allocator, at_ms(10), "f", "s1", &cpus_mem(0, 16).allocate("a"), refuse_for);
    assert_eq!(allocate(&mut allocator, at_ms(20)), ["f a s2 mem:16"]);
}

#[test]
fn awaited_agents_count_towards_quota() {
    let mut allocator = allocator();
    allocator.set_quota(at_ms(0), "a", quota(None, Some(4)));
    add_framework(&mut allocator, "f", "a");
    allocator.await_agent(&"old".into(), cpus_mem(8, 0));
    allocator.charge_awaited(&"old".into(), "a/x", &cpus_mem(3, 0).allocate("a/x"));
    add_agent(&mut allocator, at_ms(0), "s1", cpus_mem(8, 0));
    assert_eq!(allocate(&mut allocator, at_ms(0)), ["f a s1 cpus:1"]);

    allocator.remove_agent(&"old".into());
    add_agent(&mut allocator, at_ms(10), "s2", cpus_mem(8, 0));
    let lines = allocate(&mut allocator, at_ms(20));
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert!(lines[0].ends_with("cpus:3"), "{lines:?}");
}

#[derive(Clone, Debug)]
enum Event {
    Agent { cpus: u32, reserved: u32 },
    RemoveAgent(usize),
    Framework { framework: usize, role: usize },
    Quota { role: usize, guarantee: Option<u32>, limit: Option<u32> },
    Recover { allocation: usize, refuse: bool },
    Wait(u64),
}

fn event() -> impl Strategy<Value = Event> {
    let amount = || prop::option::of(0..9u32);
    prop_oneof![
        3 => (1..9u32, 0..3u32).prop_map(|(cpus, reserved)| Event::Agent { cpus, reserved }),
        1 => any::<usize>().prop_map(Event::RemoveAgent),
        2 => (0..5usize, 0..ROLES.len())
            .prop_map(|(framework, role)| Event::Framework { framework, role }),
        2 => (0..3usize, amount(), amount()).prop_map(|(role, guarantee, limit)| Event::Quota {
            role,
            guarantee,
            limit,
        }),
        4 => (any::<usize>(), any::<bool>())
            .prop_map(|(allocation, refuse)| Event::Recover { allocation, refuse }),
        2 => (0..300u64).prop_map(Event::Wait),
    ]
}

/// Returns the CPUs that should count against the role's quota, in thousandths: the unreserved CPUs
/// allocated to the role and its subroles, plus their reserved CPUs.
fn consumed(role: &str, allocations: &[Allocation], agents: &[(AgentId, Resources)]) -> i64 {
    let is_in_subtree = |other: &str| other == role || other.starts_with(&format!("{role}/"));
    let cpus = |resources: &Resources| resources.cpus().thousandths();
    let held = allocations.iter().filter(|allocation| is_in_subtree(&allocation.role));
    let held: i64 = held.map(|allocation| cpus(&allocation.resources.unreserved())).sum();
    let reserved = |total: &Resources| {
        cpus(&total.filter(|resource| resource.reservation_role().is_some_and(is_in_subtree)))
    };
    held + agents.iter().map(|(_, total)| reserved(total)).sum::<i64>()
}

fn free(allocations: &[Allocation], agents: &[(AgentId, Resources)]) -> i64 {
    let total = agents.iter().map(|(_, total)| total.unreserved().cpus().thousandths());
    let held =
        allocations.iter().map(|allocation| allocation.resources.unreserved().cpus().thousandths());
    total.sum::<i64>() - held.sum::<i64>()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// No offer exceeds a limit or takes resources that another role's guarantee needs. In the end,
    /// every role has received all that the quotas allow.
    #[test]
    fn offers_respect_quotas(
        sorter in super::properties::sorter(),
        events in vec(event(), 1..60),
    ) {
        let mut allocator = allocator_with_sorter(sorter);
        let mut agents: Vec<(AgentId, Resources)> = Vec::new();
        let mut given: Vec<Allocation> = Vec::new();
        let mut quotas: BTreeMap<&str, Quota> = BTreeMap::new();
        let mut frameworks: BTreeMap<usize, &str> = BTreeMap::new();
        let mut ms = 0u64;
        let mut made = 0;

        for event in events {
            ms += 10;
            match event {
                Event::Agent { cpus, reserved: reserved_cpus } => {
                    let id = AgentId::from(format!("s{made}"));
                    made += 1;
                    let mut total = cpus_mem(cpus, 0);
                    total += &reserved(cpus_mem(reserved_cpus, 0), "a/x");
                    allocator.add_agent(
                        at_ms(ms),
                        &id,
                        total.clone(),
                        BTreeMap::new(),
                        AgentOptions::default(),
                    );
                    agents.push((id, total));
                }
                Event::RemoveAgent(index) if !agents.is_empty() => {
                    let (id, _) = agents.remove(index % agents.len());
                    allocator.remove_agent(&id);
                    given.retain(|given| given.agent != id);
                }
                Event::RemoveAgent(_) => {}
                Event::Framework { framework, role } => {
                    let id = FrameworkId::from(format!("f{framework}"));
                    allocator.add_framework(at_ms(ms), &id, in_roles(&[ROLES[role]]));
                    frameworks.insert(framework, ROLES[role]);
                }
                Event::Quota { role, guarantee, limit } => {
                    let role = ["a", "b", "c"][role];
                    let guarantee = guarantee.min(limit.or(guarantee));
                    allocator.set_quota(at_ms(ms), role, quota(guarantee, limit));
                    quotas.insert(role, quota(guarantee, limit));
                }
                Event::Recover { allocation, refuse } if !given.is_empty() => {
                    let recovered = given.remove(allocation % given.len());
                    let refuse_for = refuse.then_some(Duration::from_millis(200));
                    let Allocation { framework, agent, resources, .. } = &recovered;
                    allocator.recover(at_ms(ms), framework, agent, resources, refuse_for);
                }
                Event::Recover { .. } => {}
                Event::Wait(wait_ms) => ms += wait_ms,
            }

            let before = given.clone();
            given.extend(allocator.allocate(at_ms(ms)));
            allocator.check_invariants().unwrap();

            let consumed_by =
                |role: &str, allocations: &[Allocation]| consumed(role, allocations, &agents);
            for (role, quota) in &quotas {
                if let Some(limit) = quota.limits.get(&ResourceName::CPUS) {
                    let consumed_before = consumed_by(role, &before);
                    let consumed_after = consumed_by(role, &given);
                    prop_assert!(
                        consumed_after <= limit.thousandths().max(consumed_before),
                        "{role} has {consumed_after} of {limit}"
                    );
                }
            }

            let total_unmet = |allocations: &[Allocation]| -> i64 {
                let unmet = quotas.iter().map(|(role, quota)| {
                    let guarantee = quota.guarantees.get(&ResourceName::CPUS).thousandths();
                    (guarantee - consumed_by(role, allocations)).max(0)
                });
                unmet.sum()
            };
            let shortfall = |allocations: &[Allocation]| {
                (total_unmet(allocations) - free(allocations, &agents)).max(0)
            };
            prop_assert!(
                shortfall(&given) <= shortfall(&before),
                "guarantees need {}, but {} is free",
                total_unmet(&given),
                free(&given, &agents)
            );
        }

        // Let all decline filters expire.
        for _ in 0..20 {
            ms += 300;
            given.extend(allocator.allocate(at_ms(ms)));
        }

        let quota_of = |role: &str| quotas.get(mezzo_types::top_level_role(role));
        let consumed_by = |role: &str| consumed(mezzo_types::top_level_role(role), &given, &agents);
        let unmet = |role: &str| {
            let guarantees = quota_of(role).map(|quota| quota.guarantees.get(&ResourceName::CPUS));
            (guarantees.unwrap_or_default().thousandths() - consumed_by(role)).max(0)
        };
        let total_unmet: i64 = quotas.keys().map(|role| unmet(role)).sum();

        for role in frameworks.values() {
            let limit = quota_of(role).and_then(|quota| quota.limits.get(&ResourceName::CPUS));
            let below_limit =
                limit.map_or(i64::MAX, |limit| limit.thousandths() - consumed_by(role));
            let spare = if total_unmet == 0 {
                i64::MAX
            } else {
                (free(&given, &agents) - total_unmet).max(0) + unmet(role)
            };
            for agent in &agents {
                let on_agent: Vec<_> =
                    given.iter().filter(|given| given.agent == agent.0).cloned().collect();
                let left = free(&on_agent, std::slice::from_ref(agent));
                let offerable = left.min(below_limit).min(spare);
                prop_assert!(offerable < 10, "{role} could have {offerable} of {}", agent.0);
            }
        }
    }
}
