//! The command, user, environment and settings of a task in an image.

use std::process::Command;
use std::time::Duration;

use mezzo_sdk::v1::TaskState;
use mezzo_sdk::{HealthCheck, Image};
use serde_json::json;

use super::{Fixture, assert_failed};
use crate::framework::{Probe, task};
use crate::tasks::volumes::Client;

const APP: [&str; 7] = [
    "--config.entrypoint=echo",
    "--config.cmd=default",
    "--config.user=app",
    "--config.workingdir=/not/yet",
    "--config.env=FROM=image",
    "--config.env=BOTH=image",
    "--config.env=PATH=/bin",
];

#[test]
fn image_provides_defaults_for_unset_task_fields() {
    let fixture = Fixture::start(&[]);
    let app = fixture.registry.push_busybox("app", "", &APP).expect("the image should be pushed");
    let run =
        |extra_args: &[&str]| fixture.mezzo(&[&["run", "--image", &app], extra_args].concat());

    assert_eq!(run(&[]), "default");
    assert_eq!(run(&["--", "own"]), "own");
    let script = "id; pwd; echo $FROM $BOTH $HOME $MESOS_SANDBOX; touch $HOME/a $MESOS_SANDBOX/b";
    assert_eq!(
        run(&["--env", "BOTH=task", "--entrypoint", "sh", "--", "-ec", script]),
        "uid=1000(app) gid=1000(app) groups=50(staff),1000(app)\n/not/yet\nimage task /home/app /mnt/mesos/sandbox"
    );

    let id = |flags: &[&str]| fixture.shell(flags, "echo $(id -u) $(id -G)");
    assert_eq!(id(&[]), "0 0");
    assert_eq!(id(&["--user", "77:88", "--docker-option", "group-add=audio"]), "77 88 29");
    fixture.assert_refused(&["--user", "stranger"], "stranger");
    // Container user ids map to host user ids by adding an offset. For this id the sum would wrap
    // around to 0, the host's root.
    fixture.assert_refused(&["--user", "2415919104"], "2415919104");
    assert_eq!(fixture.shell(&[], "pwd"), "/");

    let empty =
        fixture.registry.push_busybox("no-command", "", &[]).expect("the image should be pushed");
    let refused = fixture.cluster.mezzo(&["run", "--image", &empty]).expect("mezzo should run");
    assert_failed(&refused, "no-command:latest' has no default command");
}

#[test]
fn docker_parameters_take_effect() {
    let fixture = Fixture::start(&[]);
    let shell_with_option = |option, script| fixture.shell(&["--docker-option", option], script);
    assert_eq!(shell_with_option("shm-size=3m", "stat -f -c '%b %S' /dev/shm"), "768 4096");
    assert_eq!(
        shell_with_option("ulimit=nofile=100:200", "echo $(ulimit -Sn) $(ulimit -Hn)"),
        "100 200"
    );
    assert_eq!(
        shell_with_option("cap-drop=ALL", "grep CapEff /proc/self/status"),
        "CapEff:\t0000000000000000"
    );
    assert_eq!(
        shell_with_option("tty=true", "tty; echo own >/dev/tty; echo error >&2"),
        "/dev/pts/0\r\nown\r\nerror"
    );

    // Bit 23 is `CAP_SYS_NICE`.
    let sys_nice = "echo $(( 0x$(grep CapEff /proc/self/status | cut -f 2) >> 23 & 1 ))";
    assert_eq!(
        (shell_with_option("cap-add=SYS_NICE", sys_nice), fixture.shell(&[], sys_nice)),
        ("1".into(), "0".into())
    );

    assert_eq!(
        shell_with_option("hostname=box", "echo $(hostname) $(cat /etc/hostname) $(hostname -i)"),
        "box box 127.0.0.1"
    );

    let script = r"httpd -p 80 -h /etc; printf 'GET /hostname HTTP/1.0\n\n' | nc 127.0.0.1 80 | grep -c $(hostname)";
    assert_eq!(shell_with_option("network=none", script), "1");
    let host = std::fs::read_link("/proc/self/ns/net")
        .expect("the link should be readable")
        .display()
        .to_string();
    assert_ne!(shell_with_option("network=none", "readlink /proc/self/ns/net"), host);
    assert_eq!(fixture.shell(&[], "readlink /proc/self/ns/net"), host);

    let script = "touch /tmp/a $MESOS_SANDBOX/b; ! touch /c 2>/dev/null && stat -f -c '%T %b' /tmp";
    assert_eq!(
        fixture.shell(&["--read-only", "--docker-option", "tmpfs=/tmp:size=1m"], script),
        "tmpfs 256"
    );
    fixture.assert_refused(&["--docker-option", "link=db"], "parameter \"link\"");
    fixture.assert_refused(&["--docker-option", "network=container:db"], "the network name");
}

/// Uses the fields that Marathon 1.10 sets for an app with a Docker container on the host network.
#[test]
fn runs_docker_task_of_marathon() {
    let fixture = Fixture::start(&[]);
    let mut client = Client::subscribe(&fixture.cluster, None);
    let offer = client.offer(|resource| resource["name"] == "ports");
    let id = "web.instance-5a1f0c3e-0000-4000-8000-000000000000._app.1";
    let variable = |name, value| json!({"name": name, "value": value});
    let scalar = |name, value| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
    let script =
        r#"[ "$MARATHON_APP_ID $PORT0 $(id -u)" = "/web 31000 65534" ] && touch /data/here"#;
    let task_info = json!({
        "name": "web", "task_id": {"value": id}, "agent_id": offer["agent_id"],
        "resources": [
            scalar("cpus", 0.1), scalar("mem", 32.0),
            {"name": "ports", "type": "RANGES", "ranges": {"range": [{"begin": 31000, "end": 31000}]}},
        ],
        "command": {"shell": false, "arguments": ["sh", "-c", script], "environment": {"variables": [
            variable("MARATHON_APP_ID", "/web"), variable("MARATHON_APP_DOCKER_IMAGE", &fixture.busybox),
            variable("MESOS_TASK_ID", id), variable("HOST", "127.0.0.1"), variable("PORT0", "31000"),
        ]}},
        "container": {
            "type": "DOCKER",
            "volumes": [{"container_path": "/data", "host_path": "data", "mode": "RW"}],
            "docker": {
                "image": fixture.busybox, "network": "HOST", "privileged": false, "force_pull_image": false,
                "parameters": [{"key": "label", "value": format!("MESOS_TASK_ID={id}")}],
            },
        },
        "health_check": {
            "type": "COMMAND", "command": {"value": "true"}, "delay_seconds": 15, "interval_seconds": 60,
            "timeout_seconds": 20, "consecutive_failures": 3, "grace_period_seconds": 300,
        },
        "kill_policy": {"grace_period": {"nanoseconds": 5_000_000_000_u64}},
        "labels": {"labels": [{"key": "HAPROXY_GROUP", "value": "external"}]},
        "discovery": {"visibility": "FRAMEWORK", "name": "web", "ports": {"ports": [{"number": 31000, "protocol": "tcp"}]}},
    });

    client.accept(
        &fixture.cluster,
        &offer,
        json!([{"type": "LAUNCH", "launch": {"task_infos": [task_info]}}]),
    );
    let status = client.end_of(&fixture.cluster, id);
    assert_eq!(status["state"], "TASK_FINISHED", "{status}");
    // Mesos clients reject unknown JSON fields, so the status must not contain `image`, a field
    // that only Mezzo has.
    assert_eq!(status["container_status"].get("image"), None);
}

#[tokio::test]
async fn health_check_runs_like_its_task_even_after_the_launcher_died() {
    let mut fixture = Fixture::start(&[]);
    let app = fixture.registry.push_busybox("app", "", &APP).expect("the image should be pushed");
    let mut probe = Probe::connect(&fixture.cluster).await;

    let script = "echo $(id -u) $FROM $(pwd) $(readlink /proc/self/ns/user) $(grep CapBnd /proc/self/status)";
    let check = HealthCheck::shell(format!(
        "{script} >$MESOS_SANDBOX/new && mv $MESOS_SANDBOX/new $MESOS_SANDBOX/check"
    ));
    let check = check.delay(Duration::ZERO).interval(Duration::from_millis(100));
    probe.launch(
        task("app")
            .image(Image::named(app))
            .shell(format!("{script}; sleep 1000"))
            .health_check(check),
    );
    probe.until_running("app").await;

    let sandbox = fixture.cluster.sandboxes().pop().expect("a sandbox should exist");
    let read = |name| std::fs::read_to_string(sandbox.join(name)).unwrap_or_default();
    probe.until_seen("a check", || !read("check").is_empty() && !read("stdout").is_empty()).await;
    assert!(read("stdout").starts_with("1000 image /not/yet user:"), "{}", read("stdout"));
    assert_eq!(read("check"), read("stdout"));

    fixture.cluster.kill_agent().expect("the agent should be killed");
    assert!(fixture.cluster.kill_launcher().expect("the launcher should be killed"));
    fixture.cluster.start_agent().expect("the agent should start");
    std::fs::remove_file(sandbox.join("check")).expect("the old result should be removed");
    probe.until_seen("a check through the new launcher", || !read("check").is_empty()).await;
    assert_eq!(read("check"), read("stdout"));
    assert!(!probe.has_reached("app", TaskState::TaskFailed));
}

/// Tests an attack by a task that lacks `CAP_SETUID`. It changes the owner of its sandbox and tries
/// to open the memory of its PID 1, to influence its health check. The check must still run with
/// the task's own user, capabilities and environment.
#[tokio::test]
async fn task_cannot_choose_user_or_environment_of_its_health_check() {
    let mut fixture = Fixture::start(&[]);
    let app = fixture.registry.push_busybox("app", "", &APP).expect("the image should be pushed");
    let mut probe = Probe::connect(&fixture.cluster).await;

    let script = "echo $(id -u) $(id -G) $FROM $(grep CapBnd /proc/self/status)";
    let check = HealthCheck::shell(format!("cd $MESOS_SANDBOX; {script} >new && mv new check"));
    let check = check.delay(Duration::ZERO).interval(Duration::from_millis(100));
    let image = Image::named(app).option("user", "0");
    let image = image.option("cap-drop", "SETUID").option("cap-add", "SYS_PTRACE");
    let attack = "chown 1000:1000 $MESOS_SANDBOX && ! (true 3<>/proc/1/mem)";
    let line = format!("if {attack}; then {script}; else echo unexpected; fi; sleep 1000");
    probe.launch(task("app").image(image).shell(line).health_check(check));
    probe.until_running("app").await;

    let sandbox = fixture.cluster.sandboxes().pop().expect("a sandbox should exist");
    let read = |name| std::fs::read_to_string(sandbox.join(name)).unwrap_or_default();
    probe.until_seen("a check", || !read("check").is_empty() && !read("stdout").is_empty()).await;
    assert!(read("stdout").starts_with("0 "), "{}{}", read("stdout"), read("stderr"));

    fixture.cluster.kill_agent().expect("the agent should be killed");
    assert!(fixture.cluster.kill_launcher().expect("the launcher should be killed"));
    fixture.cluster.start_agent().expect("the agent should start");
    std::fs::remove_file(sandbox.join("check")).expect("the old result should be removed");
    probe.until_seen("a check through the new launcher", || !read("check").is_empty()).await;
    assert_eq!(read("check"), read("stdout"));
}

/// With this many layers, the overlay's mount options exceed one memory page. Other tools truncated
/// them (containerd#2153, MESOS-6327).
#[test]
fn image_with_many_layers_shows_all_of_them() {
    let fixture = Fixture::start(&[]);
    let script = r#"cd "$(mktemp -d)"; trap 'rm -r "$PWD"' EXIT
        for n in $(seq 130); do echo $n | tee top >layer-$n; tar cf t top layer-$n; umoci raw add-layer --image "$0" t; done"#;
    let status = Command::new("sh")
        .args(["-ec", script, &fixture.registry.local_reference("busybox")])
        .status();
    assert!(status.expect("sh should run").success());
    fixture.registry.push("busybox").expect("the image should be pushed");
    assert_eq!(fixture.shell(&[], "echo $(ls /layer-* | wc -l) $(cat /top)"), "130 130");
}
