//! Names, stable addresses and VIPs on the cluster network.

use mezzo_apps_core::Change;
use mezzo_proto::v1::master::NetworkSettings;
use mezzo_proto::v1::state::ClusterName;
use mezzo_types::Resources;
use serde_json::{Value, json};

use crate::cluster::ROLE;
use crate::names::refusal;
use crate::world::{World, app, id};

const DB: &str = "db.shop.mezzo.internal";

pub fn enable(world: &mut World) {
    world.scheduler.set_cluster_network(Some(NetworkSettings {
        stable_range: "10.207.0.0/29".to_owned(),
        vip_ranges: vec!["192.0.2.0/24".to_owned()],
        ..NetworkSettings::default()
    }));
}

fn running(apps: &[Value]) -> World {
    let mut world = World::new(2);
    for agent in &mut world.cluster.agents {
        agent.free += "ports:[31000-31009]".parse::<Resources>().unwrap().allocate(ROLE);
    }
    enable(&mut world);
    world.put(apps);
    world.run(5.0);
    world
}

fn on_cluster(id: &str, instances: u32) -> Value {
    app(id, instances, json!({"networks": [{"mode": "container"}]}))
}

fn with_vip(id: &str, instances: u32, vip: &str) -> Value {
    app(id, instances, json!({"portDefinitions": [{}, {"labels": {"VIP_0": vip}}]}))
}

fn record(world: &World, app: &str, name: &str) -> Option<ClusterName> {
    let records = world.scheduler.dns_records(&id(app))?;
    records.cluster_names.into_iter().find(|record| record.name == name)
}

fn tasks(world: &World, prefix: &str) -> Vec<String> {
    record(world, "/shop/db", &format!("{prefix}{DB}")).unwrap().task_ids
}

#[test]
fn peers_have_names_before_they_are_ready() {
    let mut definition = on_cluster("/shop/db", 2);
    definition["cmd"] = json!("sick");
    let mut world = running(&[definition]);
    let ids = world.ids("/shop/db");
    assert!(tasks(&world, "").is_empty());
    assert_eq!(tasks(&world, "instances.").len(), 2);
    assert_eq!(tasks(&world, "db-1."), ids[1..]);
    world.probe(&ids[0], true);
    world.run(0.0);
    assert_eq!(tasks(&world, ""), ids[..1]);
}

#[test]
fn instance_leaves_the_address_before_its_kill_and_the_address_stays() {
    let mut world = running(&[on_cluster("/shop/db", 1)]);
    world.put(&[json!({"id": "/shop/db", "instances": 0})]);
    world.run(1.9);
    assert_eq!((tasks(&world, "").len(), world.ids("/shop/db").len()), (0, 1));
    world.run(10.0);
    assert!(world.ids("/shop/db").is_empty());
    assert!(record(&world, "/shop/db", DB).unwrap().stable);
    world.change(Change::RemoveApp(id("/shop/db")));
    assert_eq!(record(&world, "/shop/db", DB), None);
}

#[test]
fn canary_gets_connections_but_not_the_name_of_its_index() {
    let mut world = running(&[on_cluster("/shop/db", 1)]);
    let old = world.ids("/shop/db");
    world.put(&[json!({"id": "/shop/db", "cmd": "v2", "mezzo": {"canary": 1}})]);
    world.run(5.0);
    assert_eq!((tasks(&world, "").len(), tasks(&world, "db-0.")), (2, old.clone()));
    world.put(&[json!({"id": "/shop/db", "networks": [{"mode": "host"}]})]);
    world.run(15.0);
    assert!(record(&world, "/shop/db", DB).unwrap().stable);
    assert_eq!(tasks(&world, ""), old);
}

#[test]
fn spare_takes_the_name_of_its_index() {
    let mut world = running(&[on_cluster("/shop/db", 2)]);
    let first = world.tasks("/shop/db", |task| task).remove(0);
    world.cluster.suspect(first.agent, true);
    world.run(5.0);
    assert_eq!(tasks(&world, "").len(), 3);
    assert_ne!(tasks(&world, "db-0."), [first.id]);
}

#[test]
fn held_app_keeps_its_address_and_serves_from_unrecorded_tasks() {
    let mut world = running(&[on_cluster("/shop/db", 1)]);
    let backup = world.records.clone();
    world.put(&[json!({"id": "/shop/db", "cmd": "v2"})]);
    world.run(20.0);
    world.restore(&backup);
    enable(&mut world);
    assert!(record(&world, "/shop/db", DB).unwrap().stable);
    world.run(5.0);
    assert_eq!(world.held(), ["/shop/db"]);
    assert!(tasks(&world, "").contains(&world.ids("/shop/db")[0]));
}

#[test]
fn app_with_a_udp_port_has_a_stable_address() {
    let mut definition = on_cluster("/shop/db", 0);
    definition["container"] = json!({"type": "MESOS", "portMappings": [{"protocol": "udp"}]});
    assert!(record(&running(&[definition]), "/shop/db", DB).unwrap().stable);
}

#[test]
fn vip_leads_to_the_host_port_or_to_the_container_port() {
    let mut green = on_cluster("/shop/green", 1);
    let mapping =
        json!({"containerPort": 8000, "hostPort": 0, "labels": {"VIP_0": "/shop/web:80"}});
    green["container"] = json!({"type": "MESOS", "portMappings": [mapping]});
    let world = running(&[with_vip("/shop/blue", 1, "/shop/web:80"), green]);
    let host_port = world.scheduler.instances(&id("/shop/blue")).next().unwrap().task.ports[1];
    for (app, port) in [("/shop/blue", host_port), ("/shop/green", 8000)] {
        let vip = record(&world, app, "shopweb.marathon.l4lb.thisdcos.directory").unwrap();
        assert_eq!((vip.ports[0].number, vip.ports[0].backends[0].port), (80, u32::from(port)));
    }
}

#[test]
fn rejects_foreign_and_unusable_vips() {
    let mut world = running(&[with_vip("/shop/db", 0, "/shop/db:5432")]);
    for (vip, reason) in [
        ("/sho/pdb:1", "belongs to another group"),
        ("8.8.8.8:53", "--vip-ranges"),
        ("/db", "must be /NAME:PORT"),
    ] {
        let refusal = refusal(&world, with_vip("/bank/db", 0, vip));
        assert!(refusal.contains(reason), "{refusal}");
    }
    assert_eq!(refusal(&world, with_vip("/bank/db", 0, "192.0.2.7:80")), "");

    world.change(Change::RemoveApp(id("/shop/db")));
    assert_eq!(refusal(&world, with_vip("/bank/db", 0, "/shop/db:5432")), "");
}

#[test]
fn tenant_cannot_take_all_addresses() {
    let world = running(&["/shop/a", "/shop/b", "/shop/c", "/shop/d"].map(|id| on_cluster(id, 0)));
    assert!(refusal(&world, on_cluster("/shop/e", 0)).contains("at most 4 stable addresses"));
    assert_eq!(refusal(&world, on_cluster("/shop/a", 1)), "");
    assert_eq!(refusal(&world, on_cluster("/bank/a", 0)), "");
}

#[test]
fn network_that_is_off_refuses_only_new_members() {
    let mut world = running(&[on_cluster("/shop/db", 0)]);
    world.scheduler.set_cluster_network(None);
    assert!(refusal(&world, on_cluster("/shop/new", 0)).contains("mezzo cluster network enable"));
    assert_eq!(refusal(&world, on_cluster("/shop/db", 1)), "");
    assert_eq!(refusal(&world, app("/cni", 0, json!({"networks": [{"name": "dcos"}]}))), "");
}

#[test]
fn plan_warns_of_changes_that_cut_off_clients() {
    let world = running(&[on_cluster("/shop/db", 0)]);
    for (update, warning) in [
        (json!({"id": "/shop/db", "networks": [{"mode": "host"}]}), "loses its stable address"),
        (json!({"id": "/shop/db", "mezzo": {"allowFrom": ["typo"]}}), "from its own role"),
    ] {
        let plan = world.scheduler.plan(world.now(), world.define(&[update])).unwrap();
        let effects = world.scheduler.effects(&plan, false);
        assert!(effects.concat().contains(warning), "{effects:?}");
    }
}

#[test]
fn aliases_are_distinct_within_a_group() {
    let with_alias = |id, alias| {
        app(id, 0, json!({"networks": [{"mode": "container"}], "mezzo": {"aliases": [alias]}}))
    };
    let mut world = running(&[with_alias("/shop/db", "sql"), with_alias("/bank/db", "sql")]);
    assert_eq!(record(&world, "/shop/db", DB).unwrap().aliases, ["sql.shop.mezzo.internal"]);
    let rivals = ["sql", "db", "db.bank"].map(|alias| with_alias("/shop/web", alias));
    for rival in rivals.into_iter().chain([on_cluster("/shop/sql", 0)]) {
        let error = world.try_change(world.define(&[rival]), false).unwrap_err();
        assert!(error.to_string().contains("alias"), "{error}");
    }
}
