//! The call DEMAND.

use std::time::Duration;

use mezzo_proto::v1::scheduler::attribute_constraint::predicate::Predicate;
use mezzo_proto::v1::scheduler::{self, AttributeConstraint};
use mezzo_toolkit::{
    AcceptedResources, AgentProfile, Demand, DiskType, Placement, PortDemand, StatedDemands,
    Statement, VolumeDemand,
};
use mezzo_types::{Now, Scalar};

use crate::{ROLE, cpus, offer, resources};

const START: Now = Now { mono_ns: 0, unix_ns: 0 };

fn message(demand: &Demand) -> Option<scheduler::Demand> {
    Statement::new(demand)?.into_message(true)
}

/// Returns the demand for the fourth of four instances. Each of `agents` has one instance.
fn constrained(constraints: &str, agents: &[(String, &str)]) -> Option<scheduler::Demand> {
    let constraints = constraints.split_whitespace().map(|text| text.parse().unwrap());
    let mut placement = Placement::new(constraints.collect());
    for (host, attributes) in agents {
        placement.add(&AgentProfile::of(&offer(host, &resources("cpus:1"), attributes)));
    }
    let mut statement = Statement::new(&cpus(1))?;
    statement.constrain(&placement, 4);
    statement.into_message(true)
}

fn describe(demand: &scheduler::Demand) -> String {
    let word = |condition: &AttributeConstraint| match &condition.predicate.predicate {
        Some(Predicate::TextEquals(text)) => format!("={}", text.value),
        Some(Predicate::TextNotEquals(text)) => format!("!={}", text.value),
        Some(Predicate::TextMatches(text)) => format!("~{}", text.regex),
        Some(Predicate::TextNotMatches(text)) => format!("!~{}", text.regex),
        _ => "exists".to_owned(),
    };

    let mut groups = Vec::new();
    for group in demand.constraints.iter().flat_map(|constraints| &constraints.groups) {
        groups.push(Vec::from_iter(group.attribute_constraints.iter().map(word)).join(" "));
    }
    groups.join(" or ")
}

#[test]
fn translates_constraints_and_preempts_only_if_translation_is_exact() {
    let agents = [("a", "rack:r1;row:1"), ("b", "rack:r1;row:1"), ("c", "rack:r2;row:2")]
        .map(|(host, attributes)| (host.to_owned(), attributes));
    for (constraints, expected, preempts) in [
        ("", "", true),
        ("hostname:UNIQUE", "exists !=a !=b !=c", true),
        ("rack:MAX_PER:2", "exists !=r1", true),
        ("rack:GROUP_BY", "exists !=r1", true),
        ("rack:GROUP_BY:2", "=r2", true),
        ("rack:CLUSTER hostname:UNLIKE:x.*", "=r1 !~x.* or =r2 !~x.*", true),
        ("rack:IS:r3 @zone:LIKE:1|2", "=r3 ~1|2", true),
        ("row:UNIQUE", "exists !=1 !=2", false),
        (r"row:LIKE:\d", r"~\d", false),
        ("@agent:LIKE:id.*", "", false),
    ] {
        let demand = constrained(constraints, &agents).unwrap();
        assert_eq!((&*describe(&demand), demand.preempt()), (expected, preempts), "{constraints}");
    }
    assert_eq!(constrained("@agent:IS:x @agent:IS:y", &agents), None);
}

#[test]
fn excludes_many_hosts_by_agent_id_up_to_limit_of_master() {
    let agents = Vec::from_iter((0..1025).map(|index| (format!("host{index}"), "")));
    let demand = constrained("hostname:UNIQUE", &agents[..1024]).unwrap();
    assert_eq!((demand.excluded_agent_ids.len(), demand.preempt()), (1024, true));
    assert!(!constrained("hostname:UNIQUE", &agents).unwrap().preempt());
}

#[test]
fn states_ports_volumes_and_accepted_roles() {
    let volume = VolumeDemand { size_mb: Scalar::from_units(100), ..VolumeDemand::default() };
    let mut demand = Demand {
        role: "eng/db".to_owned(),
        disk_mb: Scalar::from_units(10),
        ports: vec![PortDemand::Any, PortDemand::Fixed(80)],
        volumes: vec![volume],
        ..cpus(1)
    };
    let stated = message(&demand).unwrap();
    assert_eq!((stated.quantities["disk"].value, stated.quantities["ports"].value), (110.0, 2.0));
    assert_eq!((&stated.ports[..], stated.preempt()), (&[80][..], true));
    assert_eq!(stated.accepted_roles, ["eng", "*"]);

    demand.volumes[0].disk = DiskType::Mount;
    assert!(!message(&demand).unwrap().preempt());

    demand.volumes.clear();
    demand.accepted = AcceptedResources::Reserved;
    assert_eq!(message(&demand).unwrap().accepted_roles, ["eng/db", "eng"]);
    assert_eq!(message(&cpus(0)), None);
}

fn set(demands: &mut StatedDemands<u32>, waiter: u32, size: u32) {
    demands.set(START, &waiter, ROLE, Vec::from_iter(message(&cpus(size))), false);
}

/// Returns the CPUs of the demands in the next call.
fn poll(demands: &mut StatedDemands<u32>, now: Now) -> Option<Vec<u32>> {
    let list = demands.poll_call(now)?.demand?.demands;
    Some(list.iter().map(|demand| demand.quantities["cpus"].value as u32).collect())
}

#[test]
fn sends_list_only_if_master_lacks_it() {
    let mut demands = StatedDemands::default();
    set(&mut demands, 1, 4);
    set(&mut demands, 2, 4);
    assert_eq!(poll(&mut demands, START), Some(vec![4]));

    set(&mut demands, 1, 4);
    demands.remove(&2);
    assert_eq!(poll(&mut demands, START), None);

    demands.restate();
    assert_eq!(poll(&mut demands, START), Some(vec![4]));

    demands.remove(&1);
    assert_eq!(poll(&mut demands, START), Some(vec![]));
    assert_eq!(demands.poll_timeout(), None);
}

#[test]
fn demands_beyond_limit_take_turns() {
    let mut demands = StatedDemands::default();
    for waiter in 1..=40 {
        set(&mut demands, waiter, waiter);
    }
    assert_eq!(poll(&mut demands, START), Some((1..=32).collect()));
    for turn in 1..=9 {
        let later = START.advanced(Duration::from_nanos(demands.poll_timeout().unwrap()));
        let expected = (1..=40).cycle().skip(turn).take(32).collect();
        assert_eq!(poll(&mut demands, later), Some(expected));
    }
}

#[test]
fn list_limits_offers_only_while_it_describes_all_waiters() {
    let limits = |demands: &mut StatedDemands<u32>| {
        demands.poll_call(START).unwrap().demand.unwrap().limit_offers()
    };
    let demands = &mut StatedDemands::default();

    demands.set(START, &0, ROLE, Vec::new(), true);
    assert!(!limits(demands));
    demands.remove(&0);
    assert!(limits(demands));

    for waiter in 1..=33 {
        set(demands, waiter, waiter);
        assert_eq!(limits(demands), waiter <= 32);
    }
}
