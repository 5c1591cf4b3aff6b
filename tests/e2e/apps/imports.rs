//! Definitions that rely on the behaviour of Marathon.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use mezzo_tests_harness::Registry;
use serde_json::json;

use super::{Fixture, sleeper, wait, with};
use crate::images::succeeded;

#[test]
fn export_with_pod_and_redirecting_checks_deploys() {
    let fixture = Fixture::start();
    // The server redirects `/empty` to `/empty/`, which has the status 404.
    let web = json!({
        "cmd": "mkdir empty; exec busybox httpd -f -p $PORT0",
        "memory": 64,
        "healthChecks": [{ "protocol": "HTTP", "path": "/empty", "intervalSeconds": 1 }],
        "readinessChecks": [{
            "path": "/empty", "portName": "default", "httpStatusCodesForReady": [302],
            "intervalSeconds": 2, "timeoutSeconds": 1,
        }],
        "mezzo": { "minHealthyTime": 0 },
    });
    let container = json!({ "name": "a", "exec": { "command": { "shell": "exec sleep 1000" } } });
    let pod = json!({ "id": "/pod", "containers": [container], "mezzo": { "minHealthyTime": 0 } });
    let export = json!({
        "id": "/",
        "apps": [with(sleeper("/web", 1), web)],
        "pods": [{ "id": "/pod", "spec": pod, "status": "STABLE", "instances": [] }],
    });

    let file = tempfile::NamedTempFile::new().expect("the file should be created");
    let apply = |content: String| {
        fs::write(&file, content).expect("the file should be written");
        let path = file.path().to_string_lossy();
        let output =
            fixture.cluster.mezzo(&["app", "apply", "-f", &path]).expect("mezzo should run");
        (succeeded(&output), String::from_utf8_lossy(&output.stderr).into_owned())
    };

    let (_, warnings) = apply(export.to_string());
    assert!(warnings.contains("/apps(0)/memory: is unknown"), "{warnings}");
    fixture.wait_until_deployed();

    let own_export = fixture.get("/v2/groups");
    assert_eq!(own_export["pods"][0]["status"], "STABLE");
    let (plan, warnings) = apply(own_export.to_string());
    assert_eq!((plan.trim(), warnings.trim()), ("/web: unchanged\n/pod: unchanged", ""));
}

#[test]
fn fetched_login_pulls_image_and_keeps_it_private() {
    let fixture = Fixture::start();
    let registry = Registry::start_private().expect("the registry should start");
    let image = registry.push_busybox("private", "", &[]).expect("the image should be pushed");

    let directory = tempfile::tempdir().expect("the directory should be created");
    let home = directory.path();
    fs::set_permissions(home, Permissions::from_mode(0o755)).expect("chmod should succeed");
    fs::create_dir(home.join(".docker")).expect("the directory should be created");
    fs::write(home.join(".docker/config.json"), registry.docker_config())
        .expect("the login should be written");
    let tar =
        Command::new("tar").args(["czf", "docker.tar.gz", ".docker"]).current_dir(home).output();
    succeeded(&tar.expect("tar should run"));

    let container = json!({ "container": { "docker": { "image": image } } });
    let login = json!({ "uris": [format!("file://{}/docker.tar.gz", home.display())] });
    fixture.deploy(&with(with(sleeper("/owner", 1), container.clone()), login));

    fixture.expect(201, "POST", "/v2/apps", &with(sleeper("/stranger", 1), container));
    let message = wait("the pull to fail", || {
        let app = fixture.get("/v2/apps/stranger?embed=apps.lastTaskFailure");
        app["app"]["lastTaskFailure"]["message"].as_str().map(str::to_owned)
    });
    assert!(message.contains("credentials"), "{message}");
}
