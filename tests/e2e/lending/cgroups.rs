//! The root cgroup of revocable containers, and agents that die while they change it.

use std::fs;
use std::path::PathBuf;

use mezzo_tests_harness::Cluster;

use super::{mezzo, options, start_sleepers, wait_for_running, wait_for_text};
use crate::images::succeeded;

fn cluster_dying_at(point: &str) -> Cluster {
    let mut options = options("", "--lend unallocated --eviction-grace 0secs");
    options.environment.push(("MEZZO_FAULT_POINTS".to_owned(), format!("{point}=kill")));
    let mut cluster = Cluster::start(options).expect("the cluster should start");
    cluster.options().environment.clear();
    cluster
}

/// Returns the path of a file of the revocable root, if a hierarchy has that file.
fn root_file(cluster: &Cluster, name: &str) -> Option<PathBuf> {
    let root = format!("{}-revocable", cluster.cgroup());
    cluster
        .cgroups()
        .iter()
        .map(|path| path.with_file_name(&root).join(name))
        .find(|path| path.exists())
}

/// Gives borrowers a normal priority. Otherwise they hardly run while other tests keep all CPUs
/// busy.
pub(super) fn raise_priority(cluster: &Cluster) {
    for (name, value) in [("cpu.idle", "0"), ("cpu.shares", "1024"), ("cpu.weight", "100")] {
        if let Some(path) = root_file(cluster, name) {
            fs::write(path, value).expect("the priority should change");
        }
    }
}

/// Returns the priority and the throttle of the revocable root.
fn settings(cluster: &Cluster) -> [Option<String>; 5] {
    ["cpu.idle", "cpu.shares", "cpu.weight", "cpu.max", "cgroup.freeze"]
        .map(|name| fs::read_to_string(root_file(cluster, name)?).ok())
}

#[test]
fn borrower_runs_in_idle_root_and_is_first_oom_victim() {
    let cluster =
        Cluster::start(options("", "--lend unallocated")).expect("the cluster should start");
    let [idle, ..] = settings(&cluster);
    assert!(idle.is_none_or(|idle| idle == "1\n"));

    raise_priority(&cluster);
    let output = mezzo(&cluster, "run --revocable -- cat /proc/self/oom_score_adj");
    assert_eq!(output.trim(), "1000");

    start_sleepers(&cluster, "--revocable");
    let root = format!("{}-revocable/", cluster.cgroup());
    let mut cgroups = cluster
        .other_processes()
        .into_iter()
        .flat_map(|pid| fs::read_to_string(format!("/proc/{pid}/cgroup")));
    assert!(cgroups.any(|cgroups| cgroups.contains(&root)));
}

#[test]
fn restart_during_eviction_resets_priority_and_ends_borrower() {
    let mut cluster = cluster_dying_at("agent.revocable.boosted");
    let before = settings(&cluster);

    // With the lowest priority, the launch could starve on a busy host.
    let priority = ["cpu.idle", "cpu.shares", "cpu.weight"]
        .into_iter()
        .find_map(|name| root_file(&cluster, name))
        .expect("the root should have a priority");
    let lowest = fs::read(&priority).expect("the priority should be readable");
    raise_priority(&cluster);
    start_sleepers(&cluster, "--name batch --revocable");
    fs::write(priority, lowest).expect("the priority should change");
    assert_eq!(settings(&cluster), before);

    let mut web = cluster
        .mezzo_in_background(&["run", "--cpus=4", "--", "true"])
        .expect("mezzo should start");
    cluster.wait_for_agent_exit().expect("the agent should die");
    assert_ne!(settings(&cluster), before);
    let quota = cluster.container_cgroups().iter().find_map(|cgroup| {
        ["cpu.max", "cpu.cfs_quota_us"]
            .iter()
            .find_map(|name| fs::read_to_string(cgroup.join(name)).ok())
    });
    assert!(
        matches!(quota.as_deref(), Some("max 100000\n" | "-1\n")),
        "the borrower's limit slows its end: {quota:?}"
    );

    cluster.start_agent().expect("the agent should restart");
    wait_for_text(&mut cluster, "explain task batch", "container preempted");
    let reset = cluster.wait("the reset", |cluster| {
        (settings(cluster) == before && cluster.container_cgroups().is_empty()).then_some(())
    });
    reset.expect("the root should be idle and empty");
    web.wait().expect("mezzo should end");
}

#[test]
fn restart_during_throttle_releases_borrowers() {
    let mut cluster = cluster_dying_at("agent.revocable.throttled");
    let before = settings(&cluster);

    // A borrower that gets no CPU time on a busy host is not suspected.
    raise_priority(&cluster);
    mezzo(&cluster, "run --detach --name batch --revocable --cpus 0.1 -- md5sum /dev/zero");

    // Pause the borrower, because the agent must not die before `mezzo run` has seen the next task
    // run.
    let freeze = root_file(&cluster, "cgroup.freeze").expect("cgroup v2 should be mounted");
    fs::write(&freeze, "1").expect("the borrower should pause");
    // Two loops on one CPU delay each other.
    let script = "cpu=$(cut -d' ' -f39 /proc/self/stat); for n in 1 2; do taskset -c $cpu md5sum /dev/zero & done; wait";
    succeeded(
        &cluster
            .mezzo(&["run", "--detach", "--name=web", "--", "sh", "-c", script])
            .expect("mezzo should run"),
    );
    fs::write(&freeze, "0").expect("the borrower should continue");

    cluster.wait_for_agent_exit().expect("the agent should die");
    assert_ne!(settings(&cluster)[3..], before[3..]);

    cluster.set_agent_flags(&["--lend=unallocated", "--qos-max-delay=0"]);
    cluster.start_agent().expect("the agent should restart");
    assert_eq!(settings(&cluster), before);
    wait_for_running(&mut cluster, &["batch", "web"]);
}
