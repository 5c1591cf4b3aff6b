//! SIGHUP reloads the files of a daemon.

use std::fs::{self, File};

use anyhow::{Context, Result};
use mezzo_tests_harness::{Daemon, JoinedCluster, Machine, eventually};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use super::access::{BOB, Keys, OPS};
use crate::api::http::request_to;

const RELOADED: &str = "reloaded the ACLs, credentials and certificates";

#[test]
fn master_reloads_credentials_unless_they_are_invalid() -> Result<()> {
    let keys = Keys::new();
    let cluster = keys.cluster();
    let master = Pid::from_raw(cluster.master_pid().context("no master")?);
    let status = |user| request_to(cluster.address(), "GET", "/weights", &[user], b"").code;

    let only_bob = r#"{"credentials": [{"principal": "bob", "secret": "hunter2"}]}"#;
    for (round, text, expected) in [(1, "{", [200, 200]), (2, only_bob, [401, 200])] {
        keys.write("known", text);
        kill(master, Signal::SIGHUP)?;
        let reloads = || cluster.count_log_lines(Daemon::Master, RELOADED);
        eventually("the reload", || (reloads() == round).then_some(()))?;
        assert_eq!([OPS, BOB].map(status), expected);
    }
    assert_eq!(cluster.count_log_lines(Daemon::Master, "could not reload a file"), 1);
    Ok(())
}

/// Signals the machine's daemons, and returns the lines that they have logged since.
pub(crate) fn reload(machine: &Machine, daemons: usize) -> Result<String> {
    let start = machine.log().len();
    machine.signal(Signal::SIGHUP)?;
    eventually("the reload", || {
        Some(machine.log().split_off(start)).filter(|log| log.matches(RELOADED).count() == daemons)
    })
}

#[test]
fn all_daemons_reload_acls_and_certificates_unless_they_are_invalid() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let agent = cluster.add_agent()?;
    let eve = cluster.add_user("eve", &["--permissions", "viewer"])?;
    // The number of daemons, and of those with ACLs. A router has no ACLs.
    let machines = [(&cluster.first, 4, 3), (&agent, 1, 1)];
    // One command for each daemon.
    let allowed = || {
        [
            "can-i eve view_flags",
            "images prune",
            "app create web --dry-run -- true",
            "service create zookeeper --insecure --dry-run",
        ]
        .map(|command| eve.run(&Vec::from_iter(command.split(' '))).is_ok())
    };
    assert_eq!(allowed(), [false; 4]);

    for (machine, daemons, _) in machines {
        let path = machine.config_dir().join("acls.json");
        let mut acls: Value = serde_json::from_slice(&fs::read(&path)?)?;
        acls["administrators"] = json!({ "values": ["eve"] });
        fs::write(path, acls.to_string())?;
        reload(machine, daemons)?;
    }
    eventually("the new ACLs", || (allowed() == [true; 4]).then_some(()))?;

    for (machine, daemons, with_acls) in machines {
        fs::write(machine.config_dir().join("acls.json"), r#"{"run_task": []}"#)?;
        assert_eq!(reload(machine, daemons)?.matches("unknown ACL action").count(), with_acls);
    }

    // With the old modification time, only the signal makes the agent read the file.
    let certificate = agent.config_dir().join("agent/cert.pem");
    let modified = certificate.metadata()?.modified()?;
    File::create(certificate)?.set_modified(modified)?;
    assert!(reload(&agent, 1)?.contains("found no certificate"));
    assert_eq!(allowed(), [true; 4]);
    Ok(())
}
