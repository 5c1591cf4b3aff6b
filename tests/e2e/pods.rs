//! Pods: task groups with the default executor.

use std::time::Duration;

use mezzo_sdk::resource::{reserved, scalar, volume};
use mezzo_sdk::v1::TaskState::{self, TaskFailed, TaskFinished, TaskKilled};
use mezzo_sdk::v1::TaskStatus;
use mezzo_sdk::v1::task_status::Reason;
use mezzo_sdk::{Check, Event, HealthCheck, Image, Pod, Port, Task, Volume, operation};
use mezzo_tests_harness::{Cluster, Options, Registry, Tab, http_get};
use serde_json::{Value, json};

use crate::apps::wait;
use crate::framework::{Probe, task};
use crate::images::succeeded;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

fn start() -> Cluster {
    Cluster::start(Options::default()).expect("the cluster should start")
}

#[track_caller]
fn mezzo(cluster: &Cluster, arguments: &[&str]) -> String {
    succeeded(&cluster.mezzo(arguments).expect("mezzo should run"))
}

/// Returns an unprivileged task that sees the pod's directory `files` as `shared`.
fn member(id: &str, script: &str) -> Task {
    task(id).user("nobody").volume(Volume::pod("files", "shared")).shell(script)
}

async fn ends_as(probe: &mut Probe, id: &str, state: TaskState) -> TaskStatus {
    let status = probe.until_ended(id).await;
    assert_eq!(status.state(), state, "{status:?}");
    status
}

async fn until_status(probe: &mut Probe, id: &str, is_wanted: impl Fn(&TaskStatus) -> bool) {
    let has_arrived = |probe: &Probe| probe.updates.get(id).into_iter().flatten().any(&is_wanted);
    probe.until(&format!("a status of {id}"), has_arrived).await;
}

async fn until_released(probe: &mut Probe, cluster: &Cluster) {
    let is_released = || {
        cluster.leaks().is_empty()
            && cluster.master_metric("master/mem_used").is_ok_and(|used| used == 0.0)
    };
    probe.until_seen("the pod to be removed", is_released).await;
}

#[tokio::test]
async fn tasks_share_network_and_volumes_across_restarts() {
    let registry = Registry::start().unwrap();
    let image = Image::named(registry.push_busybox("busybox", "", &["--config.cmd=sh"]).unwrap());
    let agent_flags = vec!["--bridge-subnet=10.88.0.0/24".to_owned()];
    let mut cluster =
        Cluster::start(Options { agent_flags, root_submissions: false, ..Options::default() })
            .unwrap();
    let mut probe = Probe::connect(&cluster).await;

    let pod = Pod::new("web").publish(Port::tcp(80).on_host(31080));
    let health = HealthCheck::http(80, "/")
        .delay(Duration::ZERO)
        .interval(CHECK_INTERVAL)
        .grace(Duration::from_secs(600));
    let server = task("server")
        .image(image)
        .volume(Volume::pod("files", "/srv").read_only())
        .health_check(health)
        .shell("exec httpd -f -h /srv");

    probe.launch_pod(
        pod.clone().task(server).task(member("writer", "printf hello >shared/index.html")),
    );
    ends_as(&mut probe, "writer", TaskFinished).await;
    until_status(&mut probe, "server", TaskStatus::healthy).await;
    assert_eq!(http_get("10.88.0.1:31080", "/").unwrap(), "hello");
    wait("only the server to have an init process", || (cluster.inits().len() == 1).then_some(()));

    cluster.kill_master().unwrap();
    cluster.kill_agent().unwrap();
    cluster.start_master().unwrap();
    cluster.start_agent().unwrap();
    // Skip the offers of the previous master.
    while !matches!(probe.events.next().await.unwrap(), Event::Subscribed { .. }) {}

    // A task that joins the pod after the restarts shares its loopback and its volume.
    probe.launch_pod(
        pod.task(member("client", "busybox wget -qO- 127.0.0.1 | cmp shared/index.html")),
    );
    let client = ends_as(&mut probe, "client", TaskFinished).await;

    mezzo(&cluster, &["kill", "server"]);
    let server = ends_as(&mut probe, "server", TaskKilled).await;
    let [client, server] =
        [client, server].map(|status| status.container_status.unwrap().network_infos);
    assert_eq!((client[0].name(), &client), ("bridge", &server));
    until_released(&mut probe, &cluster).await;
    assert!(http_get("10.88.0.1:31080", "/").is_err());
}

#[tokio::test]
async fn exceeded_memory_limit_ends_only_the_group_of_the_task() {
    let cluster = start();
    let mut probe = Probe::connect(&cluster).await;
    probe.launch_pod(Pod::new("p").task(member("server", "exec sleep 1000").mem(512.0)));
    probe.until_running("server").await;

    let sidecar = member("sidecar", "trap 'exit 7' TERM; touch shared/trapped; sleep 1000 & wait")
        .check(Check::shell("touch shared/checked").delay(Duration::ZERO))
        .kill_grace(Duration::from_secs(600));
    // The check runs only after the agent has seen the sidecar start. An earlier kill would have no
    // grace period.
    let hog =
        "until ls shared/trapped shared/checked; do sleep 0.1; done; head -c 200M /dev/zero | tail";
    probe.launch_pod(Pod::new("p").task(sidecar).task(member("hog", hog)));

    assert_eq!(
        ends_as(&mut probe, "hog", TaskFailed).await.reason(),
        Reason::ContainerLimitationMemory
    );
    let sidecar = ends_as(&mut probe, "sidecar", TaskKilled).await;
    assert_eq!(sidecar.termination.unwrap().exit_code, Some(7));

    let cause = "Killed because task 'hog' of its group ended with TASK_FAILED";
    wait("the explanation", || {
        mezzo(&cluster, &["explain", "pod", "p"]).ends_with(cause).then_some(())
    });

    probe.launch_pod(Pod::new("p").task(member("later", "test -e shared/trapped")));
    ends_as(&mut probe, "later", TaskFinished).await;
    assert_eq!(probe.updates["server"].last().unwrap().state(), TaskState::TaskRunning);

    probe
        .calls
        .shutdown_executor(sidecar.agent_id.unwrap(), sidecar.executor_id.unwrap())
        .await
        .unwrap();
    ends_as(&mut probe, "server", TaskKilled).await;
    until_released(&mut probe, &cluster).await;
}

#[tokio::test]
async fn persistent_volume_is_shared_and_outlives_the_pod() {
    let cluster = start();
    let disk = reserved(scalar("disk", 64.0), "db", None);
    let data = volume(disk.clone(), "data", "files");
    let mut probe = Probe::connect_in_role(&cluster, "db").await;
    probe.apply([operation::reserve([disk]), operation::create([data.clone()])]);

    let check =
        Check::shell("exit $(cat shared/code)").delay(Duration::ZERO).interval(CHECK_INTERVAL);
    let first = Pod::new("first").resource(data.clone());
    probe.launch_pod(first.clone().task(member("server", "exec sleep 1000").check(check)));
    probe.until_running("server").await;

    probe.launch_pod(first.task(member("hook", "echo 10 >shared/code")));
    let exit_code = |status: &TaskStatus| status.check_status?.command?.exit_code;
    until_status(&mut probe, "server", |status| exit_code(status) == Some(10)).await;

    mezzo(&cluster, &["kill", "server"]);
    probe.launch_pod(
        Pod::new("second").resource(data).task(member("reader", "grep 10 shared/code")),
    );
    ends_as(&mut probe, "reader", TaskFinished).await;
}

#[tokio::test]
async fn persistent_volume_is_open_only_to_the_users_of_the_tasks() {
    let cluster = start();
    let disk = reserved(scalar("disk", 64.0), "db", None);
    let data = volume(disk.clone(), "data", "files");
    let mut probe = Probe::connect_in_role(&cluster, "db").await;
    probe.apply([operation::reserve([disk]), operation::create([data.clone()])]);
    let alone = member("alone", "test $(stat -c %a shared) = 700");
    probe.launch_pod(Pod::new("first").resource(data.clone()).task(alone));
    ends_as(&mut probe, "alone", TaskFinished).await;

    let script = "touch shared/$MESOS_TASK_ID && until test -e shared/daemon -a -e shared/bin; do sleep 0.1; done \
                  && test $(stat -c %a shared) = 770";
    let [daemon, bin] = ["daemon", "bin"].map(|user| member(user, script).user(user));
    probe.launch_pod(Pod::new("second").resource(data).task(daemon).task(bin));
    for id in ["daemon", "bin"] {
        ends_as(&mut probe, id, TaskFinished).await;
    }
}

#[tokio::test]
async fn shared_volume_has_the_disk_limit_of_the_pod() {
    let cluster = start();
    let mut probe = Probe::connect(&cluster).await;
    let writer = member("writer", "head -c 20M /dev/zero >shared/big; exec sleep 1000").mem(128.0);
    probe.launch_pod(Pod::new("p").disk(2.0).task(writer));
    assert_eq!(
        ends_as(&mut probe, "writer", TaskFailed).await.reason(),
        Reason::ContainerLimitationDisk
    );
    until_released(&mut probe, &cluster).await;
}

#[tokio::test]
async fn command_line_and_web_interface_show_each_task_of_a_pod() {
    let cluster = start();
    let mut probe = Probe::connect(&cluster).await;
    let script = "touch $MESOS_TASK_ID.txt; echo $MESOS_TASK_ID; exec sleep 1000";
    probe.launch(task("alone").shell(script));
    probe.launch_pod(Pod::new("pair").task(member("left", script)).task(member("right", script)));

    for id in ["alone", "left", "right"] {
        probe.until_running(id).await;
        wait("the log", || (mezzo(&cluster, &["logs", id]) == id).then_some(()));
        assert!(mezzo(&cluster, &["fs", id]).contains(&format!("{id}.txt")));
    }

    mezzo(&cluster, &["exec", "left", "--", "sh", "-c", "echo left > shared/file"]);
    assert_eq!(mezzo(&cluster, &["cp", "right:shared/file", "-"]), "left");
    assert!(mezzo(&cluster, &["stats", "left"]).contains("left"));
    assert!(mezzo(&cluster, &["ps", "--wide"]).contains(" POD "));
    let rows: Vec<Value> =
        serde_json::from_str(&mezzo(&cluster, &["ps", "--pod=pair", "--output=json"])).unwrap();
    assert_eq!(Vec::from_iter(rows.iter().map(|row| &row["pod"])), ["pair", "pair"]);

    let mut tab = Tab::open(cluster.address(), "", &[]).unwrap();
    let window = json!({"table": "tasks", "first": 0, "count": 10, "filter": {"pod": "pair"}});
    assert_eq!(tab.call("window", window).unwrap()["total"], 2);
    let left = json!({"frameworkId": rows[0]["framework_id"], "taskId": "left", "path": ""});
    assert_eq!(tab.call("task", left.clone()).unwrap()["pod"], "pair");
    assert!(tab.call("listFiles", left).unwrap().to_string().contains("left.txt"));
}
