//! The guarantees that allow a role to preempt, and those that protect a victim.

use super::*;

const AGENT: &str = "cpus:4;mem:4096";

#[test]
fn role_above_its_guarantee_of_the_scarce_resource_yields() {
    let mut world = World::new(&[AGENT]);
    world.fill(&[(4, "cpus:0.9;mem:32")]);
    world.set_quota("batch", "cpus:1;mem:1024", true);
    world.set_quota("web", "cpus:2", false);
    let web = world.claim("web", "cpus:1;mem:32");
    world.run(3.0);
    assert_eq!((world.victims.len(), world.launched(web).len()), (1, 1));
}

#[test]
fn role_below_its_guarantee_of_the_scarce_resource_preempts() {
    let mut world = World::new(&[AGENT]);
    let web = world.claim("web", "cpus:1;mem:128");
    world.run(0.1);
    world.fill(&[(3, "cpus:1;mem:32")]);
    world.set_quota("web", "cpus:3;mem:128", false);
    world.submit(web, "cpus:1;mem:128", preempting("cpus:1;mem:128"));
    world.run(3.0);
    assert_eq!((world.victims.len(), world.launched(web).len()), (1, 2));
}

#[test]
fn preempts_only_for_a_task_that_its_guarantee_covers() {
    for (guarantee, task, reason) in [
        ("cpus:0.1", "cpus:4", "needs 4 cpus, but only 0.1 of the role's guarantee is unused"),
        ("cpus:4;mem:64", "cpus:1;mem:2048", "needs 2048 mem, but only 64"),
        ("mem:32", "cpus:4;mem:32", "the role has no guarantee of cpus"),
        ("cpus:0.1", "cpus:0.1;mem:4000", "the role has no guarantee of mem"),
        ("mem:1024", "cpus:2", "no unmet guarantee of a resource that the task needs"),
    ] {
        let mut world = World::new(&[AGENT]);
        world.fill(&[(6, "cpus:0.5;mem:512")]);
        world.set_quota("web", guarantee, false);

        let web = world.claim("web", task);
        world.run(5.0);
        assert!(world.victims.is_empty(), "{guarantee}");
        let found = world.reason(web);
        assert!(found.contains(reason), "{guarantee}: {found}");
    }
}

#[test]
fn small_guarantee_of_cpus_does_not_empty_a_full_agent_for_memory() {
    let mut world = World::new(&[AGENT]);
    world.fill(&[(8, "cpus:0.5;mem:512")]);
    world.set_quota("web", "cpus:0.1", false);
    let web = world.claim("web", "cpus:0.1;mem:4000");
    world.run(5.0);
    assert_eq!(world.victims.len(), 0);
    assert!(world.reason(web).contains("the role has no guarantee of mem"));
}

#[test]
fn small_task_evicts_at_most_one_task_for_its_ports() {
    let mut world = World::new(&["cpus:4;ports:[31000-31002]"]);
    world.set_quota("batch", "", true);
    let batch = world.scheduler("batch");
    for port in 31000..=31002 {
        world.submit(batch, &format!("cpus:1;ports:[{port}-{port}]"), demand("cpus:1"));
    }
    world.run(2.0);

    world.set_quota("web", "cpus:0.1", false);
    let web = world.scheduler("web");
    let with_ports = |ports: &[u32]| Demand { ports: ports.to_vec(), ..preempting("cpus:0.1") };
    world.submit(web, "cpus:0.1;ports:[31000-31002]", with_ports(&[31000, 31001, 31002]));
    world.run(5.0);
    assert_eq!(world.victims.len(), 0);
    assert!(world.reason(web).contains("the ports of several tasks"));

    world.submit(web, "cpus:0.1;ports:[31001-31001]", with_ports(&[31001]));
    world.run(5.0);
    assert_eq!((world.victims.len(), world.launched(web).len()), (1, 1));
}

#[test]
fn guarantee_of_cpus_makes_room_for_proportionate_memory() {
    let mut world = World::new(&[AGENT]);
    world.fill(&[(4, "cpus:0.1;mem:1024")]);
    world.set_quota("web", "cpus:2", false);
    let web = world.claim("web", "cpus:1;mem:2048");
    world.run(3.0);
    assert_eq!((world.victims.len(), world.launched(web).len()), (2, 1));
}

#[test]
fn small_guarantee_does_not_protect_a_large_task() {
    let mut world = World::new(&[AGENT]);
    world.fill(&[(1, "cpus:4")]);
    world.set_quota("batch", "cpus:0.1", true);
    world.set_quota("web", "cpus:3", false);
    let web = world.claim("web", "cpus:1");
    world.run(3.0);
    assert_eq!((world.victims.len(), world.launched(web).len()), (1, 1));
}

#[test]
fn two_roles_never_evict_each_other_in_a_loop() {
    let guarantees = ["cpus:2", "mem:2048", "cpus:1;mem:3072"];
    let tasks = ["cpus:1;mem:1024", "cpus:2;mem:256", "cpus:0.5;mem:2048"];
    let setups = Vec::from_iter(guarantees.iter().flat_map(|g| tasks.map(|task| (*g, task))));

    for (index, first) in setups.iter().enumerate() {
        for second in &setups[index..] {
            let mut world = World::new(&[AGENT]);
            for (role, (guarantee, task)) in [("a", first), ("b", second)] {
                let scheduler = world.scheduler(role);
                for _ in 0..20 {
                    world.submit(scheduler, task, preempting(task));
                }
                world.run(0.5);
                world.set_quota(role, guarantee, true);
            }

            world.run(10.0);
            let settled = world.victims.len();
            world.run(10.0);
            assert_eq!(world.victims.len(), settled, "{first:?} and {second:?}");
            assert!(settled <= 8, "{first:?} and {second:?}: {:?}", world.victims);
        }
    }
}
