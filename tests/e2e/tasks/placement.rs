//! The instances of `mezzo run` on two agents: spreading, constraints, and commands for all
//! instances.

use mezzo_tests_harness::{Cluster, Options};
use serde_json::Value;

/// Starts a master with the agents `127.0.0.1` in rack `r1` and `localhost` in rack `r2`.
fn two_agents() -> (Cluster, Cluster) {
    let options = |host: &str, rack: &str| Options {
        agent_flags: vec![format!("--hostname={host}"), format!("--attributes=rack:{rack}")],
        ..Options::default()
    };
    let mut first = Cluster::start(options("127.0.0.1", "r1")).unwrap();
    let mut second = Cluster::prepare(options("localhost", "r2")).unwrap();
    second.set_master(first.address());
    second.start_agent_alone().unwrap();
    wait_for_metric(&mut first, "master/slaves_active", 2.0);
    (first, second)
}

fn wait_for_metric(cluster: &mut Cluster, name: &str, value: f64) {
    cluster
        .wait(name, |cluster| (cluster.master_metric(name).ok()? == value).then_some(()))
        .unwrap();
}

/// Runs a command, and returns its stdout followed by its stderr.
fn mezzo(cluster: &Cluster, line: &str) -> String {
    let output = cluster.mezzo(&Vec::from_iter(line.split(' '))).unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{line}: {text}");
    text
}

/// Starts four instances, and returns their agents' ids in sorted order.
fn agents_of_run(cluster: &Cluster, flags: &str) -> Vec<String> {
    let text = mezzo(
        cluster,
        &format!(
            "run -d --instances=4 --cpus=0.05 --patience=1h --output=json {flags} -- sleep 600"
        ),
    );
    let rows: Vec<Value> = serde_json::from_str(&text).expect(&text);
    let mut agents =
        Vec::from_iter(rows.iter().map(|row| row["agent_id"].as_str().unwrap().to_owned()));
    agents.sort();
    agents
}

#[test]
fn spreads_instances_unless_constrained_and_kills_them_by_name() {
    let (mut cluster, _second) = two_agents();
    let spread = agents_of_run(&cluster, "--name=spread");
    let first = spread[0].as_str();
    let second = spread[3].as_str();
    assert_ne!(first, second);
    assert_eq!(spread, [first, first, second, second]);
    assert_eq!(agents_of_run(&cluster, "--constraint=rack:IS:r2"), [second; 4]);
    assert_eq!(agents_of_run(&cluster, "--agent=127.0.0.1"), [first; 4]);

    mezzo(&cluster, "kill spread");
    wait_for_metric(&mut cluster, "master/tasks_killed", 4.0);
    wait_for_metric(&mut cluster, "master/tasks_running", 8.0);
}

#[test]
fn logs_prints_all_instances_and_named_volume_causes_warning() {
    let (cluster, _second) = two_agents();
    let run = mezzo(&cluster, "run --name=say --instances=2 -v data:data -- printf a\\nb");
    assert!(run.contains("each agent has its own volume \"data\""), "{run}");
    let logs = mezzo(&cluster, "logs say");
    let mut lines = Vec::from_iter(logs.lines());
    lines.sort_unstable();
    assert_eq!(lines, ["say.0 | a", "say.0 | b", "say.1 | a", "say.1 | b"]);
    assert_eq!(mezzo(&cluster, "logs -f --tail=3 say").lines().count(), 3);
    assert_eq!(mezzo(&cluster, "logs say.1"), "a\nb");
    assert_eq!(mezzo(&cluster, "run --agent=localhost --patience=1h -v data:data -- true"), "");

    mezzo(&cluster, "run --name=say --role=decoy -- true");
    for line in
        ["logs say", "kill say", "resize say --cpus=1", "cp say:stdout -", "exec say -- true"]
    {
        let refused = cluster.mezzo(&Vec::from_iter(line.split(' '))).unwrap();
        let error = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && error.contains("several roles"), "{line}: {error}");
    }
}

#[test]
fn graceful_drain_does_not_wait_for_tasks_that_cannot_move() {
    let mut cluster = Cluster::start(Options::default()).unwrap();
    let agent = agents_of_run(&cluster, "--name=detached").remove(0);
    let mut attached = cluster.mezzo_in_background(&["run", "--", "sleep", "600"]).unwrap();
    wait_for_metric(&mut cluster, "master/tasks_running", 5.0);
    mezzo(&cluster, &format!("drain --graceful --deadline=1h {agent}"));
    cluster
        .wait("the drain", |cluster| mezzo(cluster, "agents").contains("drained").then_some(()))
        .unwrap();
    assert!(!attached.wait().unwrap().success());
}

#[test]
fn kill_by_name_cancels_waiting_instances() {
    let mut cluster = Cluster::start(Options::default()).unwrap();
    let line = "run --name=queue --instances=3 --constraint=hostname:UNIQUE -- sleep 600";
    let mut run = cluster.mezzo_in_background(&Vec::from_iter(line.split(' '))).unwrap();
    wait_for_metric(&mut cluster, "master/tasks_running", 1.0);
    assert!(mezzo(&cluster, "kill queue").contains("waiting instances"));
    assert!(!run.wait().unwrap().success());
    wait_for_metric(&mut cluster, "master/tasks_running", 0.0);
}
