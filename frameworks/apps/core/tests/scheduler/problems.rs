//! Agents with a broken network or a full disk.

use mezzo_types::ProblemKind;
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::world::{World, app, job, resident};

fn bridge() -> ProblemKind {
    ProblemKind::Network("bridge".to_owned())
}

fn bridged(mut app: Value) -> Value {
    app["networks"] = json!([{"mode": "container/bridge"}]);
    app["container"]["type"] = json!("MESOS");
    app["container"]["portMappings"] = json!([]);
    app.as_object_mut().unwrap().remove("portDefinitions");
    app
}

fn on_every_agent() -> Value {
    app("/node", 1, json!({"mezzo": {"instances": "every"}}))
}

#[test]
fn broken_network_gets_no_new_instance_until_its_repair() {
    let endless = job(json!({}), "endless");
    for waiting in [app("/web", 1, json!({})), resident("/db", 1), on_every_agent(), endless] {
        let name = waiting["id"].as_str().unwrap();
        let mut world = World::running(1, &[bridged(app("/old", 1, json!({})))]);
        let old = world.ids("/old");

        world.cluster.set_problem(0, bridge(), Some("allow forwarding"));
        world.run(1.0);
        world.put(&[bridged(waiting.clone()), app("/host", 1, json!({}))]);
        world.fail_over();
        world.run(5.0);
        assert_eq!((world.ids("/old"), world.ids("/host").len()), (old, 1));
        assert_eq!(
            world.explain(name),
            "1 instance cannot start: the network 'bridge' is broken on 1 agent (allow forwarding)"
        );
        assert_eq!(world.cluster.demands[0].excluded_agent_ids.len(), 1);

        world.cluster.set_problem(0, bridge(), None);
        world.run(1.0);
        assert_eq!(world.ids(name).len(), 1, "{name}");
    }
}

#[test]
fn update_stops_bound_instance_only_if_its_agent_would_start_it_again() {
    let mut world = World::running(1, &[resident("/db", 1), on_every_agent()].map(bridged));
    world.cluster.set_problem(0, bridge(), Some("allow forwarding"));
    world.cluster.set_problem(0, ProblemKind::Disk, Some("free some space"));
    world.run(1.0);
    world.put(&["/db", "/node"].map(|name| json!({"id": name, "cmd": "v2"})));
    world.run(10.0);
    assert_eq!([world.commands("/db"), world.commands("/node")], [["v2"], ["v1"]]);
    assert!(world.explain("/node").ends_with("host0: the disk is nearly full (free some space)"));

    world.cluster.set_problem(0, ProblemKind::Disk, None);
    world.run(10.0);
    assert_eq!(world.commands("/node"), ["v2"]);
}

#[test]
fn update_stops_instance_on_full_disk_only_for_another_agent() {
    let strategy = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
    let apps = [app("/web", 1, json!({})), app("/port", 1, json!({"upgradeStrategy": strategy}))];
    let mut world = World::running(1, &apps);
    world.cluster.set_problem(0, ProblemKind::Disk, Some("free some space"));
    world.run(1.0);
    world.put(&["/web", "/port"].map(|name| json!({"id": name, "cmd": "v2"})));
    world.run(10.0);
    assert_eq!([world.commands("/web"), world.commands("/port")], [["v1"], ["v1"]]);
    assert!(world.explain("/port").contains("instance 0 keeps running"));

    world.cluster.add_agent();
    world.run(10.0);
    assert_eq!(world.tasks("/port", |task| task.agent), [1]);
}

#[test]
fn bound_instance_without_volumes_waits_for_disk_space() {
    let mut world = World::running(1, &[on_every_agent()]);
    world.cluster.set_problem(0, ProblemKind::Disk, Some("free some space"));
    world.kill(&world.ids("/node")[0], false).unwrap();
    world.run(10.0);
    assert!(world.explain("/node").contains("cannot start: the disk is nearly full"));
    assert!(world.cluster.demands.iter().all(|demand| demand.agent_id.is_none()));
    world.cluster.set_problem(0, ProblemKind::Disk, None);
    world.run(1.0);
    assert_eq!(world.ids("/node").len(), 1);
}

#[test]
fn agent_that_is_short_of_memory_is_the_last_choice() {
    let mut world = World::new(2);
    world.cluster.set_problem(0, ProblemKind::Memory, Some("reserve more"));
    world.run(1.0);
    world.put(&[app("/web", 2, json!({}))]);
    world.run(10.0);
    assert_eq!(world.tasks("/web", |task| task.agent), [1, 1]);

    world.cluster.set_problem(1, ProblemKind::Memory, Some("reserve more"));
    world.run(1.0);
    world.put(&[app("/late", 1, json!({}))]);
    world.run(10.0);
    assert_eq!(world.ids("/late").len(), 1);
}
