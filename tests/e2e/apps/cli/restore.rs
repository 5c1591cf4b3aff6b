//! Apps after a restore of the masters.

use serde_json::json;

use super::assert_contains;
use crate::apps::{Fixture, WEB_SERVER, routed, wait};

#[test]
fn restore_keeps_newer_tasks_and_their_routes_until_they_are_adopted() {
    let mut fixture = Fixture::start();
    let create = |name: &str| {
        let flags = format!("--route {name}.localhost --min-healthy-time 0 --pre-stop-wait 0");
        fixture.cli(&format!("app create {name} -e TEXT=one {flags} --wait -- {WEB_SERVER}"));
    };

    let container = json!({
        "name": "server",
        "resources": { "cpus": 0.1, "mem": 32 },
        "exec": { "command": { "shell": "echo pod > index.html; exec busybox httpd -f -p $EP_HOST_HTTP" } },
        "endpoints": [{ "name": "http", "hostPort": 0 }],
    });
    let pod = json!({ "id": "/pod", "containers": [container], "mezzo": { "routes": ["pod.localhost"] } });
    fixture.expect(201, "POST", "/v2/pods", &pod);
    create("same");
    create("web");

    // The backup lacks the three changes that follow it.
    let backup = fixture.scratch_path("backup");
    fixture.cli(&format!("log backup {backup}"));
    fixture.cli("app restart pod");
    fixture.cli("app update web -e TEXT=two --route web.localhost --route added.localhost --wait");
    create("new");
    fixture.wait_until_deployed();
    let tasks = fixture.task_ids("/web");

    fixture.cluster.kill_master().unwrap();
    let work_dir = fixture.cluster.master_work_dir();
    std::fs::remove_dir_all(&work_dir).unwrap();
    fixture.cli(&format!("log restore {backup} --work-dir {}", work_dir.display()));
    fixture.cluster.start_master().unwrap();

    let serves_all = || {
        let page = |host| routed(fixture.marathon.router_address(), host).unwrap_or_default();
        let hosts = ["new.localhost", "pod.localhost", "same.localhost", "web.localhost"];
        assert_eq!(hosts.map(page), ["one", "pod\n", "one", "two"]);
    };
    wait("the scheduler to find the tasks", || {
        serves_all();
        let reply = fixture.marathon.request("GET", "/mezzo/v1/apps", &json!(null)).ok()?;
        if reply.status != 200 {
            return None;
        }

        let apps = reply.json();

        // Of /pod, /same and /web, only the apps that changed after the backup are held.
        let state = |index: usize| (apps[index]["held"] == true, apps[index]["ready"] == 1);
        ([0, 1, 2].map(state) == [(true, true), (false, true), (true, true)]).then_some(())
    });

    serves_all();
    let added = || routed(fixture.marathon.router_address(), "added.localhost");
    assert_eq!(added().as_deref(), Some("two"));
    assert_eq!(fixture.task_ids("/web"), tasks);
    let status = fixture.try_cli("status").stdout;
    assert_contains(&String::from_utf8_lossy(&status), "3 held (/new, /pod, /web)");
    assert_contains(&fixture.cli("app explain new"), "the backup has no definition");

    // An update of a held app takes effect only with the adoption.
    fixture.cli("app update web -e TEXT=three");
    assert_contains(&fixture.cli("app adopt web --dry-run"), "replace 1 instance");
    serves_all();

    fixture.cli("app adopt web --wait");
    assert_eq!(fixture.web_page().unwrap(), "three");
    assert_eq!(added(), None);

    fixture.cli("app adopt pod --wait");
    fixture.cli("app rm new");
    assert_eq!(fixture.get("/mezzo/v1/held"), json!([]));
}
