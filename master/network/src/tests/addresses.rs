//! Stable addresses, their backends, and the addresses of roles.

use mezzo_proto::internal::v1::LookupRequest;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::state::{SegmentName, StablePort, TaskPort};
use mezzo_types::cluster_domain;

use super::*;

const DB: &str = "db.mezzo.internal";
const BOTH: [&str; 2] = ["0>10.0.0.2:0", "0>10.0.4.2:0"];

/// Runs the task `t1` on the agent `a`, and `t2` on `b`, behind [`DB`].
fn database() -> World {
    let mut world = World::new();
    world.join("a", 1);
    world.join("b", 2);
    world.set_task("t1", Some(Task::at("a", "10.0.0.2")));
    world.set_task("t2", Some(Task::at("b", "10.0.4.2")));
    world.publish("db", [stable(DB, &["t1", "t2"])]);
    world
}

fn vip(name: &str, task: &str, port: u32) -> ClusterName {
    let backends = vec![TaskPort { task_id: task.to_owned(), port }];
    ClusterName { ports: vec![StablePort { number: 80, backends }], ..stable(name, &[]) }
}

fn look_up(world: &World, request: LookupRequest) -> Vec<String> {
    let instances = world.network.lookup(&world.state, &world.machines, request);
    instances.into_iter().flat_map(|instance| instance.addresses).collect()
}

#[test]
fn backends_follow_tasks_and_machines_without_the_scheduler() {
    let world = &mut database();
    assert_eq!(world.backends(DB), BOTH);
    world.set_agent("a", Some(Agent::silent_on(1)));
    assert_eq!(world.backends(DB), [BOTH[1]]);
    world.set_task("t2", Some(Task::at("b", "10.0.4.2").in_state(TaskState::TaskKilling)));
    assert_eq!(world.backends(DB), [BOTH[0]], "a suspect backend is better than none");
    assert_eq!(world.role_addresses(), ["10.0.0.2", "10.0.4.2"]);
    world.set_task("t2", Some(Task::at("b", "10.0.4.2").in_state(TaskState::TaskKilled)));
    world.set_agent("a", None);
    assert!(world.backends(DB).is_empty() && world.role_addresses().is_empty());
}

#[test]
fn name_awaits_its_tasks_until_they_have_an_address_or_succeed() {
    let world = &mut database();
    let awaits_tasks = |world: &World| world.network.awaits_tasks(&world.machines, DB);

    world.set_task("t2", None);
    assert!(!awaits_tasks(world));

    world.set_task("t2", Some(Task::on_host("b").in_state(TaskState::TaskStarting)));
    assert!(awaits_tasks(world));
    world.set_task("t2", Some(Task::at("b", "10.0.4.2").in_state(TaskState::TaskStarting)));
    assert!(!awaits_tasks(world));

    world.set_task("t2", Some(Task::on_host("b").in_state(TaskState::TaskFailed)));
    assert!(awaits_tasks(world));
    world.set_task("t2", Some(Task::at("b", "10.0.4.2").in_state(TaskState::TaskFinished)));
    assert!(!awaits_tasks(world));
}

#[test]
fn new_leader_keeps_unreported_tasks_until_it_knows_better() {
    let world = &mut database();
    let before = world.heard.clone();
    world.fail_over();
    assert_eq!(world.heard, before);
    world.set_agent("a", Some(Agent::silent_on(1)));
    assert_eq!(world.backends(DB), [BOTH[1]]);
    world.set_task("t2", None);
    assert_eq!(world.role_addresses(), ["10.0.0.2"]);
}

#[test]
fn restored_leader_names_the_subnets_that_have_reported() {
    let world = &mut database();
    world.counters.restored_revision = 7;
    world.fail_over();
    assert!(world.addresses_under(mezzo_types::REPORTED_SUBNETS).is_empty());
    assert_eq!(world.entry(DB).unwrap().roles, ["shop"]);

    let request = WatchRequest { keeps_isolation: true, ..WatchRequest::default() };
    world.join_with("a", Agent::on(1), request);
    assert_eq!(world.addresses_under(mezzo_types::REPORTED_SUBNETS), ["10.0.0.0", "192.0.2.1"]);
    assert_eq!(world.memberships["a"].restored_revision, 7);
    assert!(world.details().machines[0].problem.contains("--default-policy own-role"));
}

#[test]
fn restored_leader_lists_the_host_ports_of_surviving_tasks_until_they_end() {
    const KEY: &str = "shop 192.0.2.2";
    let world = &mut database();
    world.set_task("web", Some(Task::on_host("b").with_port(80)));
    world.publish("web", [vip("web.mezzo.internal", "web", 80)]);
    assert_eq!(world.entry("web.mezzo.internal").unwrap().roles, [KEY]);
    assert!(world.addresses_under(KEY).is_empty());

    world.publish("web", []);
    world.counters.restored_revision = 7;
    world.fail_over();
    world.join("b", 2);
    world.set_task("later", Some(Task::on_host("b").with_port(81)));
    assert_eq!(world.addresses_under(KEY), [text(80)]);

    world.set_task("web", None);
    assert!(world.addresses_under(KEY).is_empty());
}

#[test]
fn address_outside_the_agents_subnet_counts_for_nothing() {
    let world = &mut database();
    world.set_task("t1", Some(Task::at("a", "10.0.4.9")));
    world.publish("vip", [vip(DB, "t1", 22)]);
    assert_eq!(world.backends(DB), [BOTH[1]]);
    assert_eq!(world.role_addresses(), ["10.0.4.2"]);
}

#[test]
fn container_port_on_a_cni_network_named_dcos_does_not_lead_to_the_host() {
    let world = &mut database();
    let mut task = Task::at("a", "192.168.0.2");
    task.networks[0].name = Some("dcos".to_owned());
    world.set_task("cni", Some(task));
    world.publish("db", [vip(DB, "cni", 22)]);
    assert!(world.backends(DB).is_empty());
}

#[test]
fn pod_keeps_its_role_until_its_last_task_ends() {
    let world = &mut database();
    world.set_task("sidecar", Some(Task::at("a", "10.0.0.2")));
    world.set_task("t1", None);
    assert_eq!(world.role_addresses().len(), 2);
    world.machines.tasks.clear();
    world.observe(&ViewChange::FrameworkCompleted { id: APPS.into(), unix_ns: 0 });
    assert!(world.role_addresses().is_empty() && world.heard.addresses.is_empty());
}

#[test]
fn apps_share_a_vip_across_networks() {
    const VIP: &str = "web.marathon.l4lb.thisdcos.directory";
    let world = &mut database();
    world.set_task("host", Some(Task::on_host("b")));
    world.publish("blue", [vip(VIP, "t1", 8080)]);
    world.publish("green", [vip(VIP, "host", 31_000), stable(VIP, &["host"])]);
    assert_eq!(world.backends(VIP), ["80>10.0.0.2:8080", "80>192.0.2.2:31000"]);
    let address = world.address(VIP);
    world.publish("blue", []);
    assert_eq!(world.backends(&address), ["80>192.0.2.2:31000"]);
}

#[test]
fn released_address_waits_for_its_name() {
    let world = &mut database();
    let address = world.address(DB);
    world.publish("db", []);
    world.fail_over();
    world.publish("web", [stable("web.mezzo.internal", &[])]);
    assert!(world.entry(&address).is_none());
    world.publish("db", [stable(DB, &[])]);
    assert_eq!(world.address(DB), address);
}

#[test]
fn framework_has_only_the_names_of_its_zone() {
    let world = &mut database();
    let own = stable("x.eve.l4lb.thisdcos.directory", &[]);
    let alias = ClusterName { aliases: vec![DB.to_owned()], ..own.clone() };
    for name in [stable("unused.mezzo.internal", &[]), stable("example.org", &[]), alias] {
        let result = world.publish_as("eve", "x", [name]);
        assert!(matches!(result, Err(StateError::ClusterName { .. })), "{result:?}");
    }

    // The framework loses the address while it has another name.
    world.publish_as("eve", "x", [own.clone()]).unwrap();
    for (name, has_address) in [("other", false), (APPS, false), ("eve", true)] {
        world.observe(&framework("eve", name));
        assert_eq!(world.entry(&own.name).is_some(), has_address, "{name}");
        assert_eq!(world.backends(DB), BOTH);
    }
}

#[test]
fn other_frameworks_leave_half_of_the_addresses_to_apps() {
    let world = &mut World::new();
    for (framework, total) in [("eve", 95), ("mallory", 119), ("trudy", 125), (APPS, 254)] {
        let domain = cluster_domain(framework);
        let names = (0..300).map(|number| stable(&format!("{number}.{domain}"), &[]));
        world.publish_as(framework, "x", names).unwrap();
        assert_eq!(world.heard.addresses.len(), total);
    }
    world.publish_as("eve", "x", []).unwrap();
    assert_eq!(world.heard.addresses.len(), 254, "waiting names should get the free addresses");
}

#[test]
fn literal_address_needs_an_allowed_range_and_stays_with_its_first_owner() {
    const VIP: &str = "198.51.100.7";
    let world = &mut database();
    world.publish("web", [vip(VIP, "t1", 1)]);
    assert!(world.entry(VIP).is_none());
    assert!(world.details().names[0].problem.contains("--vip-ranges"));

    world.update(r#"{"vip_ranges":{"ranges":["198.51.100.0/24"]}}"#).unwrap();
    world.publish_as("eve", "web", [vip(VIP, "t2", 2)]).unwrap();
    world.fail_over();
    assert_eq!(world.backends(VIP), ["80>10.0.0.2:1"]);

    world.publish("web", []);
    assert_eq!(world.backends(VIP), ["80>10.0.4.2:2"]);

    world.update(r#"{"vip_ranges":{}}"#).unwrap();
    assert!(world.entry(VIP).is_none());
}

#[test]
fn address_has_its_valid_names_within_segments() {
    let world = &mut database();
    let scoped = |name: &str| SegmentName {
        role: "shop".to_owned(),
        segment: "back".to_owned(),
        name: name.to_owned(),
    };
    let claim = |name| ClusterName {
        segment_names: vec![scoped(name)],
        ..stable("stats.mezzo.internal", &["t1"])
    };
    assert!(world.publish_as(APPS, "stats", [claim("a b")]).is_err());

    world.publish("stats", [claim("stats.example")]);
    let names = ["stats.mezzo.internal", "stats.example@back@shop"];
    assert!(world.heard.addresses.values().any(|entry| entry.names == names));
}

#[test]
fn name_without_stable_address_lists_instances_and_reaches_no_agent() {
    let world = &mut database();
    let before = world.heard.clone();
    let aliases = vec!["alias.mezzo.internal".to_owned()];
    let name = ClusterName { stable: false, aliases, ..stable("0.db.mezzo.internal", &["t1"]) };
    world.publish("peers", [name]);
    assert_eq!(world.heard, before);
    for name in ["0.db.mezzo.internal", "alias.mezzo.internal"] {
        let request = LookupRequest { cluster_name: name.to_owned(), ..LookupRequest::default() };
        assert_eq!(look_up(world, request), ["10.0.0.2"]);
    }
}

#[test]
fn mesos_name_lists_only_addresses_that_the_asking_agent_reaches() {
    let world = &mut database();
    let overlap = WatchRequest { problem: "overlap".to_owned(), ..WatchRequest::default() };
    world.join_with("broken", Agent::on(3), overlap);

    let answers = ["a", "b", "broken", "old"].map(|agent| {
        let request = LookupRequest {
            framework: APPS.to_owned(),
            name: "t1".to_owned(),
            agent_id: agent.to_owned(),
            ..LookupRequest::default()
        };
        look_up(world, request).join(" ")
    });
    assert_eq!(answers, ["fd00::2 10.0.0.2", "10.0.0.2", "192.0.2.1", "192.0.2.1"]);
}

#[test]
fn network_takes_no_room_from_the_keys_of_frameworks() {
    let world = &mut database();
    let before = world.state.bytes();
    world.set_task("t3", Some(Task::at("a", "10.0.0.3")));
    world.publish("db", [stable(DB, &["t3"; 1000])]);
    assert!(world.state.bytes() - before < 10, "only the length prefixes should grow");
}

#[test]
fn segments_survive_a_failover_and_do_not_pass_to_the_next_owner_of_an_address() {
    let world = &mut World::new();
    world.join("a", 1);
    world.set_task("db", Some(Task::at("a", "10.0.0.2").in_segments(&["back"])));
    world.set_task("shell", Some(Task::at("a", "10.0.0.3")));

    world.fail_over();
    assert_eq!(world.role_addresses(), ["10.0.0.2", "10.0.0.3"]);
    assert_eq!(world.addresses_under("shop back"), ["10.0.0.2"]);
    assert_eq!(world.addresses_under("shop "), ["10.0.0.3"]);

    world.set_task("proxy", Some(Task::at("a", "10.0.0.2").in_segments(&["front"])));
    world.set_task("db", None);
    assert_eq!(world.addresses_under("shop front"), ["10.0.0.2"]);
    assert!(world.addresses_under("shop back").is_empty());
}
