//! Example tests, each for one behaviour.

use std::sync::Arc;

use mezzo_proto::v1::scheduler::AttributeConstraint;
use mezzo_proto::v1::scheduler::attribute_constraint::predicate::{Predicate, TextMatches};
use mezzo_proto::v1::scheduler::attribute_constraint::selector::{
    PseudoattributeType, Selector as Selected,
};
use mezzo_proto::v1::scheduler::attribute_constraint::{self, Selector};
use mezzo_proto::v1::scheduler::offer_constraints::{RoleConstraints, role_constraints::Group};

use super::*;
use crate::hierarchical::work_queue::Item;
use crate::{Constraints, ExpressionMemory};

const NONE: [&str; 0] = [];

#[test]
fn first_event_is_immediate_and_later_events_are_coalesced() {
    let mut a = allocator();
    assert_eq!(a.poll_timeout(), None);
    a.add_framework(at_ms(100), &"A".into(), in_roles(&["r"]));
    assert_eq!(a.poll_timeout(), None, "no pass is due without agents");
    add_agent(&mut a, at_ms(100), "s1", cpus_mem(1, 64));
    assert_eq!(a.poll_timeout(), Some(at_ms(100).mono_ns));
    assert_eq!(allocate(&mut a, at_ms(100)), ["A r s1 cpus:1; mem:64"]);
    assert_eq!(a.poll_timeout(), None);

    add_agent(&mut a, at_ms(101), "s2", cpus_mem(2, 64));
    assert_eq!(a.poll_timeout(), Some(at_ms(105).mono_ns));
    add_agent(&mut a, at_ms(102), "s3", cpus_mem(3, 64));
    assert_eq!(a.poll_timeout(), Some(at_ms(105).mono_ns), "later events do not delay the pass");
    assert_eq!(allocate(&mut a, at_ms(104)), NONE);
    assert_eq!(allocate(&mut a, at_ms(105)), ["A r s2 cpus:2; mem:64", "A r s3 cpus:3; mem:64"]);

    add_agent(&mut a, at_ms(200), "s4", cpus_mem(1, 64));
    assert_eq!(a.poll_timeout(), Some(at_ms(200).mono_ns), "the allocator was idle");
}

#[test]
fn pass_without_clients_does_not_delay_revive() {
    let mut a = allocator();
    a.add_framework(at_ms(100), &"A".into(), in_roles(&["r"]));
    a.suppress(&"A".into(), &[]);
    add_agent(&mut a, at_ms(100), "s1", cpus_mem(1, 64));
    assert_eq!(allocate(&mut a, at_ms(100)), NONE);
    a.revive(at_ms(101), &"A".into(), &[]);
    assert_eq!(allocate(&mut a, at_ms(101)), ["A r s1 cpus:1; mem:64"]);
}

#[test]
fn recovery_requeues_only_its_agent_and_offers_all_free_resources() {
    let mut a = allocator();
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["r"]));
    for agent in ["s1", "s2", "s3"] {
        add_agent(&mut a, at_ms(0), agent, cpus_mem(4, 400));
    }
    assert_eq!(allocate(&mut a, at_ms(0)).len(), 3);

    recover(&mut a, at_ms(10), "A", "s2", &cpus_mem(1, 100).allocate("r"), None);
    recover(&mut a, at_ms(10), "A", "s2", &cpus_mem(2, 200).allocate("r"), None);
    assert!(matches!(a.work_queue.next(), Some(Item::AllClients(_))));
    assert_eq!(a.work_queue.next(), None);

    recover(&mut a, at_ms(10), "A", "s2", &cpus_mem(1, 100).allocate("r"), None);
    assert_eq!(allocate(&mut a, at_ms(10)), ["A r s2 cpus:4; mem:400"]);
}

#[test]
fn filter_blocks_only_declined_resources_until_it_expires() {
    let mut a = allocator();
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["r"]));
    add_agent(&mut a, at_ms(0), "s1", cpus_mem(4, 400));
    assert_eq!(allocate(&mut a, at_ms(0)).len(), 1);

    let refuse_for = Some(Duration::from_secs(5));
    recover(&mut a, at_ms(0), "A", "s1", &cpus_mem(3, 300).allocate("r"), refuse_for);
    assert_eq!(allocate(&mut a, at_ms(10)), NONE);
    assert_eq!(
        a.poll_timeout(),
        Some(at_ms(5000).mono_ns),
        "the next pass is due when the filter expires"
    );

    recover(&mut a, at_ms(20), "A", "s1", &cpus_mem(1, 100).allocate("r"), None);
    assert_eq!(
        allocate(&mut a, at_ms(20)),
        ["A r s1 cpus:4; mem:400"],
        "more resources than were refused should be offered"
    );

    recover(&mut a, at_ms(30), "A", "s1", &cpus_mem(4, 400).allocate("r"), refuse_for);
    assert_eq!(allocate(&mut a, at_ms(5000)), NONE);
    assert_eq!(allocate(&mut a, at_ms(5029)), NONE);
    assert_eq!(allocate(&mut a, at_ms(5030)), ["A r s1 cpus:4; mem:400"]);
    assert_eq!(a.poll_timeout(), None);
}

#[test]
fn declined_resources_go_to_another_framework() {
    let mut a = allocator();
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["r"]));
    a.add_framework(at_ms(0), &"B".into(), in_roles(&["r"]));
    add_agent(&mut a, at_ms(0), "s1", cpus_mem(4, 400));
    assert_eq!(allocate(&mut a, at_ms(0)), ["A r s1 cpus:4; mem:400"]);
    recover(&mut a, at_ms(1), "A", "s1", &cpus_mem(4, 400).allocate("r"), Some(MS * 1000));
    assert_eq!(allocate(&mut a, at_ms(5)), ["B r s1 cpus:4; mem:400"]);
}

#[test]
fn zero_filter_lasts_for_minimum_pause() {
    let mut a = allocator();
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["r"]));
    add_agent(&mut a, at_ms(0), "s1", cpus_mem(4, 400));
    assert_eq!(allocate(&mut a, at_ms(0)).len(), 1);
    recover(&mut a, at_ms(10), "A", "s1", &cpus_mem(4, 400).allocate("r"), Some(Duration::ZERO));
    assert_eq!(allocate(&mut a, at_ms(20)), NONE);
    assert_eq!(allocate(&mut a, at_ms(110)), ["A r s1 cpus:4; mem:400"]);
}

#[test]
fn reviving_forgets_the_filters_of_the_named_roles() {
    let mut a = allocator();
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["q", "r"]));
    add_agent(&mut a, at_ms(0), "s1", cpus_mem(4, 400));
    assert_eq!(allocate(&mut a, at_ms(0)), ["A q s1 cpus:4; mem:400"]);
    let refuse_for = Some(Duration::from_secs(60));
    recover(&mut a, at_ms(10), "A", "s1", &cpus_mem(4, 400).allocate("q"), refuse_for);
    assert_eq!(allocate(&mut a, at_ms(10)), ["A r s1 cpus:4; mem:400"]);
    recover(&mut a, at_ms(20), "A", "s1", &cpus_mem(4, 400).allocate("r"), refuse_for);
    assert_eq!(allocate(&mut a, at_ms(20)), NONE);
    a.revive(at_ms(30), &"A".into(), &["r".to_owned()]);
    assert_eq!(allocate(&mut a, at_ms(30)), ["A r s1 cpus:4; mem:400"]);
}

#[test]
fn no_offers_while_suppressed_inactive_or_removed() {
    let mut a = allocator();
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["r"]));
    a.suppress(&"A".into(), &[]);
    add_agent(&mut a, at_ms(0), "s1", cpus_mem(4, 400));
    assert_eq!(allocate(&mut a, at_ms(0)), NONE);
    a.revive(at_ms(10), &"A".into(), &[]);
    assert_eq!(allocate(&mut a, at_ms(10)), ["A r s1 cpus:4; mem:400"]);

    a.deactivate_framework(&"A".into());
    recover(&mut a, at_ms(20), "A", "s1", &cpus_mem(4, 400).allocate("r"), None);
    assert_eq!(allocate(&mut a, at_ms(20)), NONE);
    a.activate_framework(at_ms(30), &"A".into());
    assert_eq!(allocate(&mut a, at_ms(30)), ["A r s1 cpus:4; mem:400"]);

    a.deactivate_agent(&"s1".into());
    recover(&mut a, at_ms(40), "A", "s1", &cpus_mem(4, 400).allocate("r"), None);
    assert_eq!(allocate(&mut a, at_ms(40)), NONE);
    a.activate_agent(at_ms(50), &"s1".into());
    assert_eq!(allocate(&mut a, at_ms(50)), ["A r s1 cpus:4; mem:400"]);

    a.remove_framework(&"A".into());
    assert_eq!(
        a.tree.clients().count(),
        1,
        "a removed framework stays in the tree while it holds resources"
    );
    recover(&mut a, at_ms(60), "A", "s1", &cpus_mem(4, 400).allocate("r"), Some(MS * 1000));
    assert_eq!(allocate(&mut a, at_ms(70)), NONE);
    assert_eq!(a.tree.clients().count(), 0);
    assert_eq!(a.poll_timeout(), None, "a removed framework sets no filter");
}

#[test]
fn initial_suppression_applies_only_to_listed_roles() {
    let mut a = allocator();
    let mut options = in_roles(&["q", "r"]);
    options.suppressed.insert("q".to_owned());
    a.add_framework(at_ms(0), &"A".into(), options);
    add_agent(&mut a, at_ms(0), "s1", cpus_mem(4, 400));
    assert_eq!(allocate(&mut a, at_ms(0)), ["A r s1 cpus:4; mem:400"]);
}

#[test]
fn offers_follow_role_changes() {
    let mut a = allocator();
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["q"]));
    add_agent(&mut a, at_ms(0), "s1", cpus_mem(4, 400));
    assert_eq!(allocate(&mut a, at_ms(0)), ["A q s1 cpus:4; mem:400"]);
    a.update_framework(at_ms(10), &"A".into(), in_roles(&["r"]));
    recover(&mut a, at_ms(10), "A", "s1", &cpus_mem(4, 400).allocate("q"), None);
    assert_eq!(allocate(&mut a, at_ms(10)), ["A r s1 cpus:4; mem:400"]);
    assert_eq!(a.tree.clients().count(), 1);
}

#[test]
fn gpu_agents_require_gpu_capability() {
    let mut a = allocator();
    let with_gpu = cpus_mem(4, 400) + Resources::from(scalar(ResourceName::GPUS, 1));
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["r"]));
    add_agent(&mut a, at_ms(0), "s1", with_gpu.clone());
    assert_eq!(allocate(&mut a, at_ms(0)), NONE);
    let gpu = Capabilities { gpu: true, ..Capabilities::default() };
    a.add_framework(at_ms(10), &"B".into(), with_capabilities(in_roles(&["r"]), gpu));
    assert_eq!(allocate(&mut a, at_ms(10)), ["B r s1 cpus:4; gpus:1; mem:400"]);

    let config = AllocatorConfig { filter_gpu_resources: false, ..AllocatorConfig::default() };
    let mut a = HierarchicalAllocator::new(config);
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["r"]));
    add_agent(&mut a, at_ms(0), "s1", with_gpu);
    assert_eq!(allocate(&mut a, at_ms(0)).len(), 1);
}

#[test]
fn revocable_resources_and_remote_agents_require_capabilities() {
    let revocable = || cpus_mem(2, 0).map(|resource| resource.revocable = true);
    let all = Capabilities { revocable: true, region_aware: true, ..Capabilities::default() };
    for (capabilities, near, far) in [
        (Capabilities::default(), "A r near cpus:1; mem:64", None),
        (all, "A r near cpus:1; cpus{revocable}:2; mem:64", Some("A r far cpus:1; mem:64")),
    ] {
        let mut a = allocator();
        a.add_framework(at_ms(0), &"A".into(), with_capabilities(in_roles(&["r"]), capabilities));
        add_agent(&mut a, at_ms(0), "near", cpus_mem(1, 64) + revocable());
        let remote = AgentOptions { remote_region: true, ..AgentOptions::default() };
        a.add_agent(at_ms(0), &"far".into(), cpus_mem(1, 64), BTreeMap::new(), remote);

        let expected = Vec::from_iter([Some(near), far].into_iter().flatten());
        assert_eq!(allocate(&mut a, at_ms(0)), expected);
    }
}

#[test]
fn reservations_are_offered_to_role_and_descendants() {
    let mut a = allocator();
    add_agent(&mut a, at_ms(0), "s1", cpus_mem(1, 64) + reserved(cpus_mem(2, 128), "eng"));
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["ops"]));
    assert_eq!(allocate(&mut a, at_ms(0)), ["A ops s1 cpus:1; mem:64"]);
    a.add_framework(at_ms(10), &"B".into(), in_roles(&["eng/web"]));
    let for_eng = reserved(cpus_mem(2, 128), "eng");
    assert_eq!(allocate(&mut a, at_ms(10)), [format!("B eng/web s1 {for_eng}")]);
}

#[test]
fn minimum_offer_size_applies_unless_overridden() {
    let tiny: Resources = [
        Resource::new(ResourceName::CPUS, Value::Scalar(Scalar::from_thousandths(9))),
        scalar(ResourceName::MEM, 31),
    ]
    .into_iter()
    .collect();

    let mut a = allocator();
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["r"]));
    add_agent(&mut a, at_ms(0), "s1", tiny);
    assert_eq!(allocate(&mut a, at_ms(0)), NONE);
    assert_eq!(a.poll_timeout(), None, "a tiny remainder schedules no pass");

    let mut no_minimum = in_roles(&["r"]);
    no_minimum.min_allocatable.insert("r".to_owned(), Vec::new());
    a.add_framework(at_ms(10), &"B".into(), no_minimum);
    assert_eq!(allocate(&mut a, at_ms(10)), ["B r s1 cpus:0.009; mem:31"]);
}

#[test]
fn twice_the_weight_is_twice_the_share() {
    let mut a = allocator();
    a.set_weight(at_ms(0), "heavy", 2.0);
    a.set_weight(at_ms(0), "heavy", -1.0);
    a.add_framework(at_ms(0), &"H".into(), in_roles(&["heavy"]));
    a.add_framework(at_ms(0), &"L".into(), in_roles(&["light"]));
    for agent in 0..9 {
        add_agent(&mut a, at_ms(0), &format!("s{agent}"), cpus_mem(4, 400));
    }
    let lines = allocate(&mut a, at_ms(0));
    assert_eq!(lines.iter().filter(|line| line.starts_with("H heavy")).count(), 6);
    assert_eq!(lines.iter().filter(|line| line.starts_with("L light")).count(), 3);
}

#[test]
fn child_roles_split_share_of_parent() {
    let mut a = allocator();
    for (id, role) in [("A", "eng/a"), ("B", "eng/b"), ("C", "eng"), ("O", "ops")] {
        a.add_framework(at_ms(0), &id.into(), in_roles(&[role]));
    }
    for agent in 0..12 {
        add_agent(&mut a, at_ms(0), &format!("s{agent}"), cpus_mem(4, 400));
    }
    let lines = allocate(&mut a, at_ms(0));
    let count = |id: &str| lines.iter().filter(|line| line.starts_with(id)).count();
    assert_eq!((count("A"), count("B"), count("C"), count("O")), (2, 2, 2, 6));
}

#[test]
fn existing_usage_counts_before_framework_is_added() {
    let mut a = allocator();
    let used = BTreeMap::from([(("A".into(), "r".to_owned()), cpus_mem(3, 300).allocate("r"))]);
    a.add_agent(at_ms(0), &"s1".into(), cpus_mem(4, 400), used, AgentOptions::default());
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["r"]));
    a.add_framework(at_ms(0), &"B".into(), in_roles(&["r"]));
    assert_eq!(
        allocate(&mut a, at_ms(0)),
        ["B r s1 cpus:1; mem:100"],
        "framework A has the larger share"
    );

    a.charge(&"C".into(), &"s1".into(), &cpus_mem(1, 0).allocate("r"));
    recover(&mut a, at_ms(10), "A", "s1", &cpus_mem(0, 300).allocate("r"), None);
    assert_eq!(allocate(&mut a, at_ms(10)), ["B r s1 mem:300"], "cpus are over-committed");
}

#[test]
fn an_agent_that_shrank_is_offered_again_when_it_fits() {
    let mut a = allocator();
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["r"]));
    add_agent(&mut a, at_ms(0), "s1", cpus_mem(4, 400));
    assert_eq!(allocate(&mut a, at_ms(0)).len(), 1);
    a.update_agent(at_ms(10), &"s1".into(), cpus_mem(2, 600));
    assert_eq!(allocate(&mut a, at_ms(10)), ["A r s1 mem:200"]);
    recover(&mut a, at_ms(20), "A", "s1", &cpus_mem(1, 0).allocate("r"), None);
    assert_eq!(allocate(&mut a, at_ms(20)), NONE);
    recover(&mut a, at_ms(30), "A", "s1", &cpus_mem(2, 0).allocate("r"), None);
    assert_eq!(allocate(&mut a, at_ms(30)), ["A r s1 cpus:1"]);
}

#[test]
fn removing_agent_drops_allocations_and_filters() {
    let mut a = allocator();
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["r"]));
    add_agent(&mut a, at_ms(0), "s1", cpus_mem(4, 400));
    assert_eq!(allocate(&mut a, at_ms(0)).len(), 1);
    recover(&mut a, at_ms(0), "A", "s1", &cpus_mem(1, 100).allocate("r"), Some(MS * 1000));
    a.remove_agent(&"s1".into());
    a.check_invariants().unwrap();
    assert_eq!(a.poll_timeout(), None);
    recover(&mut a, at_ms(10), "A", "s1", &cpus_mem(3, 300).allocate("r"), None);
    assert_eq!(a.check_invariants(), Ok(()), "a late call for a removed agent is ignored");
}

#[test]
fn recovering_unallocated_resources_reports_violation() {
    let mut a = allocator();
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["r"]));
    add_agent(&mut a, at_ms(0), "s1", cpus_mem(4, 400));
    assert_eq!(allocate(&mut a, at_ms(0)).len(), 1);
    recover(&mut a, at_ms(10), "A", "s1", &cpus_mem(5, 400).allocate("r"), None);
    assert_eq!(a.allocate(at_ms(10)), []);
    assert_eq!(a.check_invariants().unwrap_err().name, "recovered-was-allocated");
}

#[test]
fn invariant_check_detects_double_offer() {
    let mut a = allocator();
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["r"]));
    add_agent(&mut a, at_ms(0), "s1", cpus_mem(4, 400));
    assert_eq!(allocate(&mut a, at_ms(0)).len(), 1);
    // Simulate a faulty pass: allocated resources still count as free.
    let number = a.agent_numbers[&AgentId::from("s1")];
    let agent = a.agents.get_mut(number).unwrap();
    agent.corrupt_free(cpus_mem(1, 0));
    assert_eq!(a.check_invariants().unwrap_err().name, "no-double-offer");
}

/// Returns a shared volume of 10 MB for the role `web`.
fn shared_volume() -> Resource {
    let persistence = mezzo_types::Persistence { id: "v".into(), principal: None };
    let disk = mezzo_types::DiskInfo { persistence: Some(persistence), ..Default::default() };
    Resource {
        reservations: Reservations::static_for("web"),
        disk: Some(disk.into()),
        shared: true,
        ..scalar(ResourceName::DISK, 10)
    }
}

#[test]
fn shared_volume_is_in_one_offer_at_a_time() {
    let mut allocator = allocator();
    let shared = Capabilities { shared: true, ..Capabilities::default() };
    allocator.add_framework(at_ms(0), &"f".into(), with_capabilities(in_roles(&["web"]), shared));
    allocator.add_framework(at_ms(0), &"g".into(), with_capabilities(in_roles(&["web"]), shared));
    let total = cpus_mem(2, 128) + shared_volume().into();
    add_agent(&mut allocator, at_ms(0), "s", total);
    let lines = allocate(&mut allocator, at_ms(0));
    assert_eq!(lines, ["f web s cpus:2; disk(web)[volume v]<shared>:10; mem:128"]);

    let agent = AgentId::from("s");
    let offered = (cpus_mem(2, 128) + shared_volume().into()).allocate("web");
    // A task of framework f uses the volume and half of the other resources; f declines the other
    // half.
    allocator.offer_ended(at_ms(10), &agent, &offered);
    recover(&mut allocator, at_ms(10), "f", "s", &cpus_mem(1, 64).allocate("web"), Some(MS * 1000));
    let lines = allocate(&mut allocator, at_ms(20));
    assert_eq!(lines, ["g web s cpus:1; disk(web)[volume v]<shared>:10; mem:64"]);

    // A second task of framework `f` uses the same shared volume. The volume counts only once
    // towards the dominant share of `f`.
    allocator.charge(&"f".into(), &agent, &Resources::from(shared_volume()).allocate("web"));
    allocator.check_invariants().unwrap();

    let copy = Resources::from(shared_volume()).allocate("web");
    recover(&mut allocator, at_ms(30), "f", "s", &copy, None);
    recover(&mut allocator, at_ms(30), "f", "s", &copy, None);
    allocator.check_invariants().unwrap();

    // The shared volume is still in the outstanding offer to framework `g`, so the next offer to
    // `f` does not include it.
    recover(&mut allocator, at_ms(30), "f", "s", &cpus_mem(1, 64).allocate("web"), None);
    let lines = allocate(&mut allocator, at_ms(2000));
    assert_eq!(lines, ["f web s cpus:1; mem:64"]);
}

#[test]
fn converts_allocated_and_free_resources() {
    let mut allocator = allocator();
    allocator.add_framework(at_ms(0), &"f".into(), in_roles(&["web"]));
    add_agent(&mut allocator, at_ms(0), "s", cpus_mem(4, 256));
    assert_eq!(allocate(&mut allocator, at_ms(0)), ["f web s cpus:4; mem:256"]);

    let agent = AgentId::from("s");
    let step = |mb: u32| Conversion {
        consumed: cpus_mem(0, mb),
        converted: reserved(cpus_mem(0, mb), "web"),
        last_copy: false,
    };
    let error = allocator.convert_available(at_ms(1), &agent, &[step(64)]).unwrap_err();
    assert_eq!(error.to_string(), "the operation needs mem:64, but only {} is available");

    let allocated = Conversion {
        consumed: cpus_mem(0, 64).allocate("web"),
        converted: reserved(cpus_mem(0, 64), "web").allocate("web"),
        last_copy: false,
    };
    let framework = FrameworkId::from("f");
    let steps = std::slice::from_ref(&allocated);
    allocator.convert_allocated(at_ms(1), &framework, &agent, steps).unwrap();
    allocator.check_invariants().unwrap();

    let rest = (cpus_mem(4, 192) + reserved(cpus_mem(0, 64), "web")).allocate("web");
    recover(&mut allocator, at_ms(2), "f", "s", &rest, None);
    allocator.convert_available(at_ms(2), &agent, &[step(64)]).unwrap();
    assert_eq!(allocate(&mut allocator, at_ms(20)), ["f web s cpus:4; mem:128; mem(web):128"]);

    // A framework cannot apply an operation, such as RESERVE, to resources that are not allocated
    // to it.
    let result = allocator.convert_allocated(at_ms(21), &"g".into(), &agent, steps);
    assert!(result.is_err());
    allocator.check_invariants().unwrap();
}

#[test]
fn priority_sorter_serves_highest_weight_first() {
    let mut a = allocator_with_sorter(Sorter::Priority);
    a.set_weight(at_ms(0), "first", 2.0);
    a.add_framework(at_ms(0), &"H".into(), in_roles(&["first"]));
    a.add_framework(at_ms(0), &"L".into(), in_roles(&["later"]));
    for agent in 0..4 {
        add_agent(&mut a, at_ms(0), &format!("s{agent}"), cpus_mem(4, 400));
    }
    let lines = allocate(&mut a, at_ms(0));
    assert!(lines.len() == 4 && lines.iter().all(|line| line.starts_with("H first")), "{lines:?}");
    recover(&mut a, at_ms(10), "H", "s1", &cpus_mem(4, 400).allocate("first"), Some(MS * 1000));
    assert_eq!(allocate(&mut a, at_ms(10)), ["L later s1 cpus:4; mem:400"]);
}

#[test]
fn random_sorter_allocates_in_proportion_to_weights() {
    let mut a = allocator_with_sorter(Sorter::Random);
    a.set_weight(at_ms(0), "heavy", 3.0);
    a.add_framework(at_ms(0), &"H".into(), in_roles(&["heavy"]));
    a.add_framework(at_ms(0), &"L".into(), in_roles(&["light"]));
    for agent in 0..1000 {
        add_agent(&mut a, at_ms(0), &format!("s{agent}"), cpus_mem(4, 400));
    }

    let lines = allocate(&mut a, at_ms(0));
    let heavy = lines.iter().filter(|line| line.starts_with("H heavy")).count();
    // The role `heavy` should get 3/4 of the 1000 offers. Allow four standard deviations, each
    // sqrt(1000 * 3/16), around 750.
    assert!((695..=805).contains(&heavy), "{heavy} of {}", lines.len());
    let alternates = lines.windows(2).any(|pair| pair[0][..1] != pair[1][..1]);
    assert!(alternates, "the roles alternate");
}

#[test]
fn zero_minimum_does_not_produce_empty_offers() {
    let mut a = allocator();
    let mut zero_minimum = in_roles(&["r"]);
    let zero_cpus = mezzo_types::Quantities::from_iter([(ResourceName::CPUS, Scalar::ZERO)]);
    zero_minimum.min_allocatable.insert("r".to_owned(), vec![zero_cpus]);
    a.add_framework(at_ms(0), &"A".into(), zero_minimum);
    add_agent(&mut a, at_ms(0), "s1", cpus_mem(1, 0) + reserved(cpus_mem(1, 0), "other"));
    assert_eq!(allocate(&mut a, at_ms(0)), ["A r s1 cpus:1"]);
}

#[test]
fn round_visits_all_agents_when_candidate_is_added() {
    let mut a = allocator();
    let gpus = Capabilities { gpu: true, ..Capabilities::default() };
    a.add_framework(at_ms(0), &"X".into(), with_capabilities(in_roles(&["x"]), gpus));
    let with_gpu = cpus_mem(4, 400) + Resources::from(scalar(ResourceName::GPUS, 1));
    add_agent(&mut a, at_ms(0), "s0", with_gpu.clone());
    assert_eq!(allocate(&mut a, at_ms(0)).len(), 1);

    a.suppress(&"X".into(), &[]);
    a.add_framework(at_ms(10), &"A".into(), in_roles(&["r"]));
    a.suppress(&"A".into(), &[]);
    add_agent(&mut a, at_ms(10), "s1", cpus_mem(4, 400));
    add_agent(&mut a, at_ms(10), "s2", cpus_mem(4, 400));
    assert_eq!(allocate(&mut a, at_ms(10)), [""; 0]);

    a.revive(at_ms(20), &"A".into(), &[]);
    recover(&mut a, at_ms(20), "X", "s0", &with_gpu.allocate("x"), None);
    assert_eq!(allocate(&mut a, at_ms(20)).len(), 2, "both agents that A can use are offered");
}

#[test]
fn serves_all_roles_after_sort_keys_are_reassigned() {
    let mut a = allocator();
    let numbered = (1..=40).map(|number| format!("x{number:02}"));
    let roles = Vec::from_iter(["z", "y", "x"].map(str::to_owned).into_iter().chain(numbered));
    for (number, role) in roles.iter().enumerate() {
        a.add_framework(at_ms(0), &role.as_str().into(), in_roles(&[role]));
        a.check_invariants().unwrap();
        add_agent(&mut a, at_ms(0), &format!("s{number}"), cpus_mem(1, 64));
    }
    let served = a.allocate(at_ms(0)).into_iter().map(|allocation| allocation.role.to_string());
    assert_eq!(BTreeSet::from_iter(served), BTreeSet::from_iter(roles));
}

#[test]
fn equal_volumes_keep_their_own_paths_in_offers() {
    let mut a = allocator();
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["web"]));
    let total_with_path = |path: &str| {
        let container_path = path.to_owned();
        let volume = mezzo_proto::v1::Volume { container_path, ..Default::default() };
        let disk = mezzo_types::DiskInfo { volume: Some(volume), ..Default::default() };
        let disk = Resource { disk: Some(disk.into()), ..scalar(ResourceName::DISK, 10) };
        cpus_mem(1, 64) + reserved(disk.into(), "web")
    };
    add_agent(&mut a, at_ms(0), "s1", total_with_path("one"));
    add_agent(&mut a, at_ms(0), "s2", total_with_path("other"));

    let paths = a.allocate(at_ms(0)).into_iter().map(|allocation| {
        let disk = allocation.resources.iter().find_map(|resource| resource.disk.clone());
        let volume = disk.and_then(|disk| disk.volume.clone());
        (allocation.agent.to_string(), volume.map(|volume| volume.container_path))
    });
    let entry = |agent: &str, path: &str| (agent.to_owned(), Some(path.to_owned()));
    assert_eq!(
        BTreeMap::from_iter(paths),
        BTreeMap::from([entry("s1", "one"), entry("s2", "other")])
    );
}

/// Expensive regular expressions in one framework's constraints must not block the master, even if
/// they match no agent.
#[test]
fn expensive_constraints_shorten_passes() {
    let predicate = Predicate::TextMatches(TextMatches { regex: r"[a-f]+-[0-9]+x".to_owned() });
    let constraint = AttributeConstraint {
        selector: Selector {
            selector: Some(Selected::PseudoattributeType(PseudoattributeType::Hostname as i32)),
        },
        predicate: attribute_constraint::Predicate { predicate: Some(predicate) },
    };
    let group = Group { attribute_constraints: vec![constraint; 200] };
    let groups = RoleConstraints { groups: vec![group] };
    let constraints = Constraints::from_proto(&groups, &mut ExpressionMemory::default()).unwrap();
    let constraints = [("r".to_owned(), Arc::new(constraints))].into();

    let passes = |options: FrameworkOptions| {
        let mut a = allocator();
        a.add_framework(at_ms(0), &"A".into(), options);
        for agent in 0..100 {
            add_agent(&mut a, at_ms(0), &format!("s{agent}"), cpus_mem(1, 64));
        }
        let mut passes = 0;
        while a.poll_timeout().is_some_and(|due| due <= at_ms(0).mono_ns) {
            allocate(&mut a, at_ms(0));
            passes += 1;
        }
        passes
    };

    assert_eq!(passes(in_roles(&["r"])), 1);
    let passes = passes(FrameworkOptions { constraints, ..in_roles(&["r"]) });
    assert!((5..=100).contains(&passes), "{passes}");
}

#[test]
fn pass_leaves_part_of_an_agent_with_many_reservations_to_the_next_pass() {
    const ROLES: usize = 1000;
    let mut a = allocator();
    let roles = Vec::from_iter((0..ROLES).map(|number| format!("r{number}")));
    let names = Vec::from_iter(roles.iter().map(String::as_str));
    a.add_framework(at_ms(0), &"A".into(), in_roles(&names));
    let total: Resources = names.iter().map(|role| reserved(cpus_mem(1, 0), role)).sum();
    add_agent(&mut a, at_ms(0), "s1", total);

    let mut offers = a.allocate(at_ms(0)).len();
    assert!((1..ROLES).contains(&offers), "{offers} offers");

    for _ in 0..ROLES {
        offers += a.allocate(at_ms(0)).len();
    }
    assert_eq!(offers, ROLES);
}

#[test]
fn decline_filters_beyond_the_budget_of_their_principal_are_short() {
    let mut a = allocator();
    a.filter_budgets.bytes_max = 1;
    let options_for = |principal: &str| FrameworkOptions {
        principal: Some(mezzo_types::Principal::new(principal)),
        ..in_roles(&["r"])
    };
    let decline = |a: &mut HierarchicalAllocator, now: Now, framework: &str| {
        assert_eq!(allocate(a, now), [format!("{framework} r s1 cpus:1; mem:64")]);
        let offer = cpus_mem(1, 64).allocate("r");
        recover(a, now, framework, "s1", &offer, Some(Duration::from_secs(3600)));
    };

    add_agent(&mut a, at_ms(0), "s1", cpus_mem(1, 64));
    for (ms, framework, principal) in [(0, "A", "bob"), (100, "B", "bob"), (200, "C", "ann")] {
        a.add_framework(at_ms(ms), &framework.into(), options_for(principal));
        decline(&mut a, at_ms(ms), framework);
    }

    // The decline filter of A used up the memory budget of the principal `bob`, so the filter of B
    // was cut to 5 s. The filters of A and of C (principal `ann`) last the full hour. At 5000 ms,
    // even the filter of B is still active.
    assert_eq!(allocate(&mut a, at_ms(5000)), NONE);

    a.remove_framework(&"A".into());
    decline(&mut a, at_ms(6000), "B");
    assert_eq!(allocate(&mut a, at_ms(60_000)), NONE, "the removal of A freed the budget");
}

#[test]
fn roles_without_reservations_share_one_scan_of_an_agent() {
    let mut a = allocator();
    let roles = Vec::from_iter((0..1000).map(|number| format!("r{number}")));
    let names = Vec::from_iter(roles.iter().map(String::as_str).chain(["z/web"]));
    a.add_framework(at_ms(0), &"A".into(), in_roles(&names));
    let total: Resources =
        (0..400).map(|number| reserved(cpus_mem(1, 0), &format!("o{number}"))).sum();
    add_agent(&mut a, at_ms(0), "s1", total.clone());
    add_agent(&mut a, at_ms(0), "s2", total + reserved(cpus_mem(1, 0), "z"));

    // One allocation pass may do only a limited amount of work. If the allocator scanned the 400
    // reservations of `s1` once for each of the 1000 roles, the pass would end before it reached
    // `s2`.
    assert_eq!(allocate(&mut a, at_ms(0)), ["A z/web s2 cpus(z):1"]);
}

#[test]
fn reservation_labels_count_towards_the_work_of_a_pass() {
    let mut a = allocator();
    let roles = Vec::from_iter((0..1000).map(|number| format!("r{number}")));
    let names = Vec::from_iter(roles.iter().map(String::as_str).chain(["z"]));
    a.add_framework(at_ms(0), &"A".into(), in_roles(&names));
    for number in 0..7 {
        add_agent(&mut a, at_ms(0), &format!("s{number}"), with_many_labels("other"));
    }
    add_agent(&mut a, at_ms(0), "last", reserved(cpus_mem(1, 0), "z"));

    // The work budget of a pass suffices for five agents, because one check of an agent serves all
    // roles.
    assert_eq!(allocate(&mut a, at_ms(0)), NONE);
    assert_eq!(allocate(&mut a, at_ms(0)), ["A z last cpus(z):1"]);
}

/// Performance test: would take minutes if the allocator summed the allocations of all 10,000
/// frameworks on the agent whenever one framework releases resources.
#[test]
fn handles_an_agent_with_many_frameworks() {
    let mut a = allocator();
    let frameworks = Vec::from_iter((0..10_000).map(|number| format!("f{number}")));
    let used = frameworks
        .iter()
        .map(|id| ((FrameworkId::from(id.as_str()), "r".to_owned()), cpus_mem(1, 1)));
    let total = cpus_mem(10_000, 10_000);
    a.add_agent(at_ms(0), &"s1".into(), total, used.collect(), AgentOptions::default());

    for framework in &frameworks[1..] {
        recover(&mut a, at_ms(0), framework, "s1", &cpus_mem(1, 1).allocate("r"), None);
    }
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["r"]));
    assert_eq!(allocate(&mut a, at_ms(1000)), ["A r s1 cpus:9999; mem:9999"]);
}

#[test]
fn port_of_two_frameworks_stays_allocated_when_one_releases_it() {
    let mut a = allocator();
    let port = Resources::parse("ports:[80-80]", "*").unwrap();
    let used = ["B", "C"].map(|id| ((FrameworkId::from(id), "r".to_owned()), port.clone()));
    let total = cpus_mem(1, 64) + port.clone();
    a.add_agent(at_ms(0), &"s1".into(), total, used.into(), AgentOptions::default());
    recover(&mut a, at_ms(0), "B", "s1", &port.allocate("r"), None);
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["r"]));
    assert_eq!(allocate(&mut a, at_ms(1000)), ["A r s1 cpus:1; mem:64"]);
}

#[test]
fn revive_of_several_roles_keeps_the_decline_filters_of_other_roles() {
    let mut a = allocator();
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["x", "y", "z"]));
    let total: Resources =
        ["x", "y", "z"].into_iter().map(|role| reserved(cpus_mem(1, 64), role)).sum();
    add_agent(&mut a, at_ms(0), "s1", total);
    let offers = a.allocate(at_ms(0));
    assert_eq!(offers.len(), 3);

    for offer in offers {
        recover(&mut a, at_ms(0), "A", "s1", &offer.resources, Some(Duration::from_secs(60)));
    }

    a.revive(at_ms(1000), &"A".into(), &["x".to_owned(), "z".to_owned()]);
    let offers = a.allocate(at_ms(2000));
    let mut roles = Vec::from_iter(offers.iter().map(|offer| &*offer.role));
    roles.sort_unstable();
    assert_eq!(roles, ["x", "z"]);
}

/// Performance test: would take minutes if the allocator copied the agent's whole resource list for
/// each of its 2000 kinds of resources whenever resources are released.
#[test]
fn handles_an_overcommitted_agent_with_many_kinds_of_resources() {
    let mut a = allocator();
    let kinds: Resources = (0..2000).map(|n| reserved(cpus_mem(0, 2), &format!("o{n:04}"))).sum();
    let half = kinds.map(|resource| resource.value = Value::Scalar(Scalar::from_units(1)));
    let used = BTreeMap::from([(("B".into(), "r".to_owned()), half + cpus_mem(1000, 0))]);
    let total = kinds + cpus_mem(1, 64);
    a.add_agent(at_ms(0), &"s1".into(), total, used, AgentOptions::default());
    for _ in 0..200 {
        recover(&mut a, at_ms(0), "B", "s1", &cpus_mem(1, 0).allocate("r"), None);
    }
    a.add_framework(at_ms(0), &"A".into(), in_roles(&["r"]));
    assert_eq!(allocate(&mut a, at_ms(1000)), ["A r s1 mem:64"]);
}
