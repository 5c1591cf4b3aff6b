//! Files from Marathon: exports, warnings, and several errors at once.

use mezzo_apps_model::api::ApplyMode;
use mezzo_apps_model::{Definitions, Invalid, Launch, Parser, ignored_settings};
use serde_json::{Value, json};

use crate::{define, paths, settings};

fn yaml(text: &str) -> Value {
    serde_norway::from_str(text).unwrap()
}

fn apply(file: Value) -> Result<Definitions, Invalid> {
    Parser::new(&settings(), &None).apply(file, ApplyMode::Replace)
}

#[test]
fn export_with_pod_imports_without_warnings() {
    let export = yaml(
        r#"
id: /
version: "2020-01-01T00:00:00.000Z"
enforceRole: false
apps:
- id: /web
  cmd: serve
  storeUrls: []
  labels: {any: key}
  healthChecks: [{protocol: HTTP, portIndex: 0, delaySeconds: 15, ignoreHttp1xx: false}]
  tasksRunning: 1
  tasks: [{id: web.1}]
  deployments: []
pods:
- id: /pod
  status: STABLE
  instances: [{id: pod.instance-1}]
  spec:
    id: /pod
    containers: [{name: a, image: {kind: DOCKER, id: nginx}}]
    scaling: {kind: fixed, instances: 2}
    scheduling: {placement: {constraints: [{fieldName: hostname, operator: UNIQUE}]}}
"#,
    );

    assert_eq!(ignored_settings(&export), []);
    assert_eq!(apply(export).unwrap().apps[1].instances, 2);
}

#[test]
fn unknown_keys_get_suggestions() {
    for (file, path, suggestion) in [
        ("{instance: 3, cpus: many}", "/instance", "instances"),
        ("[{}, {memory: 64}]", "/(1)/memory", "mem"),
        ("{apps: [{command: ls}]}", "/apps(0)/command", "cmd"),
        ("{apps: [], group: []}", "/group", "groups"),
        ("{environment: {}}", "/environment", "env"),
        ("{secrets: {a: {sorce: b}}}", "/secrets/a/sorce", "source"),
        ("{containers: [], scaling: {instance: 1}}", "/scaling/instance", "instances"),
        (
            "{container: {docker: {portMappings: [{hostport: 1}]}}}",
            "/container/docker/portMappings(0)/hostport",
            "hostPort",
        ),
    ] {
        let warnings = Invalid { details: ignored_settings(&yaml(file)) };
        let expected =
            format!("{path}: is unknown and has no effect; did you mean '{suggestion}'?");
        assert_eq!(warnings.to_string(), expected);
    }
}

#[test]
fn settings_without_effect_are_named() {
    for (fields, path) in [
        ("volumes: [{name: a}]", "/volumes"),
        ("container: {portMappings: [{containerPort: 80}]}", "/container/portMappings"),
        ("container: {docker: {network: bridge}}, ports: [80]", "/ports"),
        ("container: {type: MESOS, docker: {privileged: true}}", "/container/docker/privileged"),
        (
            "container: {docker: {parameters: [{key: user, value: a}, {key: log-driver, value: gelf}]}}",
            "/container/docker/parameters(1)",
        ),
        ("healthChecks: [{protocol: TCP, path: /}]", "/healthChecks(0)/path"),
        (
            "unreachableStrategy: {expungeAfterSeconds: 9},
             container: {volumes: [{containerPath: a, external: {name: a, options: {dvdi/driver: ebs}}}]}",
            "/unreachableStrategy/expungeAfterSeconds",
        ),
        ("labels: {DCOS_SERVICE_NAME: a}", "/labels/DCOS_SERVICE_NAME"),
        ("containers: [], legacySharedCgroups: true", "/legacySharedCgroups"),
    ] {
        let details = ignored_settings(&yaml(&format!("{{id: a, {fields}}}")));
        assert_eq!(paths(Invalid { details }), [path]);
    }
}

#[test]
fn all_errors_are_reported_without_their_consequences() {
    let file = yaml(
        "
- {id: Web, args: [1, a, 2], cpus: many, mem: -1}
- {id: b, cmd: ls, secrets: {a: {source: 1}}, env: {A: {secret: a}}, role: other}
- {id: c, cpus: 0, container: {docker: {image: a, parameters: [{key: a, value: a}, {key: b, value: b}]}}}
- {id: d, enforceRole: 1, apps: [{id: e}]}
- {id: f, scaling: {instances: 200000}, containers: [{name: a, image: {id: a}, resources: {cpus: 0}}]}
",
    );

    let expected = [
        "/(0)/id",
        "/(0)/args(0)",
        "/(0)/args(2)",
        "/(0)/cpus",
        "/(0)/mem",
        "/(1)/secrets/a/source",
        "/(1)/role",
        "/(2)/cpus",
        "/(2)/container/docker/parameters(0)",
        "/(2)/container/docker/parameters(1)",
        "/(3)/enforceRole",
        "/(3)/apps(0)/cmd",
        "/(4)/scaling/instances",
        "/(4)/containers(0)/resources/cpus",
    ];
    assert_eq!(paths(apply(file).unwrap_err()), expected);
}

#[test]
fn only_checks_of_mesos_follow_redirects() {
    let checks = json!({
        "healthChecks": [{ "protocol": "MESOS_HTTP" }, { "protocol": "HTTP" }],
        "readinessChecks": [{ "portName": "default" }],
    });
    let launch = Launch { host_ports: vec![31000], ..Launch::default() };
    let task = define(&checks, &Value::Null).unwrap().task_info(&launch);
    let mut lifecycle = task.lifecycle.unwrap();
    assert!(task.health_check.unwrap().http.unwrap().follow_redirects());
    assert!(!lifecycle.health_checks.remove(0).http.unwrap().follow_redirects());
    assert!(!lifecycle.readiness_check.unwrap().http.unwrap().follow_redirects());
}
