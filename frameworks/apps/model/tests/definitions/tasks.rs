//! The tasks of the apps in `complete.json`.

use std::collections::BTreeMap;

use mezzo_apps_model::{App, Launch};
use mezzo_proto::v1;
use mezzo_toolkit::PortDemand;
use mezzo_types::{ContainerRequest, Resources, VolumeSource};

use crate::{complete, replace};

fn apps() -> [App; 2] {
    complete().map(|definition| replace(None, definition).unwrap())
}

fn web_task() -> v1::TaskInfo {
    let [web, _] = apps();
    assert_eq!(web.demand().ports, [PortDemand::Any, PortDemand::Fixed(31053)]);
    web.task_info(&Launch { host_ports: vec![31000, 31053], index: 2, ..Launch::default() })
}

#[test]
fn environment_describes_ports_labels_and_secrets() {
    let variables = web_task().command.unwrap().environment.unwrap().variables;
    let by_name = BTreeMap::from_iter(variables.iter().map(|variable| (&*variable.name, variable)));
    assert_eq!(by_name.len(), variables.len());

    for (name, value) in [
        ("HOST", "mine"),
        ("PORT", "31000"),
        ("PORT1", "31053"),
        ("PORTS", "31000,31053"),
        ("PORT_80", "31000"),
        ("PORT_31053", "31053"),
        ("PORT_HTTP-API", "31000"),
        ("PORT_HTTP_API", "31000"),
        ("MARATHON_APP_RESOURCE_MEM", "256.0"),
        ("MARATHON_APP_LABELS", "TRAEFIK_ENABLE"),
        ("MARATHON_APP_LABEL_TRAEFIK_ENABLE", "true"),
        ("MEZZO_INSTANCE_INDEX", "2"),
    ] {
        assert_eq!(by_name[name].value(), value, "{name}");
    }

    assert_eq!(by_name["KEY"].secret.clone().unwrap().reference.unwrap().name, "shop/key");
}

#[test]
fn startup_probes_need_the_key_mezzo_and_respect_a_chosen_delay() {
    for (canary, delay, expected) in
        [(None, 1, None), (Some(1), 1, Some(0.0)), (Some(1), 30, Some(30.0))]
    {
        let check = serde_json::json!({ "protocol": "MESOS_TCP", "delaySeconds": delay });
        let health_checks = vec![serde_json::from_value(check).unwrap()];
        let mut app = App { health_checks, ..App::default() };
        app.mezzo.canary = canary;
        let check = app.task_info(&Launch::default()).health_check.unwrap();
        assert_eq!(check.startup_delay_seconds, expected);
    }
}

#[test]
fn container_has_mappings_volumes_and_an_indexed_host_name() {
    let request = ContainerRequest::parse(web_task().container.as_ref()).unwrap();
    assert_eq!(request.hostname.unwrap(), "web-2");
    assert!(request.image.unwrap().credentials.is_some());

    let mappings = request.network.networks()[0].port_mappings.iter();
    let mappings =
        mappings.map(|port| (port.host_port, port.container_port, port.protocol.as_str()));
    assert_eq!(
        Vec::from_iter(mappings),
        [(31000, 80, "tcp"), (31053, 31053, "udp"), (31053, 31053, "tcp")]
    );

    let volumes =
        Vec::from_iter(request.volumes.into_iter().map(|volume| (volume.source, volume.read_only)));
    assert!(matches!(
        volumes[..],
        [
            (VolumeSource::HostPath(_), true),
            (VolumeSource::Secret(_), true),
            (VolumeSource::ImageFile { .. }, true),
            (VolumeSource::Named { .. }, false),
            (VolumeSource::Secret(_), true)
        ]
    ));
}

#[test]
fn checks_use_container_ports() {
    let task = web_task();
    let health = task.health_check.unwrap();
    let lifecycle = task.lifecycle.unwrap();
    assert_eq!(health.consecutive_failures(), u32::MAX);
    let http = health.http.unwrap();
    assert_eq!((http.scheme(), http.port, http.path()), ("https", 80, "/health"));
    assert_eq!(lifecycle.health_checks[0].tcp.unwrap().port, 81);
    let readiness = lifecycle.readiness_check.unwrap().http.unwrap();
    assert_eq!((readiness.port, readiness.statuses), (80, vec![200, 204]));
    assert_eq!(task.check.unwrap().http.unwrap().port, 80);
}

#[test]
fn custom_executor_gets_the_command_and_its_resources() {
    let [_, db] = apps();
    assert_eq!(db.demand().cpus.to_f64(), 1.2);
    let resources = |text| Resources::parse(text, "*").unwrap().to_proto();
    let launch = Launch { resources: resources("cpus:1.2;mem:192;disk:10"), ..Launch::default() };
    let task = db.task_info(&launch);
    assert_eq!((task.command, task.resources), (None, resources("cpus:1;mem:128")));
    let executor = task.executor.unwrap();
    assert_eq!(executor.resources, ["cpus:0.2", "mem:64", "disk:10"].map(resources).concat());
    assert!(executor.command.unwrap().value().ends_with("exec '/opt/executor' --verbose"));
}

#[test]
fn route_cannot_lead_to_a_foreign_address() {
    for (network, executor, is_valid) in [
        ("overlay", "", true),
        ("overlay", "./liar", false),
        ("host", "", false),
        ("bridge", "", false),
    ] {
        let definition = serde_json::json!({
            "id": "web", "cmd": "serve", "executor": executor, "networks": [{"name": network}],
            "container": {"type": "MESOS", "portMappings": [{"containerPort": 5051}]},
            "mezzo": {"routes": ["localhost"]},
        });

        let errors = replace(None, definition).err().map(crate::paths).unwrap_or_default();
        assert_eq!(errors, Vec::from_iter((!is_valid).then_some("/mezzo/routes(0)/portIndex")));
    }
}

#[test]
fn request_above_the_limit_names_the_key_of_the_limit() {
    let limited = serde_json::json!({"mem": 32, "resourceLimits": {"mem": 64}});
    let refusal = crate::define(&limited, &serde_json::json!({"mem": 256})).unwrap_err();
    assert!(refusal.to_string().contains("`mem_limit` in a Compose file"), "{refusal}");
}

#[test]
fn memory_remedy_names_the_setting_that_limits_the_task() {
    let mut status = v1::TaskStatus::default();
    status.set_reason(v1::task_status::Reason::ContainerLimitationMemory);
    let end = mezzo_text::OutOfMemory::of(&status).unwrap();

    for (definition, expected) in [
        (r#"{"id": "/a"}"#, "run `mezzo app update /a --mem SIZE`"),
        (r#"{"id": "/a", "mezzo": {"job": {}}}"#, "run `mezzo job update /a --mem SIZE`"),
        (r#"{"id": "/a", "resourceLimits": {"mem": 512}}"#, "raise `mem_limit`"),
        (r#"{"id": "/a", "resourceLimits": {"mem": "unlimited"}}"#, "its machine was full"),
        (r#"{"id": "/a", "containers": [{"name": "c"}]}"#, "raise the container's `mem`"),
    ] {
        let remedy = serde_json::from_str::<App>(definition).unwrap().memory_remedy(end);
        assert!(remedy.starts_with(expected), "{remedy}");
    }
}
