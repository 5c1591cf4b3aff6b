//! Both schedulers while the masters' disks fill up.

use std::process::Child;

use anyhow::{Context, Result};
use mezzo_tests_harness::{Cluster, Disk, Marathon, Masters, Options};
use serde_json::{Value, json};

use super::traffic::{HOST, Load, mortal_app};
use super::{Fixture, items, sleeper, wait};
use crate::services::EXAMPLE;

const CAUSE: &str = "the leading master's disk is full: the file system of";

struct ServiceScheduler(Child);

impl Drop for ServiceScheduler {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Repeats a command until it succeeds and prints `text`.
fn wait_for_output(fixture: &Fixture, arguments: &[&str], text: &str) {
    wait(&arguments.join(" "), || {
        let output = fixture.cluster.mezzo(arguments).ok()?;
        (output.status.success() && String::from_utf8_lossy(&output.stdout).contains(text))
            .then_some(())
    });
}

fn wait_for_backends(copy: &Marathon, count: usize) {
    wait(&format!("{count} backends"), || {
        let snapshot = copy.events("/mezzo/v1/endpoints").ok()?.next()?;
        (snapshot["routes"][HOST].as_array()?.len() == count).then_some(())
    });
}

#[test]
fn full_leader_hands_over_and_full_cluster_stays_readable() -> Result<()> {
    let mut masters = Masters::prepare(3)?;
    let disks = (0..3).map(|index| Disk::mount(&masters.work_dir(index), 128));
    let disks = disks.collect::<Result<Vec<_>>>()?;
    masters.set_flags(&["--root-submissions"]);
    masters.start_founders()?;

    let mut cluster = Cluster::prepare(Options::default())?;
    cluster.set_master(&masters.addresses());
    cluster.start_agent_alone()?;
    let _services =
        ServiceScheduler(cluster.mezzo_in_background(&["service-scheduler", "--port=0"])?);
    let fixture = Fixture { marathon: Marathon::start(cluster.address(), &[])?, cluster };
    wait_for_output(&fixture, &["service", "ls"], "");
    fixture.mezzo(&["service", "create", EXAMPLE, "--profile=dev", "--set=runtime=host", "--wait"]);

    let first = masters.leader()?;
    let follower = (first + 1) % 3;
    let successor = (first + 2) % 3;
    disks[follower].fill()?;
    disks[first].fill()?;
    masters.wait("the master with space to lead", |masters| {
        (masters.metric(successor, "master/elected")? == 1.0).then_some(())
    })?;

    let exits = tempfile::tempdir()?;
    let apps = json!([mortal_app(2, exits.path())]);
    wait("the app", || {
        let reply = fixture.marathon.request("PUT", "/v2/apps?force=true", &apps).ok()?;
        (reply.status == 200).then_some(())
    });
    wait_for_backends(&fixture.marathon, 2);
    let mut survivors = fixture.task_ids("/web");
    let victim = survivors.pop_first().context("the app has no task")?;

    let load = Load::start(&fixture.marathon, "/");
    disks[successor].fill()?;
    // The core executes this request before the scheduler knows of the disk. It must leave no
    // trace.
    let refusal = fixture.expect(503, "POST", "/v2/apps", &sleeper("/unstored", 1));
    assert!(refusal.body.contains("the file system of"), "{refusal:?}");

    wait_for_output(&fixture, &["app", "explain", "/web"], CAUSE);
    wait_for_output(&fixture, &["service", "explain", "notes"], CAUSE);
    assert_eq!(items(&fixture.get("/v2/apps")["apps"]).len(), 1);
    assert!(fixture.expect(503, "DELETE", "/v2/apps/web", &Value::Null).body.contains(CAUSE));
    let restart = fixture.cluster.mezzo(&["service", "node", "restart", "notes", "web-0"])?;
    assert!(String::from_utf8_lossy(&restart.stderr).contains(CAUSE), "{restart:?}");
    load.finish();

    std::fs::write(exits.path().join(victim), "")?;
    wait_for_backends(&fixture.marathon, 1);
    assert_eq!(masters.leader()?, successor);

    disks[successor].free()?;
    wait_for_backends(&fixture.marathon, 2);
    assert!(fixture.task_ids("/web").is_superset(&survivors));
    assert_eq!(items(&fixture.get("/v2/apps")["apps"]).len(), 1);
    wait_for_output(&fixture, &["service", "node", "restart", "notes", "web-0", "--wait"], "");
    Ok(())
}
