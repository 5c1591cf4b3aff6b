//! Scalars, ports and roles.

use std::time::Duration;

use mezzo_proto::v1;
use mezzo_toolkit::PortDemand::{Any, Fixed};
use mezzo_toolkit::{AcceptedResources, Demand, OfferPool, PortRotation, Rejections};
use mezzo_types::{Now, Scalar};

use crate::{cpus, offer, phrases, pool, resources};

#[test]
fn takes_reserved_resources_first_if_accepted() {
    let offered = resources("cpus:2;cpus(db):1");
    let take =
        |accepted| Some(pool(&offered).take(&Demand { accepted, ..cpus(2) }).ok()?.resources);
    assert_eq!(take(AcceptedResources::Any), Some(resources("cpus:1;cpus(db):1")));
    assert_eq!(take(AcceptedResources::Unreserved), Some(resources("cpus:2")));
    assert_eq!(take(AcceptedResources::Reserved), None);
}

#[test]
fn rejects_other_role_and_revocable_resources() {
    let other = pool(&resources("cpus:1")).take(&Demand { role: "web".to_owned(), ..cpus(1) });
    assert_eq!(phrases(&other.unwrap_err()), ["no offer for the role web"]);
    pool(&resources("cpus:1").map(|cpus| cpus.revocable = true)).take(&cpus(1)).unwrap_err();
}

#[test]
fn picks_ports_from_31000_upward_then_downward() {
    let mut pool = pool(&resources("ports:[1024-31002]"));
    let mut take = |ports| pool.take(&Demand { ports, ..cpus(0) }).unwrap().ports;
    assert_eq!(take(vec![Any, Fixed(31000), Fixed(8080)]), [31001, 31000, 8080]);
    assert_eq!(take(vec![Any, Any]), [31002, 30999]);
}

#[test]
fn rotation_uses_all_other_ports_before_a_freed_port() {
    for (offered, unix_ns, expected) in [
        ("ports:[80-80,31000-31002]", 0, [31001, 31002, 31000, 31001]),
        ("ports:[80-80,31000-31002]", 1000, [31002, 31000, 31001, 31002]),
        ("ports:[80-80,31899-32001]", 0, [31900, 32001, 31899, 31900]),
        ("ports:[80-80,31898-32000]", 4000, [31900, 31898, 31899, 31900]),
        ("ports:[80-80,5000-5002,31998-32000]", 0, [31999, 32000, 31998, 31999]),
        ("ports:[80-80,5000-5002]", 0, [5002, 5001, 5000, 5002]),
    ] {
        let mut rotation = PortRotation::default();
        for port in expected {
            let mut pool = pool(&resources(offered));
            rotation.resume(&mut pool, Now { unix_ns, ..Now::default() });
            let demand = Demand { ports: vec![Any, Fixed(80)], ..cpus(0) };
            assert_eq!(pool.take(&demand).unwrap().ports, [port, 80]);
            rotation.record(&pool);
        }
    }
}

#[test]
fn reports_all_shortages_and_takes_nothing() {
    let offered = resources("cpus:1.5;mem:64;ports:[31000-31000]");
    let mut pool = pool(&offered);
    let demand =
        Demand { mem_mb: Scalar::from_units(128), ports: vec![Fixed(80), Any, Any], ..cpus(4) };
    let expected = [
        "not enough cpus (needs 4, offered 1.5)",
        "not enough mem (needs 128 MiB, offered 64 MiB)",
        "port 80 is not offered",
        "not enough ports (needs 3, offered 1)",
    ];
    assert_eq!(phrases(&pool.take(&demand).unwrap_err()), expected);
    assert_eq!(*pool.remaining(), offered);
}

#[test]
fn summarizes_latest_rejection_of_each_agent() {
    let mut rejections = Rejections::default();
    assert_eq!(rejections.summary(), None);
    for (host, offered) in [("a", "cpus:3"), ("a", "cpus:1"), ("b", "cpus:2"), ("c", "cpus:4")] {
        let mut pool = OfferPool::new(&offer(host, &resources(offered), ""));
        let mismatches = pool.take(&Demand { ports: vec![Fixed(80)], ..cpus(4) }).unwrap_err();
        rejections.record(pool.agent(), mismatches);
    }
    assert_eq!(
        rejections.summary().unwrap(),
        "port 80 is not offered on 3 of 3 agents; not enough cpus on 2 of 3 agents (needs 4, offered at most 2)"
    );
}

#[test]
fn avoids_agent_shortly_before_and_during_maintenance() {
    let unavailability = Some(v1::Unavailability {
        start: v1::TimeInfo { nanoseconds: 100 },
        duration: Some(v1::DurationInfo { nanoseconds: 50 }),
    });
    let pool = OfferPool::new(&v1::Offer { unavailability, ..v1::Offer::default() });
    let avoids = |unix_ns| {
        pool.check_maintenance(Now { mono_ns: 0, unix_ns }, Duration::from_nanos(10)).is_some()
    };
    assert_eq!([89, 90, 149, 150].map(avoids), [false, true, true, false]);
}
