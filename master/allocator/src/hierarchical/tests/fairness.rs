//! Tests the claims of the paper on dominant resource fairness (Ghodsi et al., NSDI 2011): its
//! example exactly, and its theorems with random demands. Users launch every task that fits and
//! keep it running. Tasks are indivisible, so the theorems hold to within one task.

use proptest::prelude::*;

use super::*;

/// A user's demand per task, in CPUs and MB.
type Demand = (u32, u32);

fn task((cpus, mem): Demand) -> Resources {
    cpus_mem(cpus, mem)
}

/// Runs the allocator on a cluster of size `total`. A user launches one task from each offer that
/// is large enough, until no more tasks fit. Returns the number of tasks per user.
fn fill(total: Demand, demands: &[Demand], weights: &[u32]) -> Vec<u32> {
    let config = AllocatorConfig { min_allocatable: Vec::new(), ..AllocatorConfig::default() };
    let mut a = HierarchicalAllocator::new(config);
    for (user, weight) in weights.iter().enumerate() {
        a.set_weight(at_ms(0), &format!("u{user}"), f64::from(*weight));
    }
    for user in 0..demands.len() {
        a.add_framework(
            at_ms(0),
            &format!("f{user}").as_str().into(),
            in_roles(&[&format!("u{user}")]),
        );
    }
    add_agent(&mut a, at_ms(0), "s", cpus_mem(total.0, total.1));

    let mut tasks = vec![0; demands.len()];
    while let Some(due) = a.poll_timeout().filter(|due| *due < at_ms(1_000_000).mono_ns) {
        let now = Now { mono_ns: due, ..Now::default() };
        for offer in a.allocate(now) {
            let user: usize = offer.framework.as_str()[1..].parse().unwrap();
            let task = task(demands[user]).allocate(offer.role.clone());
            let (rest, refuse_for) = match offer.resources.checked_sub(&task) {
                Some(rest) => {
                    tasks[user] += 1;
                    (rest, None)
                }
                None => (offer.resources, Some(Duration::from_secs(1_000_000))),
            };
            a.recover(now, &offer.framework, &offer.agent, &rest, refuse_for);
        }
    }
    tasks
}

#[test]
fn reproduces_example_from_drf_paper() {
    // Section 4.1: 9 CPUs and 18 GB; A's tasks take 1 CPU and 4 GB, B's 3 CPUs and 1 GB.
    let demands = [(1, 4096), (3, 1024)];
    assert_eq!(fill((9, 18 * 1024), &demands, &[1, 1]), [3, 2]);
    // With three times the weight, A is served first until memory runs out: its 4 tasks use 16 of
    // the 18 GB.
    assert_eq!(fill((9, 18 * 1024), &demands, &[3, 1]), [4, 1]);
}

fn demand() -> impl Strategy<Value = Demand> {
    (1..12u32, 1..12u32)
}

const TOTAL: Demand = (240, 240);

/// Returns how many tasks with this demand fit.
fn tasks_that_fit(capacity: (u32, u32), demand: Demand) -> u32 {
    (capacity.0 / demand.0).min(capacity.1 / demand.1)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Sharing incentive: each of n users runs at least as many tasks as with a private 1/n of the
    /// cluster.
    #[test]
    fn allocation_has_sharing_incentive(demands in prop::collection::vec(demand(), 2..5)) {
        let tasks = fill(TOTAL, &demands, &vec![1; demands.len()]);
        for (user, demand) in demands.iter().enumerate() {
            // Tasks are indivisible, so every other user may hold one task more than its fair
            // share. Subtract the resources of these tasks from this user's 1/n of the cluster.
            let ahead = |component: fn(&Demand) -> u32| {
                demands.iter().map(component).sum::<u32>() - component(demand)
            };
            let part =
                |total: u32, ahead: u32| (total / demands.len() as u32).saturating_sub(ahead);
            let part = (part(TOTAL.0, ahead(|d| d.0)), part(TOTAL.1, ahead(|d| d.1)));
            prop_assert!(tasks[user] + 1 >= tasks_that_fit(part, *demand), "{user} has {tasks:?}");
        }
    }

    /// Envy-freeness: no user could run more tasks with another user's allocation.
    #[test]
    fn allocation_is_envy_free(demands in prop::collection::vec(demand(), 2..5)) {
        let tasks = fill(TOTAL, &demands, &vec![1; demands.len()]);
        for (user, demand) in demands.iter().enumerate() {
            for (other, other_demand) in demands.iter().enumerate() {
                // Allow one task of slack, because tasks are indivisible.
                let other_allocation = (
                    tasks[other].saturating_sub(1) * other_demand.0,
                    tasks[other].saturating_sub(1) * other_demand.1,
                );
                prop_assert!(
                    tasks[user] + 1 >= tasks_that_fit(other_allocation, *demand),
                    "{user} envies {other}: {tasks:?}"
                );
            }
        }
    }

    /// Strategy-proofness: overstating a demand does not yield more tasks.
    #[test]
    fn allocation_is_strategy_proof(
        demands in prop::collection::vec(demand(), 2..5),
        overstatement in (0..6u32, 0..6u32),
    ) {
        let weights = vec![1; demands.len()];
        let honest = fill(TOTAL, &demands, &weights)[0];
        let mut claimed = demands;
        claimed[0] = (claimed[0].0 + overstatement.0, claimed[0].1 + overstatement.1);
        let lying = fill(TOTAL, &claimed, &weights)[0];
        prop_assert!(lying <= honest + 1, "lying gave {lying} tasks instead of {honest}");
    }

    /// Frameworks that decline every offer do not starve other frameworks.
    #[test]
    fn declining_does_not_starve_other_frameworks(refuse_ms in 0..200u64, agents in 1..20u32) {
        let mut a = allocator();
        for id in ["bad1", "bad2", "good"] {
            a.add_framework(at_ms(0), &id.into(), in_roles(&[id]));
        }
        for agent in 0..agents {
            add_agent(&mut a, at_ms(0), &format!("s{agent}"), cpus_mem(1, 64));
        }

        let mut got = 0;
        while let Some(due) = a.poll_timeout().filter(|due| *due < at_ms(2000).mono_ns) {
            let now = Now { mono_ns: due, ..Now::default() };
            for offer in a.allocate(now) {
                if offer.framework.as_str() == "good" {
                    got += 1;
                } else {
                    let refuse_for = Some(Duration::from_millis(refuse_ms));
                    a.recover(now, &offer.framework, &offer.agent, &offer.resources, refuse_for);
                }
            }
        }
        prop_assert_eq!(got, agents);
    }
}
