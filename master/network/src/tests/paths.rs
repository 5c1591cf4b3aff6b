//! Reports of agents about their peers.

use mezzo_proto::internal::v1::{FailingPeer, PathReport, WatchRequest};
use mezzo_proto::v1::master::BrokenPath;
use mezzo_proto::v1::master::broken_path::Fault;

use super::World;
use super::machines::Agent;

fn failing(subnets: &[&str]) -> WatchRequest {
    let peer = |subnet: &&str| FailingPeer { subnet: (*subnet).into(), fault: Fault::Mtu.into() };
    let paths = Some(PathReport { failing: subnets.iter().map(peer).collect() });
    WatchRequest { paths, ..WatchRequest::default() }
}

#[test]
fn path_is_broken_only_while_nothing_else_explains_the_fault() {
    let mut world = World::new();
    let own = world.join("a", 1);
    let peer = world.join("b", 2);
    let heard = world.heard.clone();
    let report = failing(&[&peer, &own, "10.9.0.0/22", "nonsense"]);
    let path = BrokenPath { reporter: "m1".into(), peer: "m2".into(), fault: Fault::Mtu.into() };
    world.join_with("a", Agent::on(1), report.clone());

    for (id, host, request) in [("b", 2, failing(&[])), ("a", 1, report)] {
        let explanations = [
            (Agent { is_suspect: true, ..Agent::on(host) }, request.clone()),
            (Agent::on(host), WatchRequest { problem: "firewall".into(), ..request.clone() }),
            (Agent::on(host), WatchRequest::default()),
        ];
        for (agent, explanation) in explanations {
            world.join_with(id, agent, explanation);
            assert_eq!(world.details().broken_path_count, 0);

            world.join_with(id, Agent::on(host), request.clone());
            assert_eq!(world.details().broken_paths, std::slice::from_ref(&path));
            assert_eq!(world.details().broken_path_count, 1);
        }
    }
    assert_eq!(world.heard, heard);

    world.set_agent("b", Some(Agent { is_connected: false, ..Agent::on(2) }));
    assert_eq!(world.details().broken_path_count, 0);
}
