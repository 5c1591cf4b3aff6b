//! Checks, restarts, jobs, conditions and the order of updates.

use mezzo_apps_model::{App, Launch};
use serde_json::json;

use super::{app, apps, paths, read};
use crate::{Options, Translation, translate, yaml_documents};

const ROUTED: &str = "expose: [80], x-mezzo: {routes: [a.example]}";

fn read_after(stored: App, keys: &str) -> Translation {
    let directory = "/nowhere/shop".into();
    let options = Options { directory, apps: vec![stored], ..Options::default() };
    translate(yaml_documents(&format!("services: {{a: {{image: a, {keys}}}}}")).unwrap(), &options)
}

#[test]
fn check_kills_only_in_a_file_for_swarm() {
    for (deploy, limit) in [
        ("{replicas: 2, placement: {}, restart_policy: {condition: any}}", u32::MAX),
        ("{mode: replicated}", 5),
        ("{update_config: {delay: 1s}}", 5),
    ] {
        let app = app(&format!("healthcheck: {{test: ready, retries: 5}}, deploy: {deploy}"));
        let check = app.task_info(&Launch::default()).health_check.unwrap();
        assert_eq!(check.consecutive_failures, Some(limit), "{deploy}");
    }
}

#[test]
fn only_the_port_of_a_host_stands_in_for_a_check() {
    let launch = Launch { host_ports: vec![31000], ..Launch::default() };
    let lifecycle = app(ROUTED).task_info(&launch).lifecycle.unwrap();
    assert_eq!(lifecycle.readiness_check.unwrap().tcp.unwrap().port, 80);

    let disabled = format!("{ROUTED}, healthcheck: {{test: ready, disable: true}}");
    assert_eq!(app(&disabled).awaited_port(), Some(0));
    assert_eq!(app("expose: [80], x-mezzo: {routes: ['tcp://:9000']}").awaited_port(), None);
}

#[test]
fn own_list_of_checks_replaces_the_check_even_if_it_is_empty() {
    let app = app("healthcheck: {test: ready}, x-mezzo: {healthChecks: []}");
    assert_eq!((app.health_checks.len(), app.mezzo.healthcheck), (0, None));
}

#[test]
fn restart_policy_decides_whether_an_exit_is_final() {
    for (keys, may_complete, attempts) in [
        ("", true, None),
        ("restart: on-failure", true, None),
        ("restart: 'on-failure:2'", true, Some(2)),
        ("restart: 'no'", true, Some(0)),
        ("restart: unless-stopped", false, None),
        ("deploy: {mode: replicated}", false, None),
        (ROUTED, false, None),
        ("ports: ['31000:53/udp']", false, None),
    ] {
        let app = app(keys);
        let limit = app.mezzo.restart.map(|policy| policy.attempts);
        assert_eq!((app.may_complete(), limit), (may_complete, attempts), "{keys}");
    }
}

#[test]
fn job_runs_with_a_release_only_if_the_file_says_so() {
    let awaited = "services: {a: {image: a}, \
         b: {profiles: [p], depends_on: {a: {condition: service_completed_successfully}}}}";
    assert!(apps(&read(awaited))[0].mezzo.runs_on_deploy());
    assert!(app("deploy: {mode: replicated-job}").mezzo.runs_on_deploy());

    let nightly = "restart: 'no', x-mezzo: {job: {schedule: {cron: '@daily'}}}";
    assert!(!app(nightly).mezzo.job.unwrap().run_on_deploy);
    let stored = app("deploy: {mode: replicated-job}");
    assert!(!apps(&read_after(stored, nightly))[0].mezzo.runs_on_deploy());
}

#[test]
fn stored_job_stays_a_job_or_must_be_removed() {
    let stored = app("deploy: {mode: replicated-job}");
    assert!(apps(&read_after(stored.clone(), "restart: 'no'"))[0].mezzo.runs_on_deploy());

    let errors = read_after(stored, "restart: always").messages.errors;
    assert_eq!(paths(&errors), "a");
    assert!(errors.first().unwrap().text.contains("`mezzo job rm /shop/a`"));
}

#[test]
fn dependency_without_a_condition_only_has_to_start() {
    let translation = read(
        "services: {a: {image: a, links: [b, c], depends_on: {c: {condition: service_healthy}}}, \
         b: {image: a}, c: {image: a}}",
    );
    assert_eq!(json!(apps(&translation)[0].mezzo.await_only_start), json!(["/shop/b"]));
    assert_eq!(paths(&translation.messages.warnings), "");
    assert_eq!(
        Vec::from_iter(apps(&translation).iter().map(App::may_complete)),
        [true, true, false]
    );
}

#[test]
fn update_stops_first_unless_a_host_leads_to_a_service_without_data() {
    for (keys, count) in [
        ("", Some(1)),
        (ROUTED, None),
        (&format!("{ROUTED}, volumes: [/data]"), Some(1)),
        ("deploy: {replicas: 4, update_config: {parallelism: 2}}", Some(2)),
        ("deploy: {update_config: {order: start-first}}", None),
        ("x-mezzo: {upgradeStrategy: {minimumHealthCapacity: 1}}", None),
    ] {
        assert_eq!(app(keys).stop_first_count(), count, "{keys}");
    }
}

#[test]
fn writer_starts_first_only_on_request_with_a_route_and_shared_volumes() {
    for (keys, mount, may_overlap) in
        [(ROUTED, "data:/a", true), (ROUTED, "/a", false), ("init: true", "data:/a", false)]
    {
        let translation = read(&format!(
            "volumes: {{data: }}\nservices: {{a: {{image: a, volumes: ['{mount}'], {keys}, \
             deploy: {{update_config: {{order: start-first}}}}}}}}"
        ));
        assert_eq!(apps(&translation)[0].writes_mounts_alone(), !may_overlap, "{keys} {mount}");
        assert_eq!(paths(&translation.messages.warnings).contains("order"), !may_overlap);
    }
}
