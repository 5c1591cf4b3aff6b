//! Compose services of Mezzo 0.2, whose volumes pass to their project.

use mezzo_apps_core::{Change, Command, InstanceId, OperationRequest, Source};
use mezzo_apps_model::backup::{Direction, StartTransfer};
use serde_json::{Value, json};

use crate::mounts::{dry_run, service, with_apps};
use crate::projects::{file, release};
use crate::world::{Records, World, by_ann, id};

const DB: &str = "/shop/db";

/// Returns the service `db` as 0.2 has translated it.
fn old_service(fields: Value) -> [Value; 1] {
    let mut app = service("db", &[], fields);
    app["mezzo"]["imageVolumes"] = Value::Null;
    app["container"]["volumes"] = json!([
        {"containerPath": "data", "persistent": {"size": 2048}},
        {"containerPath": "/data", "hostPath": "data/_data"},
    ]);
    [app]
}

fn new_service(fields: Value) -> [Value; 1] {
    [service("db", &["data"], fields)]
}

/// Returns the volumes that the tasks hold, in the form of [`World::views`].
fn held_volumes(world: &World) -> Vec<(usize, Vec<String>)> {
    world.volumes(DB).into_iter().map(|(agent, volume)| (agent, vec![volume])).collect()
}

fn restart(world: &mut World) {
    world.change(Change::Restart(vec![id(DB)]));
    world.run(60.0);
}

/// Runs a service of 0.2 whose only data is in its image's `VOLUME`.
fn with_image_volume(instances: u32) -> World {
    let fields = json!({"instances": instances, "mezzo": {"imageVolumes": null}});
    let mut world = with_apps(&[service("db", &[], fields)]);
    world.registry.volumes = vec!["/log".to_owned()];
    world
}

fn transfer_refusal(world: &World, direction: Direction, name: &str, stop: bool) -> Option<String> {
    let request =
        StartTransfer { direction, name: name.to_owned(), stop, ..StartTransfer::default() };
    let plan = world.scheduler.plan_operations(OperationRequest::Transfer(id("/shop"), request));
    plan.err().map(|error| error.to_string())
}

/// Returns the records of a service whose task has outlasted the carry-over.
pub fn records() -> Records {
    let mut world = with_apps(&[]);
    world.put(&old_service(json!({"id": "/carried/db"})));
    world.run(5.0);

    world.registry.volumes = vec!["/log".to_owned()];
    let settings = json!({"imageVolumes": {"temporary": ["/cache"]}});
    world.put(&new_service(json!({"id": "/carried/db", "mezzo": settings})));
    let file = json!({"path": "a", "content": "AA==", "base64": true, "mode": "0644"});
    let mount = json!({
        "name": "data", "path": "/data", "subpath": "a", "readOnly": true, "noCopy": true, "size": 2048,
        "external": true, "delivery": {"files": [file], "sentAt": "2027-01-01T00:00:00Z"},
    });
    let reader = json!({"id": "/carried/reader", "instances": 0, "mezzo": {"volumes": [mount]}});
    world.put(&new_service(reader));
    world.run(5.0);

    world.records.retain(|key, _| key.contains("carried"));
    world.records
}

#[test]
fn task_keeps_running_and_its_successor_gets_the_same_volume() {
    // The agent has no room for a second instance.
    let size = json!({"cpus": 12});
    let mut world = with_apps(&old_service(size.clone()));
    let tasks = world.ids(DB);
    let volumes = held_volumes(&world);
    assert_eq!(dry_run(&world, &new_service(size.clone())), "kept volumes of /shop: data");

    world.registry.volumes = vec!["/log".to_owned()];
    for _ in 0..2 {
        release(&mut world, &new_service(size.clone()));
        world.fail_over();
        world.run(5.0);
        assert_eq!(world.ids(DB), tasks);
    }

    restart(&mut world);
    let (agent, views) = &world.views(DB)[0];
    assert_eq!((*agent, &views[..1]), (volumes[0].0, &volumes[0].1[..]));
    assert_eq!(views.len(), 2);
    let reserved = world.cluster.total(*agent).filter(|part| part.reservation_role().is_some());
    assert_eq!(reserved.cpus().to_f64(), 12.0);
}

#[test]
fn rollback_to_an_old_definition_mounts_the_same_volume() {
    let mut world = with_apps(&old_service(json!({})));
    let volumes = held_volumes(&world);
    release(&mut world, &new_service(json!({"cmd": "v2"})));
    assert_eq!(world.views(DB), volumes);

    world.change(Change::RollBackApp(id(DB), None));
    world.run(60.0);
    assert_eq!((world.commands(DB), world.views(DB)), (vec!["v1".to_owned()], volumes));
}

#[test]
fn replicas_keep_their_own_volumes_and_the_running_replica_comes_first() {
    let mut world = with_apps(&old_service(json!({"instances": 2})));
    let mut volumes = held_volumes(&world);
    volumes.reverse();
    let first = InstanceId::parse(&world.ids(DB)[0]).unwrap();
    world.change(Change::KillAndScale(vec![first]));
    world.run(30.0);

    for count in [1, 0, 2] {
        release(&mut world, &new_service(json!({"instances": count})));
    }
    assert_eq!(world.views(DB), volumes);
}

#[test]
fn renamed_service_gets_the_volume_of_a_running_or_pruned_service() {
    for was_pruned in [false, true] {
        let mut world = with_apps(&old_service(json!({})));
        let volumes = held_volumes(&world);
        if was_pruned {
            release(&mut world, &[service("web", &[], json!({"instances": 0}))]);
        }

        release(&mut world, &[service("postgres", &["data"], json!({}))]);
        assert_eq!(world.views("/shop/postgres"), volumes);
        assert_eq!(world.peak_tasks, 1);
    }
}

#[test]
fn neither_wipe_nor_removal_deletes_a_carried_volume() {
    let mut world = with_apps(&old_service(json!({})));
    let volumes = held_volumes(&world);
    release(&mut world, &new_service(json!({})));

    world.kill(&world.ids(DB)[0], true).unwrap();
    world.change(Change::RemoveApp(id(DB)));
    world.run(60.0);
    assert!(world.execute(Command::DeleteKeptVolumes(id(DB))).is_err());

    release(&mut world, &new_service(json!({})));
    assert_eq!(world.views(DB), volumes);
}

#[test]
fn volume_is_carried_over_again_after_the_restore_of_an_earlier_backup() {
    let mut world = with_apps(&old_service(json!({})));
    let backup = world.records.clone();
    let volumes = held_volumes(&world);
    release(&mut world, &new_service(json!({"cmd": "v2"})));

    world.restore(&backup);
    world.run(60.0);
    release(&mut world, &new_service(json!({"cmd": "v2"})));
    world.execute(Command::Adopt(id(DB))).unwrap();
    restart(&mut world);
    assert_eq!(world.views(DB), volumes);
    assert_eq!(world.cluster.volumes().len(), 1);
}

#[test]
fn service_waits_for_an_old_volume_that_appears_after_its_file() {
    let mut world = with_apps(&[]);
    let backup = world.records.clone();
    release(&mut world, &old_service(json!({})));
    let volumes = held_volumes(&world);
    release(&mut world, &new_service(json!({"instances": 0})));

    world.cluster.set_unreachable(volumes[0].0, true);
    world.restore(&backup);
    world.run(60.0);
    release(&mut world, &new_service(json!({})));
    world.cluster.set_unreachable(volumes[0].0, false);
    world.run(120.0);
    assert_eq!(world.cluster.volumes().len(), 1);
    assert!(world.explain(DB).contains("apply the Compose file again"), "{}", world.explain(DB));

    let plan = world.plan(file(&world, &new_service(json!({}))), by_ann(Source::File)).unwrap();
    assert!(!plan.is_empty());
    release(&mut world, &new_service(json!({})));
    assert_eq!(world.views(DB), volumes);
}

#[test]
fn old_volumes_that_appear_one_by_one_get_separate_indexes() {
    let replicas = || json!({"instances": 2, "constraints": [["hostname", "UNIQUE"]]});
    let mut world = with_apps(&[]);
    let backup = world.records.clone();
    release(&mut world, &old_service(replicas()));
    let volumes = held_volumes(&world);
    release(&mut world, &new_service(json!({"instances": 0})));

    let mut file = new_service(replicas());
    file[0]["mezzo"]["volumes"][0]["perReplica"] = json!(true);
    world.cluster.set_unreachable(volumes[1].0, true);
    world.restore(&backup);
    world.run(60.0);
    release(&mut world, &file);

    world.cluster.set_unreachable(volumes[1].0, false);
    world.run(120.0);
    release(&mut world, &file);
    assert_eq!(world.views(DB), volumes);
}

#[test]
fn task_with_a_high_index_keeps_running_when_its_image_gets_a_volume() {
    let mut world = with_image_volume(2);
    world.change(Change::KillAndScale(vec![InstanceId::parse(&world.ids(DB)[0]).unwrap()]));
    world.run(30.0);
    let tasks = world.ids(DB);

    release(&mut world, &[service("db", &[], json!({}))]);
    assert_eq!(world.ids(DB), tasks);

    restart(&mut world);
    assert_eq!(world.tasks(DB, |task| (task.index, task.views.len())), [(0, 1)]);
}

#[test]
fn image_volume_stays_mounted_after_a_rollback_of_the_first_deployment() {
    let mut world = with_image_volume(1);
    let plan = world.put(&[service("db", &[], json!({"mem": 999_999}))]);
    world.change(Change::RollBack(plan.id));
    world.run(30.0);
    restart(&mut world);
    let views = world.views(DB);
    assert_eq!(views[0].1.len(), 1);

    world.update(DB, json!({"cmd": "v2"}));
    assert_eq!(world.views(DB), views);
}

#[test]
fn transfer_is_refused_until_the_volume_belongs_to_the_project() {
    let mut world = with_apps(&old_service(json!({})));
    for direction in [Direction::Import, Direction::Export] {
        let refusal = transfer_refusal(&world, direction, "data", false).unwrap();
        assert!(refusal.contains("apply its Compose file"), "{refusal}");
    }

    release(&mut world, &new_service(json!({})));
    assert_eq!(transfer_refusal(&world, Direction::Export, "data", true), None);
}

#[test]
fn export_does_not_stop_a_task_that_has_the_only_copy() {
    let mut world = with_image_volume(1);
    release(&mut world, &[service("db", &[], json!({}))]);
    let refusal = transfer_refusal(&world, Direction::Export, "db:/log", true).unwrap();
    assert!(refusal.contains("`mezzo app exec /shop/db`"), "{refusal}");
    assert_eq!(transfer_refusal(&world, Direction::Import, "db:/log", true), None);

    restart(&mut world);
    assert_eq!(transfer_refusal(&world, Direction::Export, "db:/log", true), None);
}

#[test]
fn replacing_a_task_with_files_in_an_anonymous_volume_needs_a_confirmation() {
    let mut world = with_image_volume(1);
    let changed = [service("db", &[], json!({"cmd": "v2"}))];
    let error = world.apply(&changed).unwrap_err().to_string();
    assert!(
        error.contains("=dataLoss") && error.contains("lose their files at db:/log"),
        "{error}"
    );

    release(&mut world, &changed);
    assert_eq!(world.commands(DB), ["v2"]);
}
