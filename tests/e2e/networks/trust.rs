//! The access of bridged tasks and executors to the daemons.

use mezzo_tests_harness::{Options, binary};
use serde_json::json;

use super::{Fixture, GATEWAY, SUBNET, wait};
use crate::images::assert_failed;
use crate::tasks::volumes::Client;

#[test]
fn root_in_its_own_network_is_not_a_local_caller() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    super::cni::define(&directory, &json!({}), "portmap")?;
    let cni = format!("--network-cni-config-dir={}", directory.path().display());
    let fixture = Fixture::start_with(Options {
        master_flags: vec!["--ip=0.0.0.0".to_owned(), "--insecure".to_owned()],
        agent_flags: vec![SUBNET.to_owned(), cni],
        ..Options::default()
    });

    let master = fixture.cluster.address().replace("0.0.0.0", GATEWAY);
    let backup = format!("{} --master {master} log backup copy", binary("mezzo")?.display());
    let run = |network| fixture.try_shell(&["--mem=256", "--network", network], &backup);
    for network in ["bridge", "blue"] {
        assert_failed(&run(network), "the caller is on another machine");
    }
    crate::images::succeeded(&run("host"));
    Ok(())
}

#[test]
fn executor_reaches_only_the_executor_api_with_its_token_also_after_a_restart() -> anyhow::Result<()>
{
    let mut fixture = Fixture::start(&[SUBNET, "--executor-reregistration-timeout=15secs"]);
    let mut client = Client::subscribe(&fixture.cluster, None);
    let offer = client.offer(|resource| resource["name"] == "ports");

    let scalar = |name, value| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
    let resources = [scalar("cpus", 1.0), scalar("mem", 64.0)];
    let arguments = ["python3", "-c", include_str!("executor.py")];
    let task = json!({
        "name": "task", "task_id": {"value": "task"}, "agent_id": offer["agent_id"],
        "resources": resources,
        "executor": {
            "executor_id": {"value": "bridged"}, "resources": resources,
            "command": {"shell": false, "value": "python3", "arguments": arguments},
            "container": {"type": "MESOS", "network_infos": [{"name": "bridge"}]},
        },
    });

    client.accept(
        &fixture.cluster,
        &offer,
        json!([{"type": "LAUNCH", "launch": {"task_infos": [task]}}]),
    );
    wait("the launch", || fixture.mezzo(&["ps", "--all", "--output=json"]).find("task_id"));
    let row =
        wait("a status", || Some(fixture.row("task")).filter(|row| row["state"] != "TASK_STAGING"));
    assert_eq!(row["state"], "TASK_RUNNING", "{}", fixture.mezzo(&["logs", "--stderr", "task"]));
    assert_eq!(row["addresses"][0]["network"], "bridge");

    fixture.cluster.kill_agent()?;
    fixture.cluster.start_agent()?;
    assert_eq!(client.end_of(&fixture.cluster, "task")["state"], "TASK_FINISHED");
    Ok(())
}
