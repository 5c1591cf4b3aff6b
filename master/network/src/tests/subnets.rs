//! Settings and subnets.

use mezzo_master_core::Refusal;

use super::*;

fn on_loopback() -> Agent {
    Agent { address: Ipv4Addr::LOCALHOST, ..Agent::on(1) }
}

fn holding(subnet: &str) -> WatchRequest {
    WatchRequest { subnet: subnet.to_owned(), ..WatchRequest::default() }
}

#[test]
fn exhausted_range_serves_a_waiting_agent_only_after_a_removal() {
    let world = &mut World::new();
    let subnets = [1, 2, 3, 4].map(|host| world.join(&format!("a{host}"), host));
    assert_eq!(subnets, ["10.0.0.0/22", "10.0.4.0/22", "10.0.8.0/22", ""]);
    world.set_agent("a2", Some(Agent::silent_on(2)));
    assert!(world.details().machines[3].problem.starts_with("all 3 subnets"));
    assert_eq!(world.heard.peers.len(), 3);
    world.set_agent("a2", None);
    assert_eq!(world.memberships["a4"].subnet, "10.0.4.0/22");
    assert_eq!(world.details().machines[2].problem, "");
}

#[test]
fn machine_keeps_its_subnet_with_a_new_address_or_agent_id() {
    let world = &mut World::new();
    let subnet = world.join("first", 1);

    world.fail_over();
    assert_eq!(world.join("second", 1), subnet);

    world.set_agent("first", None);
    assert_eq!(world.join("second", 9), subnet);
    let addresses = world.heard.peers.values().map(|peer| text(peer.address));
    assert_eq!(Vec::from_iter(addresses), ["192.0.2.9"]);

    // A released subnet goes back to its former machine.
    world.set_agent("second", None);
    assert!(world.heard.peers.is_empty());
    assert_ne!(world.join("stranger", 2), subnet);
    assert_eq!(world.join("third", 9), subnet);
}

#[test]
fn no_other_agent_takes_the_subnet_of_a_silent_agent() {
    let neighbour = (Agent { port: 5052, ..Agent::on(1) }, "");
    let namesake = (Agent { hostname: "m1".to_owned(), ..Agent::on(2) }, "");
    let liar = (Agent::on(2), "10.0.0.0/22");
    for (agent, held) in [neighbour, namesake, liar] {
        let world = &mut World::new();
        world.join("a", 1);
        world.set_agent("a", Some(Agent::silent_on(1)));
        assert_eq!(world.join_with("b", agent, holding(held)), "10.0.4.0/22");
    }
}

#[test]
fn agent_is_absent_from_its_suspicion_until_it_has_settled_again() {
    let world = &mut World::new();
    let is_absent = |world: &World| world.heard.peers.values().all(|peer| peer.absent);
    let disconnected = Agent { is_connected: false, ..Agent::on(1) };
    world.join("a", 1);

    // A quick restart or a failover is no news for the other agents.
    world.set_agent("a", Some(disconnected.clone()));
    world.fail_over();
    assert!(!is_absent(world));

    world.set_agent("a", Some(Agent::silent_on(1)));
    assert!(is_absent(world));
    world.set_agent("a", Some(disconnected.clone()));
    world.fail_over();
    world.join_with("a", Agent::on(1), WatchRequest { settling: true, ..holding("") });
    assert!(is_absent(world));
    world.join("a", 1);
    assert!(!is_absent(world));

    // A frozen agent keeps its stream.
    for is_suspect in [true, false] {
        world.set_agent("a", Some(Agent { is_suspect, ..Agent::on(1) }));
        assert_eq!(is_absent(world), is_suspect);
    }

    // A short timeout can precede the suspicion.
    world.set_agent("a", Some(Agent { is_unreachable: true, ..disconnected }));
    assert!(is_absent(world));
}

#[test]
fn one_machine_cannot_use_up_the_range() {
    let world = &mut World::with(None);
    world.update(r#"{"enable":true}"#).unwrap();
    for port in 0..20 {
        world.join_with(&port.to_string(), Agent { port, ..Agent::on(1) }, holding(""));
    }
    assert_eq!(world.heard.peers.len(), 16);
}

#[test]
fn agent_speaks_only_for_itself() {
    let world = &mut World::new();
    world.join("a", 1);
    for (agent, principal, host) in [("a", "agent", 2), ("a", "other", 1), ("b", "agent", 1)] {
        let peer = Some(Agent::on(host).address.into());
        let watcher = Watcher { agent: agent.into(), principal: Some(principal.to_owned()), peer };
        let result = world.network.report(&world.machines, &watcher, &holding(""));
        assert_eq!(result, Err(NetworkError::NotRegistered));
    }
}

#[test]
fn restore_does_not_give_later_assignments_away() {
    let world = &mut World::new();
    let backup = world.log.clone();
    let subnet = world.join("a", 1);
    world.publish("db", [stable("db.mezzo.internal", &[])]);
    let address = world.address("db.mezzo.internal");
    world.log = backup;
    world.counters.restored_revision = 1_800_000_000_000_000;
    world.fail_over();

    assert_ne!(world.join("new", 2), subnet);
    world.publish("web", [stable("web.mezzo.internal", &[])]);
    assert_ne!(world.address("web.mezzo.internal"), address);
    world.publish("db", [stable("db.mezzo.internal", &[])]);
    assert_eq!(world.address("db.mezzo.internal"), address);
    // An agent reports its tasks before its subnet.
    world.set_task("t", Some(Task::at("a", "10.0.0.2")));
    assert_eq!(world.join_with("a", Agent::on(1), holding(&subnet)), subnet);
    assert_eq!(world.role_addresses(), ["10.0.0.2"]);
}

#[test]
fn refused_settings_change_nothing() {
    let world = &mut World::with(None);
    let routes = vec!["10.200.0.0/16".to_owned()];
    world.join_with("a", Agent::on(1), WatchRequest { routes, ..holding("") });

    for (request, message) in [
        ("{}", "is off"),
        (r#"{"enable":true}"#, "route to 10.200.0.0/16 on m1"),
        (r#"{"enable":true,"range":"192.0.0.0/16"}"#, "route to 192.0.2.1/32"),
        (r#"{"enable":true,"port":53}"#, "invalid port 53"),
        (r#"{"enable":true,"vip_ranges":{"ranges":["10.0.0.0/8"]}}"#, "invalid VIP range"),
        (r#"{"enable":true,"vip_ranges":{"ranges":["169.254.169.254/32"]}}"#, "special"),
    ] {
        let error = world.update(request).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
    assert!(world.log.is_empty());

    world.update(r#"{"enable":true,"force":true}"#).unwrap();
    world.update(r#"{"isolate_roles":false}"#).expect("the range should not be checked again");
    assert_eq!(world.memberships["a"].subnet, "10.192.0.0/22");
}

#[test]
fn range_changes_only_while_unused() {
    let world = &mut World::new();
    world.join("a", 1);
    world.publish("db", [stable("db.mezzo.internal", &[])]);
    world.set_task("t", Some(Task::at("a", "10.0.0.2")));
    let request = r#"{"range":"172.30.0.0/16"}"#;
    assert_eq!(world.update(request), Err(NetworkError::InUse { tasks: 1 }));
    world.set_task("t", None);
    world.update(request).unwrap();
    assert_eq!(world.memberships["a"].subnet, "172.30.0.0/22");
    assert!(world.address("db.mezzo.internal").starts_with("172.30.2"));
    assert_eq!((world.heard.peers.len(), world.heard.addresses.len()), (1, 1));
}

#[test]
fn full_disk_stops_only_changes_of_the_settings() {
    let world = &mut World::new();
    world.state.set_shortage(Some(Refusal::unavailable("full")));
    world.update(r#"{"port":6000}"#).unwrap_err();
    world.join("a", 1);
    world.set_task("t", Some(Task::at("a", "10.0.0.2")));
    world.publish("db", [stable("db.mezzo.internal", &["t"])]);
    assert_eq!(world.backends("db.mezzo.internal"), ["0>10.0.0.2:0"]);
}

#[test]
fn new_network_isolates_roles_but_a_stored_network_keeps_its_policy() {
    let isolates = |world: &World| world.details().settings.unwrap().isolate_roles;
    assert!(isolates(&World::with(Some(Settings::local()))));

    let world = &mut World::with(None);
    world.update(r#"{"enable":true}"#).unwrap();
    assert!(isolates(world));

    // Mezzo 0.3 has stored the same record for a network whose policy was never set.
    world.update(r#"{"isolate_roles":false}"#).unwrap();
    world.fail_over();
    world.update(r#"{"enable":true,"port":5000}"#).unwrap();
    assert!(!isolates(world));
}

#[test]
fn local_network_assigns_no_subnet_and_refuses_other_machines() {
    let world = &mut World::with(Some(Settings::local()));
    assert_eq!(world.join_with("a", on_loopback(), holding("")), "");
    world.set_task("t", Some(Task::at("a", "172.16.0.2")));
    world.publish("db", [stable("db.mezzo.internal", &["t"])]);
    assert_eq!(world.backends("db.mezzo.internal"), ["0>172.16.0.2:0"]);
    assert!(world.heard.peers.is_empty() && world.memberships["a"].problem.is_empty());
    world.join("remote", 2);
    assert!(world.memberships["remote"].problem.contains("--range"));
}

#[test]
fn loopback_address_is_a_problem_once_there_is_another_machine() {
    let world = &mut World::new();
    world.join_with("a", on_loopback(), holding(""));
    assert_eq!(world.details().machines[0].problem, "");
    world.join("b", 2);
    assert!(world.details().machines[0].problem.contains("--ip"));
}

#[test]
fn tunnel_cannot_end_at_another_host() {
    let world = &mut World::new();
    world.join("a", 1);
    let peers = world.heard.peers.clone();
    let peer = Some(Agent::on(1).address.into());
    let watcher = Watcher { agent: "a".into(), principal: None, peer };

    for address in [Agent::on(2).address, Ipv4Addr::new(169, 254, 169, 254)] {
        let request = WatchRequest { address: address.to_bits(), ..WatchRequest::default() };
        world.network.report(&world.machines, &watcher, &request).unwrap();
        world.end_round();
        assert_eq!(world.heard.peers, peers);
        assert!(world.details().machines[0].problem.contains(&address.to_string()));
    }
}
