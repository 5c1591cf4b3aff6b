//! A nested container stays within the limits, the privileges and the permissions of its parent.

use mezzo_sdk::Image;
use mezzo_sdk::v1::task_status::Reason;
use mezzo_tests_harness::{Daemon, Registry};
use serde_json::json;

use super::{Fixture, in_container, parent, shell};

#[tokio::test]
async fn limits_of_the_task_apply_at_every_level() {
    let mut f = Fixture::start(parent().user("root").ports(1), &["--ports-policy=enforce"]).await;
    f.launch("P.child", shell("exec sleep 1000"));

    let bind = |port| {
        format!(
            "perl -MSocket -e 'socket S, AF_INET, SOCK_STREAM, 0; exit !bind S, sockaddr_in({port}, INADDR_ANY)'"
        )
    };
    for (name, script, status) in [
        ("own-port", bind(31000), 0),
        ("other-port", bind(31001), 1 << 8),
        ("device", "head -c0 /dev/kmsg || mknod kmsg c 1 11".to_owned(), 1 << 8),
    ] {
        f.launch(&format!("P.child.{name}"), shell(&script));
        assert_eq!(f.wait(&format!("P.child.{name}"))["exit_status"], status, "{name}");
    }

    f.call("LAUNCH_CONTAINER", "P.child.memory", shell("head -c 200M /dev/zero | tail"));
    let status = f.probe.until_ended("parent").await;
    assert_eq!(status.reason(), Reason::ContainerLimitationMemory, "{status:?}");
    f.until_nothing_is_left().await;
}

#[tokio::test]
async fn sandboxes_share_the_disk_of_the_task_until_they_are_removed() {
    // Only a container that uses the CPU is measured again.
    let busy = parent().disk(8.0).shell("while sleep 0.1; do :; done");
    let mut f = Fixture::start(busy, &["--container-disk-watch-interval=100ms"]).await;
    let fill = || shell("head -c 5M /dev/zero >file");
    f.run("first", fill());
    f.expect("REMOVE_CONTAINER", "P.first", json!({}), 200, "");
    f.run("second", fill());
    for id in ["P.third", "P.fourth"] {
        f.call("LAUNCH_CONTAINER", id, shell("head -c 5M /dev/zero >file; exec sleep 1000"));
    }
    assert_eq!(f.probe.until_ended("parent").await.reason(), Reason::ContainerLimitationDisk);
}

#[tokio::test]
async fn ended_containers_count_towards_the_disk_of_an_idle_task_after_a_restart() {
    let mut f = Fixture::start(parent().disk(8.0), &[]).await;
    let fill = || shell("head -c 5M /dev/zero >file");
    f.run("first", fill());
    f.restart_agent();
    f.launch("P.second", fill());
    assert_eq!(f.probe.until_ended("parent").await.reason(), Reason::ContainerLimitationDisk);
}

#[tokio::test]
async fn nested_container_gets_no_more_than_its_parent() {
    let registry = Registry::start().unwrap();
    let image = registry.push_busybox("busybox", "", &[]).unwrap();
    let options = Image::named(&image).option("cap-drop", "CHOWN").option("ulimit", "nofile=100");
    let task = parent().image(options).user("app").network("none");
    let f = Fixture::start(task, &["--allow-privileged"]).await;

    let docker = |key, value| json!({ "type": "DOCKER", "docker": { "image": image, "parameters": [{ "key": key, "value": value }] } });
    for (container, fragment) in [
        (json!({ "type": "MESOS" }), "needs an image"),
        (docker("user", "root"), "cannot run as 'root'"),
        (docker("privileged", "true"), "only if its parent is privileged"),
        (docker("cap-add", "CHOWN"), "only capabilities that its parent has"),
        (docker("ulimit", "nofile=101"), "cannot raise"),
        (docker("security-opt", "seccomp=unconfined"), "seccomp profile"),
        (docker("ipc", "host"), "own IPC namespace"),
        (docker("net", "bridge"), "network of its pod or parent"),
        (docker("volume", "/etc:/host"), "--allowed-host-paths"),
        (docker("volume", "data:/data"), "only a framework"),
    ] {
        f.expect("LAUNCH_CONTAINER", "P.child", in_container("true", container), 400, fragment);
    }

    let script = "id; hostname; ulimit -n; readlink /proc/self/ns/net; grep -E '^(Cap|NoNew|Seccomp:)' /proc/self/status";
    let inherited = f.run("child", in_container(script, docker("group-add", "0")));
    assert_eq!(inherited, f.session("P.exec", shell(script)).text());

    // A volume from the parent's sandbox must not lead to the host through a symbolic link.
    assert_eq!(
        f.session("P.link", shell("cd $MESOS_SANDBOX; ln -s /etc link; echo own >file")).text(),
        ""
    );
    let mounting = |path| {
        let mut container = docker("rm", "true");
        let source =
            json!({ "type": "SANDBOX_PATH", "sandbox_path": { "type": "PARENT", "path": path } });
        container["volumes"] =
            json!([{ "mode": "RO", "container_path": "/shared", "source": source }]);
        in_container("cat /shared", container)
    };
    f.expect("LAUNCH_CONTAINER", "P.volume", mounting("link/passwd"), 400, "volume");
    assert_eq!(f.run("volume", mounting("file")), "own\n");
}

#[tokio::test]
async fn each_call_needs_its_own_permission() {
    let allow = |user| json!([{ "principals": { "type": "ANY" }, "users": { "values": [user] } }]);
    let acls = json!({
        "permissive": false,
        "launch_nested_containers_under_parent_with_user": allow("nobody"),
        "launch_nested_containers_as_user": allow("daemon"),
        "launch_nested_container_sessions_as_user": allow("nobody"),
        "launch_standalone_containers": allow("daemon"),
    });
    let mut f =
        Fixture::start(parent(), &[&format!("--acls={acls}"), "--allow-standalone-containers"])
            .await;

    let resources = ["cpus", "mem"]
        .map(|name| json!({ "name": name, "type": "SCALAR", "scalar": { "value": 32 } }));
    f.launch(
        "alone",
        json!({ "command": { "value": "true", "user": "daemon" }, "resources": resources }),
    );

    for (kind, id, action) in [
        ("LAUNCH_CONTAINER", "P.child", "launch_nested_containers_as_user"),
        (
            "LAUNCH_NESTED_CONTAINER_SESSION",
            "P.child",
            "launch_nested_container_sessions_under_parent_with_user",
        ),
        ("ATTACH_CONTAINER_OUTPUT", "P", "attach_containers_output"),
        ("WAIT_CONTAINER", "P", "wait_nested_containers"),
        ("KILL_CONTAINER", "P", "kill_nested_containers"),
        ("REMOVE_CONTAINER", "P", "remove_nested_containers"),
        ("LAUNCH_CONTAINER", "other", "launch_standalone_containers"),
        ("WAIT_CONTAINER", "alone", "wait_standalone_containers"),
        ("KILL_CONTAINER", "alone", "kill_standalone_containers"),
        ("REMOVE_CONTAINER", "alone", "remove_standalone_containers"),
    ] {
        f.expect(kind, id, json!({}), 403, action);
    }
    assert!(f.input("P", []).body().contains("attach_containers_input"));

    for line in ["LAUNCH_CONTAINER alone: true", "LAUNCH_NESTED_CONTAINER_SESSION"] {
        f.cluster
            .wait(line, |cluster| (cluster.count_log_lines(Daemon::Agent, line) == 1).then_some(()))
            .unwrap();
    }
}
