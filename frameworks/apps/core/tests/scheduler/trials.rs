//! The trial that precedes the release of a Compose file.

use mezzo_apps_core::{Plan, Request, Source};
use mezzo_apps_model::api::DeploymentState;
use mezzo_proto::v1;
use mezzo_proto::v1::r_limit_info::{RLimit, r_limit};
use mezzo_types::ProblemKind;
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::mounts::service;
use crate::projects::{file, migration, release};
use crate::simulation::chosen_seed;
use crate::world::{World, by_ann};

const SEEDS: u64 = 18;

/// Returns a cluster whose agents have 16 CPUs and 8192 MiB each.
fn cluster(agents: usize, seed: u64) -> World {
    let mut world = World::with(agents, seed, Default::default());
    world.cluster.add_disk(10_000);
    world.cluster.add_ports();

    let files =
        RLimit { r#type: Some(r_limit::Type::RlmtNofile as i32), hard: Some(1000), soft: None };
    for agent in &mut world.cluster.agents {
        agent.container_policy = Some(v1::ContainerPolicy {
            hard_limits: vec![files],
            max_id: Some(99_999),
            ..Default::default()
        });
    }
    world
}

fn running(agents: usize, apps: &[Value]) -> World {
    let mut world = cluster(agents, 0);
    release(&mut world, apps);
    world
}

fn try_out(world: &World, apps: &[Value], force: bool) -> Result<Plan, String> {
    let request = Request { must_start: true, ..by_ann(Source::File) };
    let mut plan = world.plan(file(world, apps), request).map_err(|error| error.to_string())?;

    let listing = world.listing();
    let outcome = world.scheduler.try_out(&mut plan, &listing, force, &|_| true);
    outcome.map(|()| plan).map_err(|error| error.to_string())
}

#[track_caller]
fn assert_passes(world: &World, apps: &[Value]) {
    assert_eq!(try_out(world, apps, false).unwrap().warnings, [""; 0]);
}

/// Checks that only `--force` accepts the apps, and that it then warns.
#[track_caller]
fn assert_waits(world: &World, apps: &[Value], cause: &str) {
    let error = try_out(world, apps, false).unwrap_err();
    assert!(error.contains(cause) && error.ends_with("--force accepts the wait"), "{error}");
    assert!(try_out(world, apps, true).unwrap().warnings[0].contains("would wait"));
}

fn web(fields: Value) -> Value {
    service("web", &[], fields)
}

fn with_parameter(key: &str, value: &str) -> Value {
    json!({"container": {"docker": {"parameters": [{"key": key, "value": value}]}}})
}

fn with_port(port: u16, instances: u32) -> Value {
    json!({"instances": instances, "portDefinitions": [{"port": port}], "requirePorts": true})
}

fn with_host_path(path: &str) -> Value {
    json!({"container": {"volumes": [{"containerPath": "/a", "hostPath": path, "mode": "RO"}]}})
}

fn strategy(stops_first: bool) -> Value {
    let over_capacity = u32::from(!stops_first);
    json!({"minimumHealthCapacity": over_capacity, "maximumOverCapacity": over_capacity})
}

#[test]
fn force_accepts_nothing_that_no_agent_can_run() {
    let mut world = cluster(2, 0);
    world.cluster.agents[0].allowed_host_path = Some("/proc");
    for (fields, field, cause) in [
        (with_host_path("/run/data"), "/container/volumes", "the host path /run/data is not"),
        (with_host_path("/proc"), "/container/volumes", "/proc"),
        (with_port(10_000, 1), "/container/portMappings", "port 10000 is not offered; choose"),
        (
            json!({"constraints": [["@name", "IS", "a9"]]}),
            "/constraints",
            "@name:IS:a9 is not met;",
        ),
        (json!({"mem": 9000}), "/mem", "not enough mem (needs 9000 MiB, offered 8192 MiB)"),
        (json!({"gpus": 1}), "/gpus", "not enough gpus"),
        (with_parameter("privileged", "true"), "(privileged)", "--allow-privileged"),
        (with_parameter("pid", "host"), "(pid)", "the host's PID namespace"),
        (with_parameter("ulimit", "nofile=1001"), "(ulimit)", "nofile may be at most 1000"),
        (with_parameter("device", "/dev/fuse"), "(device)", "--allowed-devices"),
        (with_parameter("security-opt", "seccomp=a"), "(security-opt)", "profile a is not"),
        (with_parameter("user", "1:100000"), "(user)", "id 100000 is above 99999"),
    ] {
        for volumes in [&[][..], &["data"]] {
            let error = try_out(&world, &[service("web", volumes, fields.clone())], true);
            let error = error.unwrap_err();
            assert!(error.starts_with("/(/shop/web)/") && error.contains(cause), "{error}");
            assert!(error.contains(&format!("{field}: cannot start on any agent: ")), "{error}");
        }
    }

    assert_passes(&world, &[web(with_parameter("ulimit", "nofile=1000"))]);
    assert_passes(&world, &[web(with_parameter("device", "/dev/urandom"))]);
}

#[test]
fn reports_each_missing_image_and_secret_for_its_app() {
    let mut world = cluster(1, 0);
    let image = json!({"container": {"docker": {"image": "missing"}}});
    let error = try_out(&world, &[web(image.clone()), service("db", &[], image)], true);
    let error = error.unwrap_err();
    assert_eq!(error.matches(")/container/docker/image: cannot get the image").count(), 2);

    world.secrets.agents_may_resolve = false;
    let secret = json!({"secrets": {"key": {"source": "key"}}, "env": {"KEY": {"secret": "key"}}});
    let error = try_out(&world, &[web(secret)], true).unwrap_err();
    assert!(error.starts_with("/(/shop/web)/secrets: cannot start"), "{error}");
}

#[test]
fn launch_takes_the_agent_that_the_trial_has_found() {
    let name = |operator, name| json!({"constraints": [["@name", operator, name]]});
    for fields in [
        name("IS", "A1"),
        name("IS", "a1.example.org"),
        name("IS", "host1"),
        name("UNLIKE", "host[02]"),
        json!({"constraints": [["@arch", "IS", "aarch64"]]}),
        with_parameter("device", "/dev/fuse"),
    ] {
        let mut world = cluster(3, 0);
        let agent = &mut world.cluster.agents[1];
        agent.machine_name = Some("a1.example.org");
        agent.architecture = Some("aarch64");
        agent.container_policy.as_mut().unwrap().devices.push("/dev/fuse".to_owned());

        let mut app = web(fields);
        app["instances"] = 3.into();
        assert_passes(&world, &[app.clone()]);
        release(&mut world, &[app]);
        assert_eq!(world.tasks("/shop/web", |task| task.agent), [1, 1, 1]);
    }
}

#[test]
fn services_share_the_room_and_a_set_needs_one_agent() {
    let world = cluster(2, 0);
    let large = |name, volumes: &[&str]| service(name, volumes, json!({"mem": 5000}));
    assert_passes(&world, &[large("a", &["a"]), large("b", &[])]);
    assert_waits(&world, &[large("a", &["a"]), large("b", &[]), large("c", &[])], "enough mem");
    assert_waits(&world, &[web(with_port(31_000, 3))], "port 31000 is not offered");
    assert_waits(
        &world,
        &[web(json!({"instances": 3, "constraints": [["hostname", "MAX_PER", "1"]]}))],
        "MAX_PER",
    );

    let error = try_out(&world, &[large("a", &["a"]), large("b", &["a"])], true).unwrap_err();
    assert!(error.contains("(needs 10000 MiB, offered 8192 MiB), together with"), "{error}");
}

#[test]
fn update_on_a_full_cluster_counts_what_its_instances_free() {
    let apps = |command: &str, db_mb: u32, web_mb: u32, stops_first| {
        let mut fields = with_port(31_000, 1);
        fields["cmd"] = command.into();
        fields["mem"] = db_mb.into();
        let strategy = strategy(stops_first);
        let web = web(json!({"cmd": command, "mem": web_mb, "upgradeStrategy": strategy}));
        [service("db", &["data"], fields), web]
    };
    let mut world = running(1, &apps("v1", 4096, 4096, true));

    // A new leader does not know yet which part of a room is reserved.
    world.fail_over();
    assert_passes(&world, &apps("v2", 4096, 4096, true));
    world.run(10.0);

    assert_passes(&world, &apps("v2", 5000, 3000, true));
    assert_waits(&world, &apps("v2", 5000, 4096, true), "on host0, which has its volumes");
    assert_waits(&world, &apps("v2", 4096, 64, false), "to start beside its old instance");
}

#[test]
fn quota_counts_only_the_growth() {
    let apps = |command: &str, instances: u32| {
        [web(json!({"cmd": command, "instances": instances, "upgradeStrategy": strategy(true)}))]
    };
    let mut world = running(1, &apps("v1", 2));
    world.cluster.cpu_limit = Some(2.0);
    assert_passes(&world, &apps("v2", 2));
    assert_waits(&world, &apps("v1", 3), "the quota limit for cpus of the role 'apps'");

    let mut plan = world.plan(file(&world, &apps("v1", 3)), by_ann(Source::File)).unwrap();
    let listing = world.listing();
    let error = world.scheduler.try_out(&mut plan, &listing, false, &|_| false).unwrap_err();
    assert!(error.to_string().contains("would wait: a quota limit for cpus leaves"), "{error}");
}

#[test]
fn unchanged_project_applies_without_its_agent() {
    let apps = |command: &str| [service("db", &["data"], json!({"cmd": command, "mem": 8192}))];
    let mut world = running(1, &apps("v1"));

    world.cluster.suspect(0, false);
    world.run(1.0);
    assert_passes(&world, &apps("v1"));
    assert_waits(&world, &apps("v2"), "does not answer");

    world.cluster.set_unreachable(0, true);
    world.fail_over();
    world.run(1.0);
    assert!(try_out(&world, &apps("v1"), false).is_ok());
    assert_waits(&world, &apps("v2"), "that agent is unreachable");
    assert_waits(&world, &[web(json!({}))], "no agent is connected");
}

#[test]
fn obstacle_that_may_pass_is_a_wait() {
    let mut world = cluster(2, 0);
    world.cluster.set_unreachable(1, true);
    assert_waits(&world, &[web(json!({"gpus": 1}))], "some agents are unreachable");

    world.cluster.set_problem(0, ProblemKind::Disk, Some("free some space"));
    world.run(1.0);
    assert_waits(&world, &[web(json!({}))], "free some space");
}

#[test]
fn forced_service_that_still_waits_gets_a_warning() {
    let apps = [web(json!({"instances": 2, "mem": 5000, "mezzo": {"progressDeadline": 600}}))];
    let world = running(1, &apps);
    let warnings = try_out(&world, &apps, false).unwrap().warnings;
    assert!(warnings[0].starts_with("/shop/web would wait: not enough mem"), "{warnings:?}");
}

#[test]
fn needs_room_only_for_tasks_that_start_now() {
    let filler = service("filler", &[], json!({"mem": 8000}));
    let job = |settings: Value, mem_mb: u32| {
        let fields = json!({"mem": mem_mb, "instances": null, "healthChecks": null});
        let mut job = service("job", &[], fields);
        job["mezzo"] = json!({"job": settings});
        job
    };
    let nightly = json!({"schedule": {"cron": "0 3 * * *"}});
    let on_deploy = json!({"runOnDeploy": true});

    let world = cluster(1, 0);
    let mut dependent = filler.clone();
    dependent["dependencies"] = json!(["/shop/job"]);
    assert_passes(&world, &[dependent, job(on_deploy.clone(), 4000)]);
    assert_waits(&world, &[filler.clone(), job(on_deploy.clone(), 4000)], "/(/shop/job)/mem");

    let world = running(1, std::slice::from_ref(&filler));
    assert_passes(&world, &[filler.clone(), web(json!({"instances": 0, "gpus": 1}))]);
    assert_passes(&world, &[filler.clone(), job(nightly.clone(), 4000)]);
    assert!(try_out(&world, &[filler.clone(), job(nightly, 9000)], true).is_err());
    assert_waits(&world, &[filler.clone(), job(on_deploy, 4000)], "not enough mem");

    let global = web(json!({"mem": 4000, "mezzo": {"instances": "every"}}));
    assert_waits(&world, &[filler, global], "not enough mem");
}

#[test]
fn renamed_database_gets_the_room_of_its_predecessor() {
    let database = |name| [service(name, &["data"], json!({"mem": 8192}))];
    let mut world = running(1, &database("db"));
    assert_passes(&world, &database("postgres"));

    release(&mut world, &database("postgres"));
    assert_eq!(world.ids("/shop/postgres").len(), 1);
}

#[test]
fn shortage_is_a_warning_only_where_the_master_may_evict() {
    let filler = service("filler", &[], json!({"mem": 8192}));
    let mut world = cluster(1, 0);
    world.config.preempt = true;
    world.fail_over();
    release(&mut world, std::slice::from_ref(&filler));

    let plan = try_out(&world, &[filler.clone(), web(json!({}))], false).unwrap();
    assert!(plan.warnings[0].contains("would wait"));
    assert_waits(&world, &[filler, service("db", &["data"], json!({}))], "not enough mem");
}

#[test]
fn new_name_constraint_applies_to_instances_whose_records_lack_the_name() {
    let apps = |constraints: Value| {
        let fields = json!({"constraints": constraints, "upgradeStrategy": strategy(true)});
        [service("db", &["data"], fields.clone()), web(fields)]
    };
    let mut world = running(1, &apps(json!([])));
    world.cluster.agents[0].machine_name = Some("a1");

    let pinned = apps(json!([["@name", "IS", "a1"]]));
    assert_passes(&world, &pinned);
    let plan = world.request(file(&world, &pinned), by_ann(Source::File), false).unwrap();
    world.run(60.0);
    assert_eq!(world.state(&plan), DeploymentState::Succeeded);
}

#[test]
fn trial_on_a_large_cluster_ends_early() {
    let mut world = cluster(0, 0);
    for _ in 0..2000 {
        world.cluster.add_agent();
    }
    let services = |count: u32, gpus: u32| {
        Vec::from_iter((0..count).map(|n| service(&format!("s{n}"), &[], json!({"gpus": gpus}))))
    };

    assert_passes(&world, &services(100, 0));
    let error = try_out(&world, &services(12, 1), true).unwrap_err();
    assert_eq!(error.matches("cannot start").count(), 10);
}

/// Changes one service at a time on a quiet cluster. `trial-is-true`: a release succeeds if its
/// trial passes, and only then.
#[test]
fn trial_predicts_the_outcome_of_a_release() {
    for seed in chosen_seed().map_or(0..SEEDS, |seed| seed..seed + 1) {
        let mut world = cluster(1 + seed as usize % 3, seed);
        // The scripted master offers the rest of a quota on each agent, so a limit needs one agent.
        world.cluster.cpu_limit = seed.is_multiple_of(6).then_some(4.0);
        let mut apps = Vec::new();

        for round in 0..10 {
            let mut next = apps.clone();
            let position = world.below(next.len().min(3) + 1);
            let changed = random_service(&mut world, position, round);
            next.splice(position..next.len().min(position + 1), [changed]);

            // The plan itself refuses some changes of sets.
            if world.plan(file(&world, &next), by_ann(Source::File)).is_err() {
                continue;
            }
            let verdict = try_out(&world, &next, false).map(drop);
            if verdict.is_err() && world.below(3) > 0 {
                continue;
            }

            let plan = world.request(file(&world, &next), by_ann(Source::File), true).unwrap();
            world.run(100.0);
            let has_started = world.state(&plan) == DeploymentState::Succeeded;
            assert_eq!(
                verdict.is_ok(),
                has_started,
                "trial-is-true: seed {seed}, {verdict:?}, from {} to {}",
                json!(apps),
                json!(next)
            );
            if !has_started {
                break;
            }

            apps = next;
            assert_passes(&world, &apps);
        }
    }
}

/// Returns a new release of a service. The first has a volume, and the third is a migration.
fn random_service(world: &mut World, position: usize, round: u32) -> Value {
    if position == 2 {
        let mut job = migration("exit", round as usize);
        job["mem"] = (1024 * (1 + world.below(5))).into();
        job["dependencies"] = json!(["/shop/s0"]);
        return job;
    }

    let has_volume = position == 0;
    let rack = ["rack0", "rack1"][world.below(2)];
    let is_constrained = !has_volume && world.below(4) == 0;

    let fields = json!({
        "cmd": format!("v{round}"),
        "instances": if has_volume { 1 } else { 1 + world.below(3) },
        "mem": 1024 * (1 + world.below(5)),
        "constraints": Vec::from_iter(is_constrained.then_some(["rack", "IS", rack])),
        "upgradeStrategy": strategy(has_volume || world.below(2) == 0),
        "mezzo": {"progressDeadline": 80},
    });
    let volumes: &[&str] = if has_volume { &["data"] } else { &[] };
    service(&format!("s{position}"), volumes, fields)
}
