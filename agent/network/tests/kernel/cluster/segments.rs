//! Filters by segment, and internal containers.

use std::io::ErrorKind;
use std::net::TcpListener;

use mezzo_agent_network::Protocol::{Tcp, Udp};
use mezzo_agent_network::{Config, Request};

use super::{Pair, assert_denied, member};
use crate::fixture::{Machine, bridge, dual_stack};
use crate::node::ip;

test_on_both_paths!(
    segment_admits_its_containers_and_those_without_a_segment,
    internal_container_connects_only_within_the_cluster_network,
);

fn in_segment(role: &str, segment: &str) -> Request {
    let mut request = member(role, &[&format!("{role} {segment}"), &format!("{role} ")], &[]);
    request.networks[0].cluster.as_mut().unwrap().segments = vec![segment.to_owned()];
    request
}

fn segment_admits_its_containers_and_those_without_a_segment(machine: &Machine) {
    let Pair { near, far, .. } = Pair::start(machine, Config::default());
    let db = near.attach("db", in_segment("shop", "back"));
    let [web, proxy, foreign, shell] = [
        ("web", in_segment("shop", "back")),
        ("proxy", in_segment("shop", "front")),
        ("foreign", in_segment("blog", "back")),
        ("shell", member("shop", &[], &[])),
    ]
    .map(|(id, request)| [&near, &far].map(|agent| agent.attach(id, request.clone())));

    near.set_role("shop back", [web[1].ip()]);
    near.set_role("shop ", [shell[1].ip()]);
    far.set_role("shop back", [db.ip()]);

    for client in web.iter().chain(&shell) {
        for protocol in [Tcp, Udp] {
            client.reach(protocol, (db.ip(), 80), &db);
        }
    }
    for client in proxy.iter().chain(&foreign) {
        assert_denied(client, db.ip(), &db);
    }
}

fn internal_container_connects_only_within_the_cluster_network(machine: &Machine) {
    let Pair { near, far, remote } = Pair::start(machine, dual_stack());
    remote.sh("ip link set lo up");
    let mut request = member("shop", &[], &[8000]);
    request.networks[0].cluster.as_mut().unwrap().is_internal = true;
    let db = near.attach("db", request);
    let peers = [&near, &far].map(|agent| agent.attach("peer", member("shop", &[], &[])));
    let bridged = near.attach("bridged", bridge(&[8001]));

    let check = || {
        for protocol in [Tcp, Udp] {
            for peer in &peers {
                db.reach(protocol, (peer.ip(), 80), peer);
            }
            for address in ["192.0.2.1", "2001:db8::1"] {
                remote.reach(protocol, (ip(address), 8000), &db);
            }
        }

        for address in ["192.0.2.2", "2001:db8::2"] {
            assert_denied(&db, ip(address), &remote);
        }
        assert_denied(&db, db.gateway(), &machine.host);
        assert_denied(&db, bridged.ip(), &bridged);

        let _listener = bridged.run(|| TcpListener::bind("0.0.0.0:80")).unwrap();
        let outcome = db.connect((ip("192.0.2.1"), 8001));
        assert_eq!(outcome.unwrap_err().kind(), ErrorKind::ConnectionRefused);
    };

    check();
    machine.host.sh("nft flush ruleset");
    check();

    drop(near);
    let _near = machine.start("near", dual_stack(), &["db", "peer", "bridged"]);
    check();
}
