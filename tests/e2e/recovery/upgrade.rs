//! Upgrades the daemons to another build while tasks run.

use std::path::{Path, PathBuf};

use mezzo_sdk::v1::TaskState;
use mezzo_tests_harness::{Cluster, Options, binary};
use nix::sys::signal::Signal;

use crate::framework::{Probe, task};

/// Copies the binaries to new files, as an upgrade would.
fn new_build(directory: &Path) -> PathBuf {
    let build = directory.join("new-build");
    std::fs::create_dir(&build).expect("the directory should be created");
    for name in ["mezzo", "mezzo-launcher"] {
        std::fs::copy(binary(name).expect("the binary should be built"), build.join(name))
            .expect("the binary should be copied");
    }
    build.join("mezzo")
}

#[tokio::test]
async fn tasks_survive_agent_and_master_upgrade() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    let go_file = cluster.directory().join("go");
    let script = format!("while [ ! -e {} ]; do sleep 0.05; done; exit 5", go_file.display());
    for id in ["first", "second"] {
        probe.launch(task(id).shell(&script));
    }
    for id in ["first", "second"] {
        probe.until_running(id).await;
    }

    let before = cluster.inits();
    assert_eq!(before.len(), 2, "{before:?}");
    let build = new_build(cluster.directory());
    cluster.upgrade_to(build.clone());

    cluster.end_agent(Signal::SIGTERM).expect("the agent should exit");
    cluster.start_agent().expect("the upgraded agent should start");
    assert_eq!(cluster.programs().agent, Some(build.clone()));
    assert_eq!(cluster.inits(), before, "the upgrade should not restart the tasks");
    let status = probe.run_on_new_offers("by-new-agent", "exit 3").await;
    assert_eq!(status.termination.and_then(|t| t.exit_code), Some(3));

    cluster.end_master(Signal::SIGTERM).expect("the master should exit");
    cluster.start_master().expect("the upgraded master should start");
    assert_eq!(cluster.programs().master, Some(build));
    let status = probe.run_on_new_offers("by-new-master", "exit 4").await;
    assert_eq!(status.termination.and_then(|t| t.exit_code), Some(4));
    assert_eq!(cluster.inits(), before, "the upgrade should not restart the tasks");

    std::fs::write(&go_file, "").expect("the write should succeed");
    for id in ["first", "second"] {
        let status = probe.until_ended(id).await;
        assert_eq!(status.state(), TaskState::TaskFailed);
        assert_eq!(status.termination.and_then(|t| t.exit_code), Some(5));
        let states: Vec<TaskState> = probe.updates[id].iter().map(|s| s.state()).collect();
        let terminal_count = states.iter().filter(|state| mezzo_sdk::is_terminal(**state)).count();
        assert_eq!(terminal_count, 1, "{id}: {states:?}");
    }
}
