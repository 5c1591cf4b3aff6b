//! Working directory, environment, name resolution and logs of a container of type DOCKER.

use serde_json::json;

use super::{Fixture, assert_failed, succeeded};
use crate::tasks::volumes::Client;

#[test]
fn relative_command_starts_in_the_root_directory() {
    let script = r"printf '#!/bin/sh\npwd' >start.sh; chmod +x start.sh";
    let fixture = Fixture::start(&[])
        .with_image(script, &["--config.entrypoint=", "--config.cmd=./start.sh"]);
    assert_eq!(fixture.mezzo(&["run", "--image", &fixture.busybox]), "/");
    for directory in ["/tmp", "/start.sh"] {
        let option = format!("--docker-option=workdir={directory}");
        let output = fixture.cluster.mezzo(&["run", "--image", &fixture.busybox, &option]);
        let names = format!(r#"(program "./start.sh", working directory "{directory}")"#);
        assert_failed(&output.expect("mezzo should run"), &names);
    }
}

#[test]
fn environment_has_host_name_and_terminal() {
    let fixture = Fixture::start(&[]);
    // A shell would set these variables itself.
    let env = |flags: &[&str]| {
        fixture.mezzo(&[&["run", "--image", &fixture.busybox], flags, &["--", "env"]].concat())
    };
    let plain = env(&[]);
    let host = fixture.shell(&[], "hostname");
    assert!(plain.contains(&format!("HOSTNAME={host}\n")) && !plain.contains("TERM="), "{plain}");
    let own = env(&["--docker-option=tty", "--docker-option=hostname=box"]);
    assert!(own.contains("HOSTNAME=box") && own.contains("TERM=xterm"), "{own}");
}

#[test]
fn dns_parameters_change_the_resolver_files() {
    let flags = [
        "--docker-option=dns=192.0.2.1",
        "--docker-option=dns=::1",
        "--docker-option=dns-search=a.test",
        "--docker-option=dns-search=b.test",
        "--docker-option=dns-option=ndots:2",
        "--docker-option=add-host=db:::2",
    ];
    assert_eq!(
        Fixture::start(&[]).shell(&flags, "cat /etc/resolv.conf; head -1 /etc/hosts"),
        "nameserver 192.0.2.1\nnameserver ::1\nsearch a.test b.test\noptions ndots:2\n::2\tdb"
    );
}

#[test]
fn logging_options_without_an_equivalent_give_a_warning() {
    let flags = [
        "--docker-option=log-driver=splunk",
        "--docker-option=log-opt=splunk-token=hunter2",
        "--docker-option=log-opt=max-file=50",
    ];
    let output = Fixture::start(&[]).try_shell(&flags, "echo ran");
    assert_eq!(succeeded(&output), "ran");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains("ignoring log-driver=splunk, log-opt=splunk-token:"), "{stderr}");
    assert!(stderr.contains("max-file=5, the closest"), "{stderr}");
}

#[test]
fn logging_options_limit_the_output_even_after_an_agent_restart() -> anyhow::Result<()> {
    let mut fixture = Fixture::start(&[]);
    let flags = [
        "--detach",
        "--docker-option=log-driver=json-file",
        "--docker-option=log-opt=max-size=1m",
        "--docker-option=log-opt=max-file=2",
    ];
    let wait = "until test -e $MESOS_SANDBOX/go; do sleep 0.05; done";
    let write = "for n in 1 2 3; do yes $n | head -c 1048576; done";
    fixture.shell(&flags, &format!("{wait}; {write}; sleep 1000"));

    fixture.cluster.kill_agent()?;
    fixture.cluster.start_agent()?;
    let sandbox = fixture.cluster.sandboxes().pop().expect("a sandbox should exist");
    std::fs::write(sandbox.join("go"), "")?;

    let read = |name| std::fs::read(sandbox.join(name)).ok();
    fixture
        .cluster
        .wait("the second rotation", |_| read("stdout.1").filter(|data| data.starts_with(b"2")))?;
    // A rotation removes the oldest file last.
    fixture
        .cluster
        .wait("the removal of stdout.2", |_| read("stdout.2").is_none().then_some(()))?;
    assert_eq!(read("stderr"), Some(Vec::new()));
    Ok(())
}

/// mesos-compose sends `network_infos` with every task.
#[test]
fn only_type_docker_ignores_network_infos_and_leaves_the_sandbox() {
    let fixture = Fixture::start(&[]);
    let mut client = Client::subscribe(&fixture.cluster, None);
    for (id, kind, networks, directory, state) in [
        ("docker", "DOCKER", json!([{"name": "default"}]), "/", "TASK_FINISHED"),
        ("mesos", "MESOS", json!([]), "$MESOS_SANDBOX", "TASK_FINISHED"),
        ("network", "MESOS", json!([{"name": "default"}]), "", "TASK_FAILED"),
    ] {
        let offer = client.offer(|resource| resource["name"] == "ports");
        let scalar =
            |name, value| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
        let task = json!({
            "name": id, "task_id": {"value": id}, "agent_id": offer["agent_id"],
            "resources": [scalar("cpus", 0.1), scalar("mem", 32.0)],
            "command": {"value": format!("test $(pwd) = {directory}")},
            "container": {
                "type": kind, "network_infos": networks,
                "docker": {"image": fixture.busybox, "network": "HOST"},
                "mesos": {"image": {"type": "DOCKER", "docker": {"name": fixture.busybox}}},
            },
        });

        let launch = json!([{"type": "LAUNCH", "launch": {"task_infos": [task]}}]);
        client.accept(&fixture.cluster, &offer, launch);
        let status = client.end_of(&fixture.cluster, id);
        assert_eq!(status["state"], state, "{status}");
    }
}
