//! `mezzo cluster reset`, and masters that become agents.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};
use mezzo_tests_harness::{JoinedCluster, Machine, eventually, output, retry};
use serde_json::json;

use super::assert_contains;

const RESET: [&str; 3] = ["cluster", "reset", "--yes"];

/// Resets a machine, and returns the output.
fn reset(machine: &mut Machine, flags: &[&str]) -> Result<String> {
    let stdout = machine.run(&[&RESET, flags].concat())?;
    assert_eq!([machine.pid("master"), machine.pid("agent")], [None; 2]);
    assert!(machine.inits().is_empty());
    let mut files =
        Vec::from_iter(fs::read_dir(machine.config_dir())?.flatten().map(|file| file.file_name()));
    if flags.contains(&"--force") {
        files.retain(|name| !name.to_string_lossy().starts_with("saved-keys-"));
    }
    assert_eq!(files, [".lock"]);
    machine.kill();
    Ok(stdout)
}

fn has_bridge_network(machine: &Machine) -> Result<bool> {
    let script = "{ ip link; nft list tables; } | grep 'mezzo[0-9]'";
    Ok(machine.host().run(|| output(Command::new("sh").args(["-c", script])))?.status.success())
}

fn wait_for_silent_masters(client: &Machine, count: usize) -> Result<()> {
    eventually(&format!("{count} silent masters"), || {
        let masters = client.rows(&["masters"]).ok()?;
        (masters.iter().filter(|row| row["state"] == "silent").count() == count).then_some(())
    })
}

#[test]
fn reset_stops_tasks_gracefully_and_keeps_volumes() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let mut agent = cluster.add_agent()?;
    let first = &cluster.first;

    // The task needs longer than the agent's default grace period.
    let script = "trap 'touch data/stopping; sleep 4; echo saved >data/file; exit' TERM; \
                  touch data/started; while :; do sleep 1; done";
    let create =
        "app create db --wait --grace 5m --network bridge --persistent-volume data:10M -- sh -c";
    first.run(&Vec::from_iter(create.split(' ').chain([script])))?;

    let records = agent.directory().join("agent/images/kept/images");
    let image = format!("mezzo://shop/web@sha256:{}", "0".repeat(64));
    let record = json!({ "name": image, "architecture": "amd64", "blobs": [] });
    fs::create_dir_all(&records)?;
    fs::write(records.join("record"), record.to_string())?;

    let plan = String::from_utf8(agent.mezzo(&["cluster", "reset"])?.stdout)?;
    assert_contains(&plan, "build them again:\n      shop/web\n");
    let volume = plan.lines().find(|line| line.contains("/volumes/")).context(plan.clone())?.trim();
    let read = |name: &str| fs::read_to_string(format!("{volume}/{name}")).ok();
    eventually("the task to start", || read("started"))?;
    assert!(has_bridge_network(&agent)?);

    // The reset must use the agent's directory, even if its own environment names another.
    agent.set_variable("MEZZO_WORK_DIR", "/nonexistent");
    let mut interrupted = agent.spawn(&RESET)?;
    eventually("the task to get SIGTERM", || read("stopping"))?;
    interrupted.kill()?;
    interrupted.wait_with_output()?;

    reset(&mut agent, &[])?;
    assert!(!has_bridge_network(&agent)?);
    let mounts = fs::read_to_string("/proc/self/mounts")?;
    for directory in ["agent", "run"].map(|name| agent.directory().join(name)) {
        assert!(!mounts.contains(directory.to_str().unwrap()), "{mounts}");
    }
    assert_eq!(first.rows(&["cluster", "ls"])?.len(), 1);
    assert_eq!(first.rows(&["agents"])?[0]["state"], "gone");

    let work_dir = agent.directory().join("agent");
    agent.set_variable("MEZZO_WORK_DIR", work_dir.to_str().unwrap());
    agent.start(&["cluster", "init", "--agent"])?;
    agent.run(&["app", "create", "nap", "--wait", "--", "sleep", "1000"])?;
    assert_eq!(read("file").as_deref(), Some("saved\n"));

    agent.stop()?;
    fs::write(work_dir.join("meta/CURRENT"), "damaged")?;
    assert_contains(&agent.error_of(&RESET)?, "last master");
    assert_contains(&reset(&mut agent, &["--force", "--delete-volumes"])?, volume);
    assert_eq!(read("file"), None);
    Ok(())
}

#[test]
fn masters_leave_without_breaking_the_quorum_and_become_agents() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let token = cluster.token(&["agent"])?;
    let mut second = cluster.add_master()?;
    let mut third = cluster.add_master()?;
    let first = &mut cluster.first;
    third.stop()?;
    wait_for_silent_masters(first, 1)?;
    assert_contains(&first.error_of(&RESET)?, "lose its quorum");

    third.start(&["cluster", "join", &token, "--agent"])?;
    wait_for_silent_masters(first, 0)?;
    // On a busy machine, a master can be silent for a moment. The second master must vote for its
    // own removal.
    retry("the first reset", || reset(first, &[]))?;
    retry("the second reset", || reset(&mut second, &[]))?;
    assert_eq!(retry("a leader", || third.rows(&["masters"]))?.len(), 1);

    let join = third.run(&["cluster", "token", "create", "agent"])?;
    first.start(&Vec::from_iter(join.split_whitespace().skip(1)))?;
    let machines = third.rows(&["cluster", "ls"])?;
    assert_eq!(
        Vec::from_iter(machines.iter().map(|row| &row["kind"])),
        ["agent", "master,agent,router"]
    );
    eventually("two agents", || (third.rows(&["agents"]).ok()?.len() == 2).then_some(()))
}

#[test]
fn printed_advice_restores_the_secrets_after_two_resets() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let _agent = cluster.add_agent()?;
    let first = &mut cluster.first;
    first.run_with_input(&["secret", "set", "password"], "precious")?;
    let backup = first.directory().join("backup").display().to_string();
    assert_contains(&first.run(&["log", "backup", &backup])?, "ca-key.pem");

    let advice = reset(first, &["--force"])?;
    assert_contains(&advice, "stored secrets");

    // Neither a new cluster nor its reset destroys an earlier key.
    let config = first.config_dir();
    fs::create_dir(config.join("master"))?;
    fs::write(config.join("master/ca-key.pem"), "stray")?;
    first.start(&["cluster", "init"])?;
    reset(first, &["--force"])?;
    assert_eq!(fs::read_to_string(config.join("saved-keys-2/master/ca-key.pem"))?, "stray");

    let command = |start: &str| {
        let mut lines = advice.lines().map(str::trim);
        lines.find(|line| line.starts_with(start)).context(advice.clone())
    };
    assert!(output(Command::new("sh").args(["-c", command("cp ")?]))?.status.success());
    let restore = command("mezzo log restore")?.replace("FILE", &backup);
    first.run(&Vec::from_iter(restore.split(' ').skip(1)))?;
    first.start(&["cluster", "init"])?;

    let value = first.run(&["run", "--secret", "VALUE=password", "--", "printenv", "VALUE"])?;
    assert_contains(&value, "precious");
    Ok(())
}
