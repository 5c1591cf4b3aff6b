//! The calls and their effects for each kind of container.

use mezzo_sdk::v1::task_status::Reason;
use mezzo_sdk::{Image, Pod, Secret};
use mezzo_tests_harness::{Daemon, Registry};
use nix::sys::stat::{Mode, SFlag, makedev, mknod};

use super::*;
use crate::api::executors::{TestFramework, test_executor};
use crate::api::http::{JSON, request_to};
use crate::framework::task;
use crate::images::assert_failed;

/// Creates a device node without a driver. An allowed open fails with ENXIO, and a denied open with
/// EPERM.
pub(super) fn device(cluster: &Cluster, minor: u64) -> PathBuf {
    let path = cluster.directory().join(format!("fpga{minor}"));
    mknod(&path, SFlag::S_IFCHR, Mode::empty(), makedev(195, 240 + minor)).unwrap();
    fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o666)).unwrap();
    path
}

pub(super) fn may_open(device: &Path) -> String {
    format!("cat {} 2>&1 | grep -q 'No such device'", device.display())
}

/// Returns the containers in the requests of `call`.
fn containers(plugin: &Plugin, call: &str) -> Vec<Value> {
    let calls = plugin.calls().into_iter().filter(|entry| entry["call"] == call);
    calls.map(|mut entry| entry["container"].take()).collect()
}

#[tokio::test]
async fn plugins_run_in_order_and_must_not_set_the_same_key() {
    let mut cluster = start_master();
    let [a, b] = ["a", "b"].map(|name| Plugin::scripted(&cluster, name));
    start_agent(&mut cluster, &[&a.flag(), &b.flag()]);
    let mut probe = Probe::connect_in_role(&cluster, "web").await;

    let hidden = format!("test ! -e {}", a.socket.display());
    let plain = task("t").label("team", "blue").secret("TOKEN", Secret::value("hunter2"));
    finishes(&mut probe, plain.shell(hidden)).await;
    a.wait_for_containers(&cluster, 0);

    let calls = a.calls().into_iter().filter(|entry| entry["container"].is_object());
    let calls = Vec::from_iter(calls.map(|entry| format!("{}.{}", entry["plugin"], entry["call"])));
    assert_eq!(
        calls.join(" ").replace('"', ""),
        "a.Prepare b.Prepare a.Isolate b.Isolate a.Attach b.Attach b.Cleanup a.Cleanup"
    );

    let attached = &containers(&a, "Attach")[0];
    let fields = ["kind", "task_id", "role", "user", "labels"].map(|field| &attached[field]);
    assert_eq!(json!(fields), json!(["TASK", "t", "web", "root", {"team": "blue"}]));
    assert_eq!(attached["resources"]["mem"]["scalar"], 32.0);
    assert!(["pid", "cgroups", "sandbox"].iter().all(|field| !attached[field].is_null()));
    assert!(!json!(a.calls()).to_string().contains("hunter2"));

    for plugin in [&a, &b] {
        plugin.script(json!({"Prepare": {"environment": {"SITE": plugin.name}}}));
    }
    let status = probe.run(task("conflict").shell("true")).await;
    assert_failed_with(&status, "plugins 'a' and 'b' both set the variable 'SITE'");
}

#[tokio::test]
async fn plugins_apply_to_pods_with_and_without_images() {
    let mut cluster = start_master();
    let registry = Registry::start().unwrap();
    let image = Image::named(registry.push_busybox("busybox", "", &["--config.cmd=sh"]).unwrap());
    let plugin = Plugin::scripted(&cluster, "p");
    let device = device(&cluster, 0);
    let [source, target] = ["source", "target"].map(|name| cluster.directory().join(name));
    fs::write(&source, "mounted").and_then(|()| fs::write(&target, "")).unwrap();

    plugin.script(json!({
        "Prepare": {"environment": {"SITE": "north"}, "labels": {"site": "north"}},
        "Isolate": {"mounts": [{"host_path": source, "container_path": target}], "devices": [{"path": device}]},
    }));
    start_agent(&mut cluster, &[&plugin.flag()]);
    let mut probe = Probe::connect(&cluster).await;

    let script =
        format!("test $SITE = north && grep mounted {} && {}", target.display(), may_open(&device));
    let pod = Pod::new("pod").task(task("host").shell(&script));
    probe.launch_pod(pod.task(task("image").image(image).shell(&script)));
    for id in ["host", "image"] {
        let status = probe.until_ended(id).await;
        assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");
        assert_eq!(status.plugin_labels.unwrap().labels[0].key, "site");
    }
    assert_eq!(fs::read_to_string(target).unwrap(), "", "the host should not see the mount");

    let [pod, tasks @ ..]: [Value; 3] = containers(&plugin, "Isolate").try_into().unwrap();
    assert_eq!(pod["kind"], "POD");
    assert!(tasks.iter().all(|task| task["kind"] == "TASK" && task["parent_id"] == pod["id"]));

    plugin.script(json!({"Prepare": {"rejection": "no pods"}}));
    probe.launch_pod(Pod::new("second").task(task("rejected").shell("true")));
    assert_failed_with(&probe.until_ended("rejected").await, "plugin 'p' rejected");
    plugin.wait_for_containers(&cluster, 0);
}

#[tokio::test]
async fn plugins_apply_to_nested_and_standalone_containers() {
    let mut cluster = start_master();
    let plugin = Plugin::scripted(&cluster, "p");
    let device = device(&cluster, 0);
    plugin.script(json!({
        "Prepare": {"environment": {"CODE": "7"}},
        "Isolate": {"devices": [{"path": device}]},
    }));
    start_agent(&mut cluster, &[&plugin.flag(), "--allow-standalone-containers"]);

    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("parent").user("nobody").shell("sleep 1000"));
    let status = probe.until_state("parent", TaskState::TaskRunning).await;
    let parent = status.container_status.unwrap().container_id.unwrap().value;

    let call = |name: &str, content: Value| {
        let body = json!({"type": name.to_uppercase(), name: content}).to_string();
        request_to(cluster.agent_address(), "POST", "/api/v1", &[JSON], body.as_bytes())
    };
    let scalar = |name, value| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
    for (kind, id, resources) in [
        ("NESTED", json!({"value": "n", "parent": {"value": parent}}), json!([])),
        ("STANDALONE", json!({"value": "s"}), json!([scalar("cpus", 1), scalar("mem", 32)])),
    ] {
        let command =
            json!({"value": format!("{} && exit $CODE", may_open(&device)), "user": "nobody"});
        let launch = json!({"container_id": id, "command": command, "resources": resources});
        let launched = call("launch_container", launch);
        assert!(launched.code == 200, "{}", launched.text());

        let ended = call("wait_container", json!({"container_id": id})).json();
        assert_eq!(ended["wait_container"]["exit_status"], 7 << 8, "{kind}");
        plugin.wait_for_containers(&cluster, 1);
        assert_eq!(containers(&plugin, "Cleanup").pop().unwrap()["kind"], kind);
    }
}

#[tokio::test]
async fn failed_update_fails_only_the_new_task_of_an_executor() {
    let mut cluster = start_master();
    let plugin = Plugin::scripted(&cluster, "p");
    let device = device(&cluster, 0);
    plugin.script(json!({
        "Prepare": {"labels": {"site": "north"}},
        "Isolate": {"devices": [{"path": device}]},
        "Update": "fail",
    }));
    start_agent(&mut cluster, &[&plugin.flag()]);

    let executor = test_executor();
    let mut framework = TestFramework::connect(&cluster).await;
    framework.launch(&executor, "first", "wait").await;
    framework.until_state("first", TaskState::TaskRunning).await;

    framework.launch(&executor, "refused", "wait").await;
    let status = framework.until_ended("refused").await;
    assert_failed_with(&status, "plugin 'p' failed in Update: out of order");
    assert_eq!(status.reason(), Reason::ContainerUpdateFailed);

    plugin.script(json!({}));
    framework.launch(&executor, "third", "wait").await;
    let status = framework.until_state("third", TaskState::TaskRunning).await;
    assert_eq!(status.plugin_labels.unwrap().labels[0].key, "site");
    assert_eq!(listed_task(&cluster, "first")["state"], "TASK_RUNNING");

    let updated = containers(&plugin, "Update").pop().unwrap();
    assert_eq!(updated["resources"]["mem"]["scalar"], 128.0 + 2.0 * 32.0);
    let cgroups = updated["cgroups"].as_object().unwrap().values();
    let join = String::from_iter(cgroups.map(|path| format!("echo $$ >{path}/cgroup.procs;")));
    let opened = Command::new("sh").args(["-ec", &(join + &may_open(&device))]).status();
    assert!(opened.unwrap().success(), "the updates should keep the plugin's device");
}

#[test]
fn failed_update_undoes_a_resize() {
    let mut cluster = start_master();
    let plugin = Plugin::scripted(&cluster, "p");
    start_agent(&mut cluster, &[&plugin.flag()]);
    mezzo(&cluster, &["run", "--detach", "--name=t", "--", "sleep", "1000"]);
    mezzo(&cluster, &["resize", "t", "--mem=64"]);

    plugin.script(json!({"Update": "fail"}));
    let refused = cluster.mezzo(&["resize", "t", "--mem=128"]).unwrap();
    assert_failed(&refused, "plugin 'p' failed in Update");
    let updates = containers(&plugin, "Update");
    let sizes = Vec::from_iter(updates.iter().map(|update| &update["resources"]["mem"]["scalar"]));
    assert_eq!(json!(sizes), json!([64.0, 128.0, 64.0]));
    assert_eq!(listed_task(&cluster, "t")["state"], "TASK_RUNNING");

    // The failure is logged on a blocking thread. Its line names the container, also after a
    // recovery.
    let task = listed_task(&cluster, "t");
    let container = updates[0]["id"].as_str().unwrap();
    let framework = task["framework_id"].as_str().unwrap();
    let line = format!(
        "container{{container={container} framework={framework:?} executor=\"t\"}}: mezzo_plugins"
    );
    let logged = |cluster: &Cluster| cluster.count_log_lines(Daemon::Agent, &line);
    assert!(logged(&cluster) > 0, "{}", cluster.logs());

    kill_agent(&mut cluster);
    cluster.start_agent().unwrap();
    let before = logged(&cluster);
    wait("the restarted agent to log a failed update", || {
        cluster.mezzo(&["resize", "t", "--mem=128"]).unwrap();
        (logged(&cluster) > before).then_some(())
    });
}
