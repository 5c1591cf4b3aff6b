//! Definitions whose tasks are much larger than their JSON.

use serde_json::{Value, json};

use crate::{define, replace};

fn pod(container: &Value, mut fields: Value) -> Value {
    fields["id"] = json!("/shop/pod");
    fields["containers"] = Value::from_iter((0..32).map(|number| {
        let mut container = container.clone();
        container["name"] = json!(format!("c{number}"));
        container["image"] = json!({ "id": "busybox" });
        container
    }));
    fields
}

fn list(count: usize, item: impl Fn(String) -> Value) -> Value {
    Value::from_iter((0..count).map(|number| item(format!("/{number}"))))
}

#[test]
fn rejects_definitions_that_expand_too_far() {
    let long = "/".repeat(125_000);
    let plain = json!({});
    let secrets = json!({ "s": { "source": long } });
    let references =
        Value::from_iter((0..5400).map(|number| (format!("V{number}"), json!({ "secret": "s" }))));
    let mounts =
        json!({ "volumeMounts": list(50, |path| json!({ "name": "v", "mountPath": path })) });
    let volumes = list(2000, |path| json!({ "containerPath": path, "secret": "s" }));
    let container = json!({ "type": "MESOS", "volumes": volumes });

    let definitions = [
        pod(&plain, json!({ "secrets": secrets, "environment": references })),
        pod(&mounts, json!({ "secrets": secrets, "volumes": [{ "name": "v", "secret": "s" }] })),
        pod(&mounts, json!({ "volumes": [{ "name": "v", "host": long }] })),
        pod(&plain, json!({ "environment": { "A": long, "B": long } })),
        pod(&plain, json!({ "labels": { "a": long, "b": long } })),
        json!({ "id": "/app", "cmd": "serve", "secrets": secrets, "env": references }),
        json!({ "id": "/app", "cmd": "serve", "secrets": secrets, "container": container }),
    ];

    for (index, definition) in definitions.into_iter().enumerate() {
        let message = replace(None, definition).map(drop).unwrap_err().to_string();
        assert!(message.contains("may have at most 4194304"), "{index}: {message}");
    }
}

#[test]
fn rejects_long_names_that_the_status_of_a_pod_repeats() {
    let mut with_endpoint = pod(&json!({}), json!({}));
    with_endpoint["containers"][0]["endpoints"] =
        json!([{ "name": "x".repeat(64), "hostPort": 0 }]);
    let networks = json!({ "networks": [{ "mode": "container", "name": "x".repeat(256) }] });
    for (definition, max) in [(with_endpoint, 63), (pod(&json!({}), networks), 255)] {
        let message = replace(None, definition).map(drop).unwrap_err().to_string();
        assert!(message.contains(&format!("may have at most {max} characters")), "{message}");
    }
}

#[test]
fn accepts_the_largest_pod_with_a_large_environment() {
    let environment =
        Value::from_iter((0..500).map(|number| (format!("V{number}"), "x".repeat(100))));
    let pod = replace(None, pod(&json!({}), json!({ "environment": environment }))).unwrap();
    assert_eq!(pod.check_launch(), Ok(()));
}

#[test]
fn launch_must_keep_the_limits_of_the_master() {
    let long = "x".repeat(200_000);
    let port = json!({ "protocol": "udp,tcp", "labels": { "a": long } });
    let check = json!({ "protocol": "COMMAND", "command": { "value": long } });

    for (fields, part) in [
        (json!({ "portDefinitions": [port] }), "the labels, ports"),
        (json!({ "healthChecks": [check] }), "the command of a check"),
        (json!({ "mezzo": { "preStop": { "command": long } } }), "the command of a check"),
        (json!({ "user": long }), "the user's name"),
    ] {
        let error = define(&fields, &Value::Null).unwrap().check_launch().unwrap_err();
        assert!(error.to_string().starts_with(part), "{error}");
    }
}
