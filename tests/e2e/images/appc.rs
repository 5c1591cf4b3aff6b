//! Images of type APPC.

use std::process::Command;

use mezzo_tests_harness::{Cluster, Options};
use serde_json::json;
use tempfile::TempDir;

use super::succeeded;
use crate::tasks::volumes::Client;

const BUILD: &str = r#"
    umask 022
    mkdir -p rootfs/bin rootfs/srv example.org
    cp /bin/busybox rootfs/bin/sh
    ln rootfs/bin/sh rootfs/bin/id
    printf %s "$0" > manifest
    tar --create --gzip --file example.org/app-1.2-linux-any.aci manifest rootfs
"#;

#[test]
fn runs_app_of_image_found_by_simple_discovery() {
    let script = r#"[ "$FROM $PWD $(id -u):$(id -g)" = "manifest /srv 77:88" ] && echo matched"#;
    let manifest = json!({
        "acKind": "ImageManifest", "acVersion": "0.8.11", "name": "example.org/app",
        "app": {
            "exec": ["/bin/sh", "-c", script], "user": "77", "group": "88", "workingDirectory": "/srv",
            "environment": [{"name": "FROM", "value": "manifest"}],
        },
    });

    let images = TempDir::new().expect("the directory should be created");
    let mut build = Command::new("sh");
    build.current_dir(&images).args(["-ec", BUILD, &manifest.to_string()]);
    succeeded(&build.output().expect("sh should run"));

    let flag = format!("--appc_simple_discovery_uri_prefix={}", images.path().display());
    let options = Options { agent_flags: vec![flag], ..Options::default() };
    let cluster = Cluster::start(options).expect("the cluster should start");

    let run = ["run", "--image", "appc://example.org/app,version=1.2,arch=any"];
    assert_eq!(succeeded(&cluster.mezzo(&run).expect("mezzo should run")), "matched");

    let mut client = Client::subscribe(&cluster, None);
    let offer = client.offer(|resource| resource["name"] == "ports");
    let scalar = |name, value| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
    let labels = json!([{"key": "version", "value": "1.2"}, {"key": "arch", "value": "any"}]);
    let appc = json!({"name": "example.org/app", "labels": {"labels": labels}});
    let task = json!({
        "name": "app", "task_id": {"value": "app"}, "agent_id": offer["agent_id"],
        "resources": [scalar("cpus", 0.1), scalar("mem", 32.0)],
        "command": {"shell": false},
        "container": {"type": "MESOS", "mesos": {"image": {"type": "APPC", "appc": appc}}},
    });

    client.accept(&cluster, &offer, json!([{"type": "LAUNCH", "launch": {"task_infos": [task]}}]));
    let status = client.end_of(&cluster, "app");
    assert_eq!(status["state"], "TASK_FINISHED", "{status}");
}
