//! Resources and the settings of containers.

use mezzo_apps_model::{ContainerVolume, FileOwner, Limit, VolumeMode};
use mezzo_types::ContainerNeed;
use serde_json::json;

use super::{app, apps, paths, read};
use crate::{Options, translate};

#[test]
fn memory_has_only_the_limit_of_the_file() {
    for (keys, reserved, limit) in [
        ("", 128.0, Some(Limit::Unlimited)),
        ("mem_reservation: 1g", 1024.0, Some(Limit::Unlimited)),
        ("mem_limit: 1.5g", 128.0, Some(Limit::Amount(1536.0))),
        ("mem_limit: 64m", 64.0, None),
    ] {
        let app = app(keys);
        assert_eq!((app.mem, app.resource_limits.unwrap().mem), (reserved, limit), "{keys}");
    }
}

#[test]
fn deployed_service_with_a_limit_keeps_its_reservation() {
    let mut stored = vec![app("mem_limit: 4g, mem_reservation: 4g")];
    for (limit, reserved) in [("4g", 4096.0), ("6g", 4096.0), ("6g", 4096.0), ("1g", 1024.0)] {
        let service = json!({ "image": "a", "mem_limit": limit });
        let document = json!({ "name": "shop", "services": { "a": service } });
        stored = apps(&translate(vec![document], &Options { apps: stored, ..Options::default() }));
        assert_eq!(stored[0].mem, reserved, "{limit}");
    }
}

#[test]
fn all_gpus_become_one() {
    for keys in ["gpus: all", "gpus: [{driver: nvidia}]", "gpus: [{count: all}]"] {
        assert_eq!(app(keys).gpus, 1, "{keys}");
    }
}

#[test]
fn missing_half_of_an_owner_is_root() {
    let text = "configs: {c: {content: a}}\n\
                services: {a: {image: a, configs: [{source: c, uid: '9'}]}}";
    let app = apps(&read(text)).remove(0);
    assert_eq!(app.mezzo.file_owners, [("/c".to_owned(), FileOwner { uid: 9, gid: 0 })].into());
    assert_eq!(app.container_needs(), [ContainerNeed::Id(9)]);
}

#[test]
fn docker_socket_is_refused_only_for_a_proxy() {
    for (ports, errors) in [("80", ""), ("8080:80", ""), ("443:8443", "a.volumes[0]")] {
        let keys = format!("ports: ['{ports}'], volumes: ['/run/docker.sock:/s']");
        let messages = read(&format!("services: {{a: {{image: a, {keys}}}}}")).messages;
        assert_eq!(paths(&messages.errors), errors);
        assert_eq!(paths(&messages.warnings).contains("a.volumes[0]"), errors.is_empty());
    }
}

#[test]
fn time_zone_is_read_only() {
    let service = json!({ "image": "a", "volumes": ["/etc/localtime:/etc/localtime"] });
    let document = json!({ "name": "shop", "services": { "a": service } });
    let translation = translate(vec![document], &Options::default());

    let mounted = ContainerVolume::host("/etc/localtime", "/etc/localtime", VolumeMode::Ro);
    assert_eq!(apps(&translation)[0].volumes(), [mounted]);
}
