//! Preemption by `mezzo run` and by apps.

use mezzo_tests_harness::{Cluster, Marathon};
use serde_json::json;

use super::{mezzo, options, start_sleepers, wait_for_running, wait_for_text};

/// Starts a cluster that the preemptible role `eng/batch` has filled.
fn full_cluster(master_flags: &str) -> Cluster {
    let options = options(&format!("--preempt-after 100ms {master_flags}"), "");
    let cluster = Cluster::start(options).expect("the cluster should start");
    start_sleepers(&cluster, "--name batch --role eng/batch --instances 4");
    mezzo(&cluster, "quota set eng/batch --preemptible");
    cluster
}

fn victims(cluster: &Cluster) -> f64 {
    cluster.master_metric("master/containers_preempted").expect("the metric should exist")
}

#[test]
fn run_preempts_for_nested_guarantee_after_master_restart() {
    let mut cluster = full_cluster("");
    mezzo(&cluster, "quota set eng --guarantee cpus:4 --limit cpus:4");
    mezzo(&cluster, "quota set eng/web --guarantee cpus:3");
    cluster.kill_master().expect("the master should be killed");
    cluster.start_master().expect("the master should restart");

    start_sleepers(
        &cluster,
        "--name web --role eng/web --preempt --constraint hostname:LIKE:.* --instances 2",
    );
    wait_for_running(&mut cluster, &["batch.0", "batch.1", "web.0", "web.1"]);
    wait_for_text(&mut cluster, "explain task batch.3", "role 'eng/web' is below its guarantee");
    wait_for_text(&mut cluster, "explain role eng/web", "eng/web: cpus 2, guaranteed 3");
    assert_eq!(victims(&cluster), 2.0);
}

#[test]
fn app_preempts_once_its_role_has_a_higher_priority() {
    let mut cluster = full_cluster("--role-sorter priority");
    let marathon =
        Marathon::start(cluster.address(), &["--preempt"]).expect("the scheduler should start");
    let app =
        json!([{ "id": "/web", "cmd": "exec sleep 1000", "instances": 2, "cpus": 1, "mem": 32 }]);
    assert_eq!(
        marathon.request("PUT", "/v2/apps", &app).expect("the scheduler should respond").status,
        200
    );
    wait_for_text(&mut cluster, "explain role marathon", "cannot preempt");
    assert_eq!(victims(&cluster), 0.0);

    mezzo(&cluster, "weights set marathon=2");
    let deployed = cluster.wait("the deployment", |_| {
        (marathon.request("GET", "/v2/deployments", &json!(null)).ok()?.json() == json!([]))
            .then_some(())
    });
    deployed.expect("the app should run");
    wait_for_text(&mut cluster, "explain task batch.2", "has the weight 2, more than 1");
    assert_eq!(victims(&cluster), 2.0);
}
