//! Agents keep the images that the cluster has built, for as long as apps need them.

use mezzo_apps_core::{Change, Command, Config, Error, ImageError, Request, Source, StoredImage};
use mezzo_apps_model::DeclaredImage;
use mezzo_apps_model::api::DeploymentState;
use mezzo_apps_model::built::{BuildTaskId, ImageLookup, ImageState, KeepImage, SourceQuery};
use mezzo_builds::BuiltImage;
use mezzo_proto::v1::ContainerInfo;
use serde_json::{Value, json};

use crate::cluster::{ClusterExt, ROLE};
use crate::image_stores::changed_agents;
use crate::images::with_image;
use crate::mounts;
use crate::projects::{release, service};
use crate::world::{Records, World, app, by_ann, id};

pub const HOUR_SECONDS: f64 = 3600.0;
const DAY_SECONDS: f64 = 24.0 * HOUR_SECONDS;
/// Size of the blob that all images share, and of each image's own blob.
const BASE_BYTES: u64 = 100;
const OWN_BYTES: u64 = 10;

pub fn cluster(agents: usize, seed: u64, config: Config) -> World {
    let mut world = World::with(0, seed, config);
    for _ in 0..agents {
        add_agent(&mut world);
    }
    world.images.survey_at(0);
    world.run(1.0);
    world
}

fn default_cluster(agents: usize) -> World {
    cluster(agents, 0, Config::default())
}

fn add_agent(world: &mut World) {
    world.cluster.add_agent();
    world.cluster.agents.last_mut().unwrap().architecture = Some("x86_64");
}

fn digest(number: usize) -> String {
    format!("sha256:{number:064x}")
}

/// Leaves a new image named `web` in a sandbox, and returns the request that keeps it.
pub fn finish_build(world: &mut World, role: &str, agent: usize) -> KeepImage {
    let number = world.images.layouts.len() + 1;
    let stored = StoredImage {
        image: BuiltImage::new(role, "web", &digest(number)).unwrap(),
        architecture: "x86_64".to_owned(),
        blobs: [(digest(0), BASE_BYTES), (digest(number), OWN_BYTES)].into(),
    };
    let task = BuildTaskId {
        agent_id: world.cluster.agents[agent].id.value.clone(),
        framework_id: "client".to_owned(),
        task_id: format!("build-{number}"),
    };
    world.images.layouts.insert(task.task_id.clone(), stored);

    let source_hash = format!("sources{number}");
    KeepImage { role: role.to_owned(), name: "web".to_owned(), source_hash, task }
}

/// Sends a request as the shell does, without waiting for its answer.
pub fn send(world: &mut World, request: &KeepImage) -> Result<(), ImageError> {
    if let Some(agents) = changed_agents(&world.cluster, &world.scheduler) {
        world.deliver(agents);
    }
    let result = world.scheduler.keep_image(world.now(), request.clone());
    world.finish_round();
    result
}

/// Repeats a request until it has an answer, as the client does.
pub fn keep(world: &mut World, request: &KeepImage) -> Result<BuiltImage, ImageError> {
    for _ in 0..100 {
        if let Some(outcome) = world.images.outcomes.remove(&request.task) {
            return outcome.map(|kept| kept.image);
        }
        send(world, request)?;
        world.run(0.5);
    }
    panic!("builds-end: {request:?}");
}

fn try_build(world: &mut World, role: &str) -> Result<BuiltImage, ImageError> {
    let request = finish_build(world, role, 0);
    let result = keep(world, &request);
    world.run(5.0);
    result
}

fn build(world: &mut World) -> BuiltImage {
    try_build(world, ROLE).unwrap()
}

pub fn web(image: &BuiltImage, instances: u32) -> Value {
    with_image(app("/web", instances, json!({})), &image.to_string())
}

/// Builds an image, and lets two instances of `/web` run it.
fn deploy(world: &mut World) -> BuiltImage {
    let image = build(world);
    world.put(&[web(&image, 2)]);
    world.run(10.0);
    image
}

fn running_images(world: &World) -> Vec<BuiltImage> {
    world.tasks("/web", |task| task.env["IMAGE"].parse().unwrap())
}

fn ask(world: &World, role: &str, source_hash: &str, app: Option<&str>) -> ImageLookup {
    let query = SourceQuery {
        role: role.to_owned(),
        name: "web".to_owned(),
        source_hash: source_hash.to_owned(),
        app: app.map(id),
    };
    world.scheduler.find_image(world.now(), &query)
}

fn lookup(world: &World, source_hash: &str) -> Option<BuiltImage> {
    ask(world, ROLE, source_hash, None).image
}

fn state(world: &World, image: &BuiltImage) -> ImageState {
    world.scheduler.kept_image(image).unwrap().state
}

fn remove(world: &mut World, image: &BuiltImage, force: bool) -> Result<(), ImageError> {
    let result = world.scheduler.remove_image(world.now(), image, force);
    if force && result.is_ok() {
        world.images.given_up.insert(image.clone());
    }
    world.finish_round();
    world.run(1.0);
    result
}

/// Destroys all copies, and waits until the scheduler has noticed that.
fn lose_all_images(world: &mut World) {
    for agent in 0..world.cluster.agents.len() {
        world.images.wipe(agent);
    }
    world.run(700.0);
}

fn refusal(world: &mut World, app: Value) -> String {
    world.try_change(world.define(&[app]), true).unwrap_err().to_string()
}

/// Returns the records of an image that no app uses yet.
pub fn records() -> Records {
    let mut world = default_cluster(2);
    build(&mut world);
    world.records.retain(|key, _| key.starts_with("image:") || key.starts_with("checked:"));
    world.records
}

#[test]
fn cluster_without_builds_gets_no_calls() {
    let mut world = default_cluster(3);
    world.fail_over();
    world.run(HOUR_SECONDS);
    assert_eq!(world.images.call_count, 0);
}

#[test]
fn build_is_found_by_its_sources_once_it_has_two_copies() {
    let mut world = default_cluster(5);
    let request = finish_build(&mut world, ROLE, 3);
    send(&mut world, &request).unwrap();
    world.run(0.5);
    assert!(world.images.outcomes.is_empty());
    assert_eq!(lookup(&world, &request.source_hash), None);

    let image = keep(&mut world, &request).unwrap();
    let found = ask(&world, ROLE, &request.source_hash, None);
    assert_eq!((found.image.as_ref(), found.builder.as_deref()), (Some(&image), Some("3")));

    world.run(5.0);
    assert_eq!(world.images.holders(&image).len(), 3);
    let foreign = ask(&world, "other", &request.source_hash, None);
    assert_eq!((foreign.image, foreign.builder), (None, None));
}

#[test]
fn app_keeps_its_image_if_its_sources_have_since_given_another_image() {
    let mut world = default_cluster(2);
    let deployed = deploy(&mut world);

    let request = finish_build(&mut world, ROLE, 0);
    let request = KeepImage { source_hash: "sources1".to_owned(), ..request };
    let rebuilt = keep(&mut world, &request).unwrap();

    assert_eq!(ask(&world, ROLE, "sources1", Some("/web")).image, Some(deployed));
    assert_eq!(ask(&world, ROLE, "sources1", Some("/new")).image, Some(rebuilt));
}

#[test]
fn single_agent_suffices_until_agents_join() {
    let mut world = default_cluster(1);
    let image = deploy(&mut world);
    assert_eq!(state(&world, &image), ImageState::Complete);

    for _ in 0..3 {
        add_agent(&mut world);
    }
    world.run(15.0);
    assert_eq!(world.images.holders(&image).len(), 3);
}

#[test]
fn copies_spread_over_domains_and_follow_the_previous_image() {
    let mut world = default_cluster(8);
    for (agent, region) in [(6, "east"), (7, "west")] {
        world.cluster.agents[agent].region = Some(region);
    }
    let image = build(&mut world);
    assert_eq!(world.images.holders(&image), [0, 6, 7]);

    let mut world = default_cluster(8);
    let [first, second] = [build(&mut world), build(&mut world)];
    assert_eq!(world.images.holders(&first), world.images.holders(&second));
}

#[test]
fn build_fails_without_a_second_copy_and_its_copies_back_off() {
    let mut world = default_cluster(3);
    world.images.full = [1, 2].into();

    let error = try_build(&mut world, ROLE).unwrap_err().to_string();
    assert!(error.contains("no second copy") && error.contains("the disk is full"), "{error}");
    assert_eq!(lookup(&world, "sources1"), None);

    let calls = world.images.call_count;
    world.run(1000.0);
    let further_calls = world.images.call_count - calls;
    assert!(further_calls < 80, "{further_calls} calls");

    world.images.full.remove(&2);
    assert!(try_build(&mut world, ROLE).is_ok());
}

#[test]
fn request_survives_a_failover_at_any_time() {
    for delay in [0.0, 0.04, 0.1, 0.5, 1.2] {
        let mut world = default_cluster(3);
        let request = finish_build(&mut world, ROLE, 0);
        send(&mut world, &request).unwrap();
        world.run(delay);

        world.fail_over();
        world.run(20.0);
        assert_eq!(world.images.all().len(), 1, "after {delay} s");

        let image = keep(&mut world, &request).unwrap();
        assert_eq!(lookup(&world, &request.source_hash), Some(image));
    }
}

#[test]
fn request_of_another_role_cannot_join_a_build() {
    let mut world = default_cluster(2);
    let request = finish_build(&mut world, ROLE, 0);
    send(&mut world, &request).unwrap();

    let foreign = KeepImage { role: "other".to_owned(), ..request };
    assert!(matches!(send(&mut world, &foreign), Err(ImageError::OtherRequest)));
}

#[test]
fn copies_leave_a_drained_agent_and_replace_an_unreachable_agent() {
    let mut world = default_cluster(5);
    let image = deploy(&mut world);

    world.cluster.set_draining(0, true);
    world.run(5.0);
    let holders = world.images.holders(&image);
    assert!(holders.len() == 3 && !holders.contains(&0), "{holders:?}");

    world.cluster.suspect(holders[0], false);
    world.run(30.0);
    assert_eq!(world.images.holders(&image), holders);
    assert_eq!(state(&world, &image), ImageState::Degraded);

    world.cluster.set_unreachable(holders[0], true);
    world.run(5.0);
    assert_eq!(world.images.holders(&image).len(), 4);
    assert_eq!(state(&world, &image), ImageState::Complete);

    world.cluster.set_unreachable(holders[0], false);
    world.run(15.0);
    assert_eq!(world.images.holders(&image).len(), 3);
}

#[test]
fn drain_learns_of_the_only_copy() {
    let mut world = default_cluster(1);
    let image = build(&mut world);
    world.cluster.set_draining(0, true);
    world.run(5.0);
    assert_eq!(world.scheduler.images_only_on(&"0".into())[0].image, image);

    add_agent(&mut world);
    world.run(15.0);
    assert!(world.scheduler.images_only_on(&"0".into()).is_empty());
}

#[test]
fn copy_error_appears_only_when_no_other_agent_helps() {
    let mut world = default_cluster(5);
    let image = build(&mut world);
    let copy_error = |world: &World| world.scheduler.kept_image(&image).unwrap().copy_error;

    world.images.full = [3].into();
    world.cluster.set_draining(0, true);
    for _ in 0..50 {
        world.run(0.1);
        assert_eq!(copy_error(&world), None);
    }
    assert_eq!(world.images.holders(&image), [1, 2, 4]);

    world.cluster.set_draining(1, true);
    world.run(5.0);
    assert_eq!(copy_error(&world).as_deref(), Some("host3: the disk is full"));
}

#[test]
fn image_stays_while_a_version_names_it() {
    let mut world = cluster(3, 0, Config { versions_max: 2, ..Config::default() });
    let images = Vec::from_iter((0..9).map(|_| deploy(&mut world)));

    // An app keeps its five previous releases, and its stable release during an update.
    assert_eq!(Vec::from_iter(world.images.all()), images[2..]);

    world.change(Change::RollBackApp(id("/web"), None));
    world.run(10.0);
    assert_eq!(running_images(&world), vec![images[7].clone(); 2]);

    world.change(Change::RemoveApp(id("/web")));
    world.run(10.0);
    assert!(world.images.all().is_empty() && world.scheduler.kept_images().next().is_none());
}

#[test]
fn image_of_a_pruned_app_stays_while_its_project_can_return() {
    let mut world = default_cluster(3);
    let image = build(&mut world);
    let worker = with_image(service("worker", "v1", &[]), &image.to_string());
    release(&mut world, &[service("web", "v0", &[]), worker]);

    release(&mut world, &[service("web", "v1", &[])]);
    assert!(world.ids("/shop/worker").is_empty() && world.images.all().contains(&image));

    for version in 2..6 {
        release(&mut world, &[service("web", &format!("v{version}"), &[])]);
    }
    assert!(world.images.all().is_empty());
}

#[test]
fn unused_image_gets_an_hour_unless_it_is_the_latest_pinned_image() {
    let mut world = default_cluster(3);
    let images = [build(&mut world), build(&mut world), build(&mut world)];
    for image in &images[..2] {
        world.scheduler.pin_image(world.now(), image).unwrap();
    }
    world.finish_round();

    world.run(HOUR_SECONDS - 100.0);
    assert_eq!(world.images.all().len(), 3);
    assert_eq!(lookup(&world, "sources3"), None, "the image would expire before its deployment");

    world.fail_over();
    world.run(200.0);
    assert_eq!(Vec::from_iter(world.images.all()), images[1..2]);
}

#[test]
fn role_at_its_limit_makes_room_by_giving_up_a_rollback() {
    let image_bytes_max = Some((BASE_BYTES + 2 * OWN_BYTES) as usize);
    let mut world = cluster(3, 0, Config { image_bytes_max, ..Config::default() });
    let [old, new] = [deploy(&mut world), deploy(&mut world)];

    for role in [ROLE, "apps/invented"] {
        let error = try_build(&mut world, role).unwrap_err().to_string();
        assert!(error.contains("`mezzo images rm --force`"), "{error}");
    }
    assert_eq!(world.images.all().len(), 2);
    assert!(try_build(&mut world, "other").is_ok());

    assert!(matches!(remove(&mut world, &new, true), Err(ImageError::InUse { .. })));
    assert!(matches!(remove(&mut world, &old, false), Err(ImageError::NeededForRollback { .. })));
    remove(&mut world, &old, true).unwrap();
    assert!(try_build(&mut world, ROLE).is_ok());
}

fn gone_versions(world: &World) -> Vec<bool> {
    let versions = world.scheduler.versions(&id("/web"));
    versions.iter().rev().map(|version| version.image_gone).collect()
}

fn give_way_everywhere(world: &mut World, count: usize) {
    for agent in 0..world.cluster.agents.len() {
        world.images.give_way(agent, count, &world.cluster);
    }
    world.run(35.0);
}

#[test]
fn images_behind_three_working_releases_give_way_oldest_first() {
    let mut world = default_cluster(3);
    let images = Vec::from_iter((0..6).map(|_| deploy(&mut world)));

    give_way_everywhere(&mut world, 1);
    assert_eq!(gone_versions(&world), [true, false, false, false, false, false]);

    give_way_everywhere(&mut world, usize::MAX);
    assert_eq!(gone_versions(&world), [true, true, true, false, false, false]);
    assert_eq!(Vec::from_iter(world.images.all()), images[3..]);
    assert_eq!(world.scheduler.kept_images().count(), 3);
}

#[test]
fn copy_that_has_given_way_returns_only_for_a_rollback() {
    let mut world = default_cluster(3);
    let images = Vec::from_iter((0..4).map(|_| deploy(&mut world)));
    let first = world.scheduler.versions(&id("/web")).last().unwrap().version;

    world.images.give_way(0, 1, &world.cluster);
    world.run(1000.0);
    assert_eq!(world.images.holders(&images[0]), [1, 2]);
    assert_eq!(state(&world, &images[0]), ImageState::Complete);

    world.change(Change::RollBackApp(id("/web"), Some(first)));
    world.run(0.2);
    give_way_everywhere(&mut world, usize::MAX);
    assert_eq!(world.images.holders(&images[0]), [0, 1, 2]);
    assert_eq!(running_images(&world), [images[0].clone(), images[0].clone()]);
}

#[test]
fn drain_does_not_copy_an_image_again_that_has_given_way() {
    let mut world = default_cluster(2);
    let images = Vec::from_iter((0..4).map(|_| deploy(&mut world)));
    world.cluster.set_draining(0, true);
    world.run(30.0);

    world.images.give_way(1, 1, &world.cluster);
    world.run(100.0);

    assert_eq!(world.images.holders(&images[0]), [0]);
    let drained = world.cluster.agents[0].id.value.as_str().into();
    assert!(world.scheduler.images_only_on(&drained).is_empty());
}

#[test]
fn replaced_build_gives_way_but_the_latest_build_stays() {
    let mut world = default_cluster(1);
    let images = Vec::from_iter((0..3).map(|_| build(&mut world)));
    world.scheduler.pin_image(world.now(), &images[0]).unwrap();
    world.finish_round();
    world.run(1.0);

    give_way_everywhere(&mut world, usize::MAX);

    assert_eq!(Vec::from_iter(world.images.all()), [images[0].clone(), images[2].clone()]);
}

#[test]
fn role_has_half_of_the_disk_and_its_old_images_make_room() {
    let mut world = default_cluster(3);
    world.images.disk_bytes = 2 * (BASE_BYTES + 5 * OWN_BYTES);
    world.images.has_role_limit = true;

    let images = Vec::from_iter((0..8).map(|_| deploy(&mut world)));

    assert_eq!(Vec::from_iter(world.images.all()), images[3..]);
    let usage = &world.scheduler.image_usages()[0];
    assert_eq!((usage.bytes, usage.expendable_bytes), (usage.bytes_max, 2 * OWN_BYTES));
}

#[test]
fn refuses_images_of_other_roles_alike_whether_or_not_they_exist() {
    let mut world = default_cluster(2);
    let existing = try_build(&mut world, "other").unwrap();
    let invented = BuiltImage::new("other", "web", &digest(99)).unwrap();

    let errors = [existing, invented]
        .map(|image| refusal(&mut world, web(&image, 1)).replace(image.digest(), ""));
    assert!(errors[0].contains("only apps of the role other"), "{errors:?}");
    assert_eq!(errors[0], errors[1]);
}

#[test]
fn refuses_unknown_and_malformed_images_also_in_volumes() {
    let mut world = default_cluster(2);
    let unknown = BuiltImage::new(ROLE, "web", &digest(99)).unwrap();
    assert!(refusal(&mut world, web(&unknown, 1)).contains("no agent keeps it"));

    let mut mounting = with_image(app("/web", 1, json!({})), "nginx");
    mounting["container"]["volumes"] =
        json!([{"containerPath": "/etc/site", "image": unknown, "mode": "RO"}]);
    assert!(refusal(&mut world, mounting).contains("no agent keeps it"));

    let tagged = with_image(app("/web", 1, json!({})), "mezzo://apps/web:1");
    assert!(refusal(&mut world, tagged).contains("write mezzo://ROLE/NAME@sha256:HEX"));
}

/// Creates an app, and returns the container of its first task.
fn launched_container(world: &mut World, app: Value) -> ContainerInfo {
    world.put(&[app]);
    loop {
        let accepts = world.calls.iter().flat_map(|call| &call.accept);
        for operation in accepts.flat_map(|accept| &accept.operations) {
            let single = operation.launch.iter().flat_map(|launch| &launch.task_infos);
            let of_pod = operation.launch_group.iter().flat_map(|pod| &pod.task_group.tasks);
            if let Some(task) = single.chain(of_pod).next() {
                return task.container.clone().unwrap();
            }
        }
        assert!(world.step(world.cluster.now_ms + 1000), "no task was launched");
    }
}

#[test]
fn inspections_and_all_kinds_of_launches_name_the_holders() {
    let mut world = default_cluster(1);
    let image = build(&mut world);
    let holders = ["host0:5051"];

    let mut inspected = web(&image, 1);
    inspected["mezzo"] = json!({"imageVolumes": {}});
    let change = world.define(&[inspected]);
    let plan = world.scheduler.plan_for(world.now(), change, &by_ann(Source::File), &|_| false);
    let (_, (asked, agents)) = plan.unwrap().image_query.pop_first().unwrap();
    assert_eq!(asked.holders, holders);
    assert_eq!(agents, ["0"]);

    let volumes = json!([{"containerPath": "/etc/site", "image": image, "mode": "RO"}]);
    let docker = json!({"type": "DOCKER", "docker": {"image": image}, "volumes": volumes});
    let container = launched_container(&mut world, app("/web", 1, json!({"container": docker})));
    assert_eq!(container.docker.unwrap().holders, holders);
    assert_eq!(container.volumes[0].image.as_ref().unwrap().holders, holders);
    world.run(5.0);

    let server = json!({
        "name": "server", "resources": {"cpus": 1, "mem": 64},
        "image": {"kind": "DOCKER", "id": image},
    });
    let container = launched_container(&mut world, json!({"id": "/pod", "containers": [server]}));
    assert_eq!(container.mesos.unwrap().image.unwrap().holders, holders);
}

#[test]
fn instances_avoid_other_architectures() {
    let mut world = default_cluster(2);
    world.cluster.agents[1].architecture = Some("aarch64");
    let image = build(&mut world);
    assert_eq!(world.images.holders(&image), [0, 1]);

    let mut spread = web(&image, 2);
    spread["constraints"] = json!([["hostname", "UNIQUE"]]);
    world.put(&[spread]);
    world.run(30.0);

    assert_eq!(world.tasks("/web", |task| task.agent), [0]);
    let mut excluded = world.cluster.demands.iter().flat_map(|demand| &demand.excluded_agent_ids);
    assert!(excluded.any(|agent| agent.value == "1"), "{:?}", world.cluster.demands);
    let explanation = world.explain("/web");
    assert!(explanation.contains("built for another architecture"), "{explanation}");
}

#[test]
fn lost_image_is_named_and_stops_neither_tasks_nor_scaling() {
    let mut world = default_cluster(3);
    let [old, new] = [deploy(&mut world), deploy(&mut world)];
    let tasks = world.ids("/web");
    lose_all_images(&mut world);

    let [lost] = world.scheduler.lost_images().try_into().unwrap();
    assert_eq!((lost.image, lost.apps), (new, [id("/web")].into()));
    assert!(world.explain("/web").contains("is lost"), "{}", world.explain("/web"));
    assert_eq!((lookup(&world, "sources2"), world.scheduler.image_usage(ROLE).bytes), (None, 0));

    let error = world.try_change(Change::RollBackApp(id("/web"), None), true).unwrap_err();
    assert!(matches!(error, Error::NoImage { image, .. } if image == old.to_string()));
    world.update("/web", json!({"instances": 3}));
    assert_eq!(world.ids("/web"), tasks);

    // The cache gives the same digest, so no release ends the launch delay.
    world.run(600.0);
    let request = finish_build(&mut world, ROLE, 0);
    let same = world.images.layouts["build-2"].clone();
    world.images.layouts.insert(request.task.task_id.clone(), same);
    let rebuilt = keep(&mut world, &request).unwrap();
    world.run(5.0);
    assert_eq!(running_images(&world), vec![rebuilt; 3]);
    assert!(world.scheduler.lost_images().is_empty());
}

/// Regression test: the new image of a database that could not start blocked its whole project.
#[test]
fn app_keeps_its_lost_image_while_the_agent_of_its_volumes_is_away() {
    let mut world = default_cluster(2);
    world.cluster.add_disk(10_000);
    let image = build(&mut world);
    let fields = json!({"container": {"docker": {"image": image}}});
    release(
        &mut world,
        &[mounts::service("db", &["data"], fields.clone()), mounts::service("web", &[], fields)],
    );

    for agent in 0..2 {
        world.cluster.set_unreachable(agent, true);
    }
    add_agent(&mut world);
    world.run(30.0);

    let found = ["/shop/db", "/shop/web"].map(|app| ask(&world, ROLE, "sources1", Some(app)).image);
    assert_eq!(found, [Some(image), None]);
}

#[test]
fn app_that_stops_first_keeps_running_if_the_image_is_lost_during_its_rollback() {
    let mut world = default_cluster(3);
    let images = [build(&mut world), build(&mut world)];
    for image in &images {
        let mut single = web(image, 1);
        single["mezzo"] = json!({"stopFirst": 1});
        world.put(&[single]);
        world.run(20.0);
    }
    let tasks = world.ids("/web");

    for agent in 0..3 {
        world.images.wipe(agent);
    }
    world.change(Change::RollBackApp(id("/web"), None));
    world.run(60.0);

    assert_eq!(world.ids("/web"), tasks);
    assert_eq!(state(&world, &images[0]), ImageState::Lost);
}

#[test]
fn app_from_a_backup_waits_for_its_next_release() {
    let mut world = default_cluster(2);
    let unknown = BuiltImage::new(ROLE, "web", &digest(99)).unwrap();
    let mut saved = web(&unknown, 1);
    saved["mezzo"] = json!({"imageVolumes": {}, "progressDeadline": 60});
    let declared = DeclaredImage {
        image: unknown.to_string(),
        paths: ["/data".to_owned()].into(),
        ports: Vec::new(),
        healthcheck: None,
    };

    let request = Request { saved_images: Some(vec![declared]), ..by_ann(Source::File) };
    let plan = world.request(world.define(&[saved]), request, false).unwrap();
    world.run(HOUR_SECONDS);

    assert_eq!((world.state(&plan), world.checker.launches()), (DeploymentState::Paused, 0));
    assert!(world.explain("/web").contains("no instance can start"), "{}", world.explain("/web"));
    assert_eq!(world.scheduler.catalog().app(&id("/web")).unwrap().mounts()[0].path, "/data");
    assert_eq!(world.scheduler.lost_images()[0].image, unknown);

    let image = build(&mut world);
    let query = world.apply(&[web(&image, 1)]).unwrap();
    assert_eq!(world.wait(&query), DeploymentState::Succeeded);
}

#[test]
fn images_on_the_agents_of_a_rebuilt_cluster_wait_a_day_for_their_apps() {
    let mut world = default_cluster(2);
    let images = [build(&mut world), build(&mut world), build(&mut world)];
    world.records.clear();
    world.fail_over();

    for (name, image) in ["/web", "/worker"].into_iter().zip(&images) {
        world.run(2.0 * HOUR_SECONDS);
        let saved = with_image(app(name, 1, json!({})), &image.to_string());
        let request = Request { saved_images: Some(Vec::new()), ..by_ann(Source::File) };
        world.request(world.define(&[saved]), request, false).unwrap();

        world.run(5.0);
        assert_eq!(world.ids(name).len(), 1, "{}", world.explain(name));
        world.fail_over();
    }

    world.run(DAY_SECONDS);
    assert_eq!(Vec::from_iter(world.images.all()), images[..2]);
}

#[test]
fn restored_masters_take_over_newer_images_and_remove_nothing_during_a_hold() {
    let mut world = default_cluster(3);
    let backup = world.records.clone();
    let [old, new] = [deploy(&mut world), deploy(&mut world)];

    world.restore(&backup);
    world.run(DAY_SECONDS + HOUR_SECONDS);
    assert_eq!(world.held(), ["/web"]);
    assert_eq!(world.scheduler.kept_images().count(), 2);
    assert!(matches!(remove(&mut world, &old, true), Err(ImageError::Recovering)));

    world.put(&[web(&new, 2)]);
    world.execute(Command::Adopt(id("/web"))).unwrap();
    world.run(30.0);
    assert_eq!(Vec::from_iter(world.images.all()), [new]);
}

#[test]
fn further_scheduler_leaves_the_images_alone() {
    let mut world = default_cluster(2);
    let image = build(&mut world);

    world.config.framework_name = "second".to_owned();
    world.restore(&Records::new());
    assert!(matches!(try_build(&mut world, ROLE), Err(ImageError::OtherScheduler)));

    world.run(2.0 * HOUR_SECONDS);
    assert_eq!(world.images.holders(&image), [0, 1]);
}
