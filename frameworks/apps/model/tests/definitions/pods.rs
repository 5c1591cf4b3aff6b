//! Pods in Marathon's notation.

use mezzo_apps_model::Launch;
use serde_json::{Value, json};

use crate::{assert_round_trip, paths, replace};

fn pod() -> Value {
    let resources = json!({ "cpus": 0.5, "mem": 64.0, "disk": 0.0, "gpus": 0 });
    json!({
        "id": "/site",
        "environment": { "OWNER": "pod" },
        "scaling": { "kind": "fixed", "instances": 2 },
        "scheduling": { "placement": { "constraints": [{ "fieldName": "rack", "operator": "MAX_PER", "value": "1" }] } },
        "networks": [{ "mode": "container/bridge" }],
        "volumes": [{ "name": "pages" }, { "name": "logs", "host": "/var/log" }],
        "containers": [{
            "name": "server",
            "resources": resources,
            "image": { "kind": "DOCKER", "id": "nginx" },
            "endpoints": [{ "name": "http", "containerPort": 80, "hostPort": 0, "protocol": ["tcp"] }],
            "healthCheck": { "http": { "endpoint": "http" } },
            "volumeMounts": [{ "name": "pages", "mountPath": "/srv" }],
        }, {
            "name": "writer",
            "resources": resources,
            "exec": { "command": { "argv": ["write"] } },
            "environment": { "OWNER": "writer" },
        }],
    })
}

#[test]
fn pod_is_returned_as_given() {
    let app = replace(None, pod()).unwrap();
    let returned = app.to_pod_json(false);
    for path in ["/environment", "/scaling", "/scheduling/placement", "/volumes", "/containers"] {
        assert_eq!(returned.pointer(path), pod().pointer(path), "{path}");
    }
    assert_eq!(replace(None, returned).unwrap(), app);
    assert_round_trip(&app);
}

#[test]
fn containers_get_the_endpoints_and_override_the_environment() {
    let launch = Launch { host_ports: vec![31000], ..Launch::default() };
    let group = replace(None, pod()).unwrap().task_group(&launch, str::to_owned);
    let [server, writer] = group.task_group.tasks.try_into().unwrap();
    assert_eq!(server.health_check.unwrap().http.unwrap().port, 80);
    let variables = writer.command.unwrap().environment.unwrap().variables;
    let value = |name| variables.iter().find(|variable| variable.name == name).unwrap().value();
    assert_eq!(
        ["OWNER", "ENDPOINT_HTTP", "EP_CONTAINER_HTTP"].map(value),
        ["writer", "31000", "80"]
    );
}

#[test]
fn invalid_pods_name_the_field() {
    for (path, value) in [
        ("/scaling/instances", json!(-1)),
        ("/volumes(1)/host", json!(".")),
        ("/containers(1)/name", json!("server")),
        ("/containers(1)/exec", json!(null)),
        ("/containers(1)/resources/cpus", json!(0)),
        ("/containers(0)/endpoints(0)/name", json!("HTTP")),
        ("/containers(0)/healthCheck/http/endpoint", json!("other")),
        ("/containers(0)/volumeMounts(0)/name", json!("other")),
    ] {
        let mut pod = pod();
        *pod.pointer_mut(&path.replace('(', "/").replace(')', "")).unwrap() = value;
        assert_eq!(paths(replace(None, pod).unwrap_err())[0], path);
    }
}

#[test]
fn files_reach_all_containers_or_the_named_container() {
    let mut definition = pod();
    let files = json!([{ "path": "all", "content": "" }, { "path": "/etc/own", "content": "" }]);
    definition["mezzo"] = json!({ "files": files });
    // The second container has no image, which an absolute path needs.
    assert_eq!(paths(replace(None, definition.clone()).unwrap_err()), ["/containers(1)"]);

    definition["mezzo"]["files"][1]["container"] = json!("server");
    let launch = Launch { host_ports: vec![31000], ..Launch::default() };
    let group = replace(None, definition).unwrap().task_group(&launch, str::to_owned);
    let targets = |index: usize| {
        let volumes = &group.task_group.tasks[index].container.as_ref().unwrap().volumes;
        Vec::from_iter(volumes.iter().map(|volume| volume.container_path.as_str()))
    };
    assert_eq!(targets(0), ["/srv", "all", "/etc/own"]);
    assert_eq!(targets(1), ["all"]);
    assert!(group.executor.container.unwrap().volumes.is_empty());
}
