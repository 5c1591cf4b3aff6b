//! An image with Debian's nginx, which listens on port 80.

use std::process::{Child, Command, Stdio};

use mezzo_tests_harness::{Cluster, Options, binary, end_of, first_line};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use super::{Fixture, on_host, page};
use crate::comparisons::engine::build_image;
use crate::tasks::volumes::Client;

/// A `mezzo dev` that gets Ctrl-C when it is dropped.
struct Dev(Child);

impl Drop for Dev {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGINT);
        let _ = end_of(&mut self.0);
    }
}

#[test]
fn dev_cluster_publishes_nginx_on_loopback() -> anyhow::Result<()> {
    let image = build_image("nginx");
    let mut cluster = Cluster::prepare(Options::default())?;
    let mut command = Command::new(binary("mezzo")?);
    command.args(["dev", "--data-dir"]).arg(cluster.directory()).stdout(Stdio::piped());
    let mut dev = Dev(command.env("MEZZO_IMAGE_DISK_HEADROOM", "0").spawn()?);
    cluster.set_master(first_line(&mut dev.0)?.trim().trim_start_matches("ready "));
    // Bind `dev` again, so that it stops before the fixture removes its directory.
    let fixture = Fixture { cluster };
    let dev = dev;

    fixture.mezzo(&["run", "-d", "--name", "web", "--image", &image, "-p", "8000:80"]);
    assert_eq!(page("127.0.0.1:8000"), "welcome\n");
    assert!(fixture.mezzo(&["ps"]).contains("8000->80/tcp"));
    assert_eq!(fixture.shell(&["-p", "80"], "echo $PORT0"), "31000");
    for port in [80, 5050, 5051, 8080] {
        let explanation = format!("no agent offers host port {port}");
        fixture.assert_refused(&["-p", &format!("{port}:80")], &explanation);
    }

    drop(dev);
    assert_eq!(on_host("ip link show type bridge; nft list tables | sed /mezzo_transit/d"), "");
    Ok(())
}

/// Uses the fields that Marathon 1.10 sets for the network mode `container/bridge`, with both
/// container types.
#[test]
fn runs_bridged_tasks_of_marathon() {
    let image = build_image("nginx");
    let fixture = Fixture::start(&["--image-local-dirs=/"]);
    let mut client = Client::subscribe(&fixture.cluster, None);

    let mappings = |port| json!([{"host_port": port, "container_port": 80, "protocol": "tcp"}]);
    let docker = json!({"type": "DOCKER", "docker": {
        "image": image, "network": "BRIDGE", "port_mappings": mappings(31005),
        "privileged": false, "force_pull_image": false,
        "parameters": [{"key": "label", "value": "MESOS_TASK_ID=docker"}],
    }});
    let mesos = json!({
        "type": "MESOS", "mesos": {"image": {"type": "DOCKER", "docker": {"name": image}}},
        "network_infos": [{
            "name": "mesos-bridge", "ip_addresses": [{"protocol": "IPv4"}], "labels": {},
            "port_mappings": mappings(31006),
        }],
    });

    let offer = client.offer(|resource| resource["name"] == "ports");
    let scalar = |name, value| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});

    // The thief holds port 31007, but maps port 31005 of the first task.
    let cases = [("docker", 31005, &docker), ("mesos", 31006, &mesos), ("thief", 31007, &docker)];
    let tasks = cases.map(|(id, port, container)| {
        let ranges = json!({"range": [{"begin": port, "end": port}]});
        let ports = json!({"name": "ports", "type": "RANGES", "ranges": ranges});
        json!({
            "name": "web", "task_id": {"value": id}, "agent_id": offer["agent_id"],
            "resources": [scalar("cpus", 0.5), scalar("mem", 64.0), ports],
            "command": {"shell": false, "user": "root"}, "container": container,
            "discovery": {
                "visibility": "FRAMEWORK", "name": "web",
                "ports": {"ports": [{"number": port, "protocol": "tcp"}]},
            },
        })
    });

    client.accept(
        &fixture.cluster,
        &offer,
        json!([{"type": "LAUNCH", "launch": {"task_infos": tasks}}]),
    );
    let status = client.end_of(&fixture.cluster, "thief");
    assert_eq!(status["state"], "TASK_ERROR");
    assert!(status["message"].to_string().contains("host port 31005"), "{status}");
    assert_eq!([page("127.0.0.1:31005"), page("127.0.0.1:31006")], ["welcome\n"; 2]);
}
