//! Offers to a framework that limits them to its demands.

use super::super::scans::EXAMPLES_MAX;
use super::*;
use crate::{Demand, Obstacle, Quota, Subject};

const AGENTS: usize = 5000;
const MAX_OFFERS: usize = 4;

/// Agents with 4 CPUs each, and the suppressed framework `f` in the role `a`.
struct Cluster {
    allocator: HierarchicalAllocator,
    now: Now,
    /// Number of passes in the last call of `offers`. A whole lap needs several passes.
    passes: usize,
}

impl Cluster {
    fn new(agents: usize) -> Self {
        let mut cluster = Cluster { allocator: allocator(), now: at_ms(0), passes: 0 };
        for number in 0..agents {
            cluster.set_agent(number, room(4));
        }
        cluster.allocator.add_framework(cluster.now, &"f".into(), in_roles(&["a"]));
        cluster.allocator.suppress(&"f".into(), &[]);
        cluster
    }

    fn set_agent(&mut self, number: usize, total: Resources) {
        add_agent(&mut self.allocator, self.now, &number.to_string(), total);
        self.offers();
    }

    fn ask(&mut self, framework: &str, demands: Vec<Demand>) {
        self.allocator.set_demands(self.now, &framework.into(), "a", demands);
        self.allocator.limit_offers(self.now, &framework.into(), "a", true);
        self.allocator.revive(self.now, &framework.into(), &[]);
    }

    fn demand(&mut self, demands: Vec<Demand>) -> Vec<Allocation> {
        self.ask("f", demands);
        self.offers()
    }

    fn offers(&mut self) -> Vec<Allocation> {
        let mut offers = Vec::new();
        self.passes = 0;
        while self.allocator.due.is_some() {
            self.now = self.now.advanced(5 * MS);
            self.passes += 1;
            offers.extend(self.allocator.allocate(self.now));
        }
        offers
    }

    fn decline(&mut self, offers: &[Allocation]) {
        for Allocation { framework, agent, resources, .. } in offers {
            self.allocator.offer_ended(self.now, agent, resources);
            self.allocator.recover(self.now, framework, agent, resources, Some(30_000 * MS));
        }
    }
}

fn room(cpus: u32) -> Resources {
    format!("cpus:{cpus};mem:64;disk:1").parse().unwrap()
}

fn task(cpus: u32) -> Demand {
    let quantities = room(cpus).quantities();
    Demand { quantities, max_offers: Some(MAX_OFFERS as u32), ..Demand::default() }
}

fn agents(offers: &[Allocation]) -> Vec<&str> {
    offers.iter().map(|offer| offer.agent.as_str()).collect()
}

#[test]
fn each_decline_brings_another_agent_despite_revives() {
    let mut cluster = Cluster::new(100);
    let mut seen = BTreeSet::new();
    let mut offers = cluster.demand(vec![task(1)]);
    for round in 0..100 / MAX_OFFERS {
        assert_eq!(offers.len(), MAX_OFFERS);
        seen.extend(offers.iter().map(|offer| offer.agent.clone()));
        cluster.decline(&offers);
        offers = cluster.offers();
        if round % 3 == 0 {
            assert!(cluster.demand(vec![task(1)]).is_empty());
        }
    }
    assert_eq!(seen.len(), 100);
}

#[test]
fn finds_the_only_agent_with_a_fixed_port_again_after_a_revive() {
    let mut cluster = Cluster::new(AGENTS);
    let total: Resources = "cpus:1;mem:64;disk:1;ports:[80-80]".parse().unwrap();
    let demand = Demand { ports: total.ports(), ..task(1) };
    cluster.set_agent(4321, total);

    for _ in 0..2 {
        let offers = cluster.demand(vec![demand.clone()]);
        assert_eq!((agents(&offers)[0], offers.len()), ("4321", 1 + EXAMPLES_MAX));
        cluster.decline(&offers);
        assert!(cluster.offers().is_empty());
    }
}

#[test]
fn unplaceable_demand_is_explained_and_scans_only_once() {
    let mut cluster = Cluster::new(AGENTS);
    let others = (0..AGENTS).filter(|number| *number != 4321);
    let excluded_agents = others.map(|number| number.to_string().into()).collect();
    let unplaceable = Demand { excluded_agents, ..task(9) };

    let examples = cluster.demand(vec![unplaceable.clone()]);
    assert!(agents(&examples).contains(&"4321") && cluster.passes > 1);
    cluster.decline(&examples);
    let explanation = cluster.allocator.explain(&Subject::Framework("f".into())).unwrap();
    assert_eq!(explanation.claims[0].agents[0].obstacle, Some(Obstacle::Demands));

    let offers = cluster.demand(vec![unplaceable, task(1)]);
    assert!((MAX_OFFERS..=MAX_OFFERS + EXAMPLES_MAX).contains(&offers.len()));
    assert_eq!(cluster.passes, 1);
}

#[test]
fn new_demand_gets_the_agents_that_were_declined_before() {
    let mut cluster = Cluster::new(100);
    let examples = cluster.demand(vec![task(9)]);
    cluster.decline(&examples);

    let demands = vec![task(9), Demand { max_offers: None, ..task(1) }];
    cluster.allocator.set_demands(cluster.now, &"f".into(), "a", demands);
    assert_eq!(cluster.offers().len(), 100);
}

#[test]
fn offers_dynamic_reservations_and_required_agents() {
    let mut cluster = Cluster::new(100);
    cluster.set_agent(50, with_many_labels("a"));
    cluster.set_agent(60, with_many_labels("b") + cpus_mem(1, 64));
    cluster.set_agent(70, reserved(cpus_mem(1, 64), "a"));

    let offers = cluster.demand(vec![Demand { agent: Some("80".into()), ..task(9) }]);
    assert_eq!(agents(&offers), ["50", "80"]);
}

#[test]
fn quota_limit_pauses_the_scan() {
    let mut cluster = Cluster::new(AGENTS);
    let limits = [(ResourceName::CPUS, Scalar::from_units(4))].into();
    let quota = Quota { limits, ..Quota::default() };
    cluster.allocator.set_quota(cluster.now, "a", quota);
    cluster.offers();

    let first = cluster.demand(vec![task(1)]);
    assert_eq!((first.len(), cluster.passes), (1, 1));
    cluster.decline(&first);
    assert_eq!(agents(&cluster.offers()), ["1"]);
}

#[test]
fn smallest_share_gets_the_agent_that_two_scans_want() {
    let mut cluster = Cluster::new(100);
    cluster.set_agent(50, room(9));
    cluster.allocator.charge(&"f".into(), &"0".into(), &cpus_mem(1, 0).allocate("a"));
    cluster.allocator.add_framework(cluster.now, &"g".into(), in_roles(&["a"]));

    cluster.ask("f", vec![task(9)]);
    cluster.ask("g", vec![task(9)]);
    let first = &cluster.offers()[0];
    assert_eq!((first.framework.as_str(), first.agent.as_str()), ("g", "50"));
}

#[test]
fn offers_all_agents_when_the_limit_ends_or_the_cluster_becomes_small() {
    let mut cluster = Cluster::new(33);
    assert_eq!(cluster.demand(Vec::new()).len(), 0);
    cluster.allocator.limit_offers(cluster.now, &"f".into(), "a", false);
    assert_eq!(cluster.offers().len(), 33);

    let mut cluster = Cluster::new(33);
    cluster.demand(Vec::new());
    cluster.allocator.remove_agent(&"0".into());
    assert_eq!(cluster.offers().len(), 32);
}
