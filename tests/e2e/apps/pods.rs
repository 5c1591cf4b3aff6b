//! Pods and terminals in the app scheduler.

use mezzo_tests_harness::{Marathon, Options};
use serde_json::{Value, json};

use super::{Fixture, routed, sleeper, text, wait, with};

/// Returns a pod whose containers run these scripts, with the volume `pages` in their sandboxes.
fn pod(volume: Value, scripts: &[(&str, &str)]) -> Value {
    let containers = scripts.iter().map(|(name, script)| {
        json!({
            "name": name,
            "resources": { "cpus": 0.5, "mem": 32 },
            "exec": { "command": { "shell": script } },
            "volumeMounts": [{ "name": "pages", "mountPath": "pages" }],
        })
    });
    json!({ "id": "/site", "volumes": [with(volume, json!({ "name": "pages" }))], "containers": Value::from_iter(containers) })
}

/// Waits until the only instance is ready, and its first task has this number.
fn stable_instance(fixture: &Fixture, incarnation: u32) -> Value {
    wait("a stable instance", || {
        let instance = fixture.get("/v2/pods/site::status")["instances"][0].clone();
        let is_wanted = instance["containers"][0]["containerId"]
            .as_str()?
            .ends_with(&format!(".{incarnation}"));
        (is_wanted && instance["status"] == "STABLE").then_some(instance)
    })
}

#[test]
fn pod_serves_requests_and_is_replaced_when_a_container_fails() {
    let fixture = Fixture::start();
    let mut site = pod(
        json!({}),
        &[
            ("writer", r#"printf "$TEXT" > pages/new; mv pages/new pages/index.html"#),
            ("server", "exec busybox httpd -f -h pages -p $EP_CONTAINER_HTTP"),
            ("sidecar", "until [ -e stop ]; do sleep 0.2; done; exit 3"),
        ],
    );
    site["containers"][1]["endpoints"] = json!([{ "name": "http", "containerPort": 8000 }]);
    site["containers"][1]["healthCheck"] =
        json!({ "http": { "endpoint": "http" }, "delaySeconds": 0, "intervalSeconds": 1 });
    site["networks"] = json!([{ "mode": "container/bridge" }]);
    site["mezzo"] = json!({ "routes": ["site"], "preStop": { "wait": 0 } });
    let serves = |page: &str| {
        wait(page, || routed(fixture.marathon.router_address(), "site").filter(|body| body == page))
    };

    site["environment"] = json!({ "TEXT": "one" });
    fixture.expect(201, "POST", "/v2/pods", &site);
    fixture.expect(409, "POST", "/v2/pods", &site);
    serves("one");
    assert_eq!(fixture.get("/v2/apps")["apps"], json!([]));
    assert_eq!(fixture.get("/v2/groups")["pods"][0]["spec"], fixture.get("/v2/pods/site"));
    assert!(fixture.mezzo(&["app", "ls"]).contains("pod: writer, server, sidecar"));

    let sidecar = stable_instance(&fixture, 1)["containers"][2]["containerId"].clone();
    // The command may end with its task.
    fixture.cluster.mezzo(&["exec", text(&sidecar), "touch", "stop"]).expect("mezzo should run");
    stable_instance(&fixture, 2);
    assert_eq!(
        fixture.get("/v2/pods/::status")[0]["terminationHistory"][0]["containers"][0]["containerId"],
        sidecar
    );

    site["environment"] = json!({ "TEXT": "two" });
    fixture.expect(200, "PUT", "/v2/pods/site?force=true", &site);
    serves("two");
    let first = fixture.get(&format!(
        "/v2/pods/site::versions/{}",
        text(&fixture.get("/v2/pods/site::versions")[1])
    ));
    assert_eq!(first["environment"]["TEXT"], "one");

    fixture.expect(202, "DELETE", "/v2/pods/site?force=true", &Value::Null);
    wait("the containers to end", || fixture.cluster.container_cgroups().is_empty().then_some(()));
    assert_eq!(fixture.get("/v2/pods"), json!([]));
}

#[test]
fn resident_pod_keeps_its_volume_and_survives_a_new_scheduler() {
    let flags = ["--mesos-role=apps"];
    let mut fixture = Fixture::start_with(Options::default(), &flags);
    let site = pod(
        json!({ "persistent": { "size": 10 } }),
        &[("a", "exec sleep 1000"), ("b", "exec sleep 1000")],
    );
    let file = fixture.cluster.directory().join("site.json").display().to_string();
    std::fs::write(&file, site.to_string()).expect("the file should be written");

    fixture.mezzo(&["app", "apply", "-f", &file, "--wait"]);
    let instance = stable_instance(&fixture, 1);
    fixture.mezzo(&["exec", "a.site", "touch", "pages/kept"]);

    let successor =
        Marathon::start(fixture.cluster.address(), &flags).expect("the scheduler should start");
    let former = std::mem::replace(&mut fixture.marathon, successor);
    former.signal(nix::sys::signal::Signal::SIGTERM).expect("the scheduler should stop");
    wait("the new leader", || {
        let leader = fixture.marathon.request("GET", "/v2/leader", &Value::Null).ok()?.json();
        (leader["leader"].as_str()?.rsplit(':').next()
            == fixture.marathon.address().rsplit(':').next())
        .then_some(())
    });

    let path = format!("/v2/pods/site::instances/{}", text(&instance["id"]));
    let killed = wait("the kill", || {
        fixture
            .marathon
            .request("DELETE", &path, &Value::Null)
            .ok()
            .filter(|reply| reply.status == 200)
    });
    assert_eq!(killed.json()["containers"], instance["containers"]);

    stable_instance(&fixture, 2);
    assert_eq!(fixture.mezzo(&["exec", "b.site", "ls", "pages"]), "kept");
    fixture.mezzo(&["app", "scale", "site", "0", "--wait"]);
}

#[test]
fn app_with_tty_has_a_terminal() {
    let fixture = Fixture::start();
    fixture.deploy(&with(
        sleeper("/console", 1),
        json!({ "tty": true, "cmd": "[ -t 0 ] && echo terminal; exec cat" }),
    ));
    wait("the output", || (fixture.mezzo(&["logs", "console"]) == "terminal").then_some(()));
    assert!(fixture.mezzo(&["logs", "--timestamps", "console"]).ends_with("Z terminal"));
}
