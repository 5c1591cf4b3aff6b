//! A framework that needs large offers competes with a framework that accepts any offer.

use super::*;

fn amounts(cpus: u32) -> mezzo_types::Quantities {
    cpus_mem(cpus, 0).quantities()
}

/// Sets up an agent with four CPUs, all used by one-CPU tasks of `small`, while `large` needs all
/// four.
fn contended_allocator(hold_back_after: Option<Duration>) -> HierarchicalAllocator {
    let config = AllocatorConfig { hold_back_after, ..AllocatorConfig::default() };
    let mut a = HierarchicalAllocator::new(config);
    a.add_framework(at_ms(0), &"small".into(), in_roles(&["r"]));
    add_agent(&mut a, at_ms(0), "s1", cpus_mem(4, 400));
    assert_eq!(allocate(&mut a, at_ms(0)).len(), 1);
    let mut large = in_roles(&["r"]);
    large.min_allocatable.insert("r".to_owned(), vec![amounts(4)]);
    a.add_framework(at_ms(0), &"large".into(), large);
    a
}

/// Ends a one-CPU task each second. Every resulting offer is accepted.
fn churn(a: &mut HierarchicalAllocator, seconds: std::ops::Range<u64>) -> Vec<String> {
    let mut lines = Vec::new();
    let mut held = 4;
    for second in seconds {
        let now = at_ms(second * 1000);
        if held > 0 {
            recover(a, now, "small", "s1", &cpus_mem(1, 100).allocate("r"), None);
            held -= 1;
        }

        let offers = allocate(a, now);
        held += offers.iter().filter(|line| line.starts_with("small")).count();
        lines.extend(offers);
    }
    lines
}

#[test]
fn large_framework_starves_without_hold_back() {
    let lines = churn(&mut contended_allocator(None), 1..100);
    assert_eq!(lines.len(), 99);
    assert!(lines.iter().all(|line| line == "small r s1 cpus:1; mem:100"), "{lines:?}");
}

#[test]
fn holds_back_agent_after_waiting_time() {
    let mut a = contended_allocator(Some(Duration::from_secs(10)));
    let lines = churn(&mut a, 1..30);
    // The framework `large` starts to wait at second 1. From second 11 on, freed resources are no
    // longer offered to `small`, and accumulate until they suffice for `large`.
    assert_eq!(lines.len(), 11, "{lines:?}");
    assert_eq!(lines[10], "large r s1 cpus:4; mem:400");
}

#[test]
fn hold_back_expires_and_has_cooldown() {
    let mut a = contended_allocator(Some(Duration::from_secs(10)));
    // `small` runs four tasks with one CPU each. Only two of them end, so the agent never has
    // enough free CPUs for `large`. The CPU that is freed at second 1 is offered to `small`. By
    // second 11, `large` has waited 10 s, so the allocator withholds the second CPU for it.
    for second in [1, 11] {
        recover(&mut a, at_ms(second * 1000), "small", "s1", &cpus_mem(1, 100).allocate("r"), None);
        let offers = allocate(&mut a, at_ms(second * 1000));
        assert_eq!(offers.len(), usize::from(second == 1), "{offers:?}");
    }
    assert_eq!(a.poll_timeout(), Some(at_ms(21_000).mono_ns));
    assert_eq!(allocate(&mut a, at_ms(21_000)), ["small r s1 cpus:1; mem:100"]);

    // At second 21 the allocator stopped withholding the agent for `large`, because the 10 s limit
    // expired. A cooldown of 90 s follows, in which the agent cannot be withheld again. A framework
    // that never gets its large offer thus cannot starve small frameworks.
    recover(&mut a, at_ms(110_000), "small", "s1", &cpus_mem(1, 100).allocate("r"), None);
    assert_eq!(allocate(&mut a, at_ms(110_000)), ["small r s1 cpus:1; mem:100"]);

    recover(&mut a, at_ms(111_000), "small", "s1", &cpus_mem(1, 100).allocate("r"), None);
    assert_eq!(
        allocate(&mut a, at_ms(111_000)),
        [""; 0],
        "the resources should be held back again"
    );

    a.suppress(&"large".into(), &[]);
    recover(&mut a, at_ms(112_000), "small", "s1", &cpus_mem(1, 100).allocate("r"), None);
    assert_eq!(allocate(&mut a, at_ms(112_000)), ["small r s1 cpus:2; mem:200"]);
}
